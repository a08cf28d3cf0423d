package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// handleStatus serves the status until the host belongs to a cluster.
func (a *Agent) handleStatus(*http.Request) (any, error) { return a.emptyStatus(), nil }

func (a *Agent) emptyStatus() api.Status {
	return api.Status{
		Host: a.cfg.Name, Version: a.deps.Version,
		Hosts: []api.Host{}, Containers: []api.Container{}, Operations: []api.Operation{},
	}
}

// handleShutdown suspends or stops the containers of this host before it shuts down.
func (a *Agent) handleShutdown(r *http.Request, req api.ShutdownRequest) (any, error) {
	n := a.node.Load()
	if n == nil || n.witness {
		return api.ShutdownReply{}, nil
	}
	how := cmp.Or(req.How, a.cfg.Shutdown)
	if how != config.ShutdownSuspend && how != config.ShutdownStop {
		return nil, api.Errorf(api.CodeUsage, "use suspend or stop", "invalid shutdown action %q", how)
	}
	stays := n.floating.Leave(r.Context())
	count, err := n.reconciler.Shutdown(r.Context(), how)
	err = cmp.Or(err, stays)
	// The standbys take over once this host is off.
	if unsynced := n.syncer.SyncAll(context.WithoutCancel(r.Context())); unsynced != nil {
		const hint = "repair the standby's host and run 'vzcluster shutdown' again before you power off; " +
			"otherwise recover those writes with 'vzcluster orphan ls' when this host is back"
		err = api.Errorf(api.CodeOf(err), hint, "%v; a failover would lose the writes since the previous sync",
			errors.Join(err, unsynced))
	}
	n.meter.Sweep()
	_ = n.meter.Flush(r.Context()) // without a quorum, the next agent reports from the file
	reset, failed := n.translator.Release(context.WithoutCancel(r.Context()), true)
	return api.ShutdownReply{Containers: count, Reset: reset}, errors.Join(err, failed)
}

func (a *Agent) handleDoctor(r *http.Request) (any, error) { return a.findings(r.Context()), nil }

func (a *Agent) findings(ctx context.Context) []api.Finding {
	findings := []api.Finding{}
	n := a.node.Load()
	var known *state.State
	if n != nil {
		known = n.store.State()
		findings = append(findings, n.store.DateWarnings()...)
	}
	if a.deps.Doctor != nil {
		findings = append(findings, a.deps.Doctor(ctx, known)...)
	}
	if n != nil && !n.witness {
		findings = append(findings, cachedLayersFinding(n.migrator.Runner.CachedLayers()))
		findings = append(findings, a.transferFindings(ctx, n)...)
		if fault := n.repairs.Fault(); fault.Exists() {
			findings = append(findings, api.Finding{
				Name: "network fault", Found: fault.Reason, Impact: "containers on this host may be unreachable",
				Remedy: "remove the cause; the agent then repairs the network",
			})
		}
	}
	return findings
}

// cachedLayersFinding reports the layers that this host caches of containers that migrated away.
func cachedLayersFinding(kept []api.CachedLayer) api.Finding {
	var total int64
	names := make([]string, 0, len(kept))
	for _, k := range kept {
		total += k.Disk
		names = append(names, strconv.Itoa(k.Container))
	}
	slices.Sort(names)
	text := "none"
	if len(kept) > 0 {
		text = fmt.Sprintf("%s of %s", cluster.Bytes(total), strings.Join(names, ", "))
	}
	return api.Finding{Name: "cached layers", OK: true, Found: text}
}
