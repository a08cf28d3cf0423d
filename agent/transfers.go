package agent

import (
	"context"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// wireTransfers lets migrations, syncs and template transfers use the transfer addresses of the hosts.
func (a *Agent) wireTransfers(n *node) {
	n.peers.Transfers.Address = func(host string) string {
		if h := n.store.State().Host(host); h != nil {
			return h.TransferAddress
		}
		return ""
	}
	n.peers.Transfers.Report = func(host string, cause error) {
		event := cluster.TimelineEvent{
			Type: cluster.TypeNetworkRestored, Message: a.cfg.Name + " uses the transfer address of " + host + " again",
		}
		if cause != nil {
			a.log.Warn("failed to reach a transfer address, using the first address", "name", host, "error", cause)
			event.Type = cluster.TypeNetworkLost
			event.Message = a.cfg.Name + " cannot reach the transfer address of " + host + ", and uses the first one"
			event.Detail = cause.Error()
		}
		n.events.Record(event)
	}
}

// transferFindings checks the transfer addresses of the other live hosts. It returns nothing if none has one.
func (a *Agent) transferFindings(ctx context.Context, n *node) []api.Finding {
	var hosts []string
	for _, h := range n.store.State().Workers() {
		if h.TransferAddress != "" && h.Name != a.cfg.Name && n.peers.Alive(h.Name) {
			hosts = append(hosts, h.Name)
		}
	}
	if len(hosts) == 0 {
		return nil
	}
	finding := api.Finding{Name: "transfer addresses", OK: true, Found: "reached " + strings.Join(hosts, ", ")}
	if causes := n.peers.Transfers.Check(ctx, hosts); len(causes) > 0 {
		finding = api.Finding{
			Name: finding.Name, Warning: true, Found: strings.Join(causes, "; "),
			Impact: "migrations, syncs and templates use the first address of those hosts",
			Remedy: "check that network, and transfer_address in their configuration",
		}
	}
	return []api.Finding{finding}
}
