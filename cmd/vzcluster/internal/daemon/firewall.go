package daemon

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/host/doctor"
	"github.com/vzcluster/vzcluster/runtime/host/doctor/firewall"
)

// The names of the findings about firewalls.
const firewallCheck, joiningCheck = "firewall", "cluster ports"

// agentDoctor returns the checks of an agent. Its probes run one at a time, because every viewer can start them.
func agentDoctor(cfg config.Config, file string) func(context.Context, *state.State) []api.Finding {
	check := hostDoctor(cfg, file, false)
	busy := make(chan struct{}, 1)
	return func(ctx context.Context, s *state.State) []api.Finding {
		found := append(check(ctx), checkNetworks(s, cfg)...)
		select {
		case busy <- struct{}{}:
			defer func() { <-busy }()
			return append(found, probeFirewall(ctx, cfg, s)...)
		case <-ctx.Done():
			return found
		}
	}
}

// checkNetworks checks what the networks of the cluster need from this host. s is nil if they are unknown.
func checkNetworks(s *state.State, cfg config.Config) (all []api.Finding) {
	if s == nil || agent.IsWitness(cfg) {
		return nil
	}
	var networks []doctor.Network
	for _, n := range s.Networks() {
		networks = append(networks, doctor.Network{Name: n.Name, Bridge: n.Bridge, VLAN: n.VLAN})
	}
	for _, f := range doctor.CheckNetworks(networks) {
		all = append(all, api.Finding(f))
	}
	return all
}

// localFirewall leaves the probes to the agent of this machine if it answers, because it knows the networks.
func localFirewall(ctx context.Context, cfg config.Config) []api.Finding {
	if found := askAgentForFirewall(ctx, cfg); len(found) > 0 {
		return found
	}
	if os.Geteuid() != 0 {
		return []api.Finding{notProbed("probes need root or access to the agent", "sudo vzcluster doctor")}
	}
	return probeFirewall(ctx, cfg, nil)
}

func askAgentForFirewall(ctx context.Context, cfg config.Config) []api.Finding {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	cl, err := client.New("unix://"+filepath.Join(cfg.RunDir, "agent.sock"), nil)
	if err != nil {
		return nil
	}
	defer cl.Close()
	found, _ := cl.Doctor(ctx) // the caller does without the agent
	return slices.DeleteFunc(found, func(f api.Finding) bool {
		return f.Name != firewallCheck && f.Name != joiningCheck && f.Name != doctor.NetworksCheck
	})
}

// probeFirewall probes the traffic that the host needs in a cluster. s is nil if that is unknown.
func probeFirewall(ctx context.Context, cfg config.Config, s *state.State) []api.Finding {
	if s == nil && agent.IsMember(cfg) {
		return []api.Finding{notProbed("only a running agent knows the networks", "systemctl start vzcluster")}
	}
	at, _ := agent.Connection(cfg)
	report, err := firewall.Run(ctx, neededTraffic(s, cfg, at.Bridge))
	if err != nil {
		return []api.Finding{notProbed(err.Error(), "modprobe -a tun nf_tables nf_conntrack_netlink cls_bpf")}
	}
	if s == nil {
		report.Untested = append(report.Untested, "traffic of containers (check again after init or join)")
	}
	return firewallFindings(report)
}

func notProbed(why, remedy string) api.Finding {
	return api.Finding{
		Name: firewallCheck, Warning: true, Found: "not probed: " + why, Remedy: remedy,
		Impact: "a firewall of this host may block containers unnoticed",
	}
}

func firewallFindings(r firewall.Report) (all []api.Finding) {
	for _, b := range r.Blocks {
		f := api.Finding{
			Name: firewallCheck, Warning: true, Remedy: b.Remedy,
			Found:  b.Firewall + " blocks " + strings.Join(b.Traffic, ", "),
			Impact: fmt.Sprintf("that traffic, such as %s; check again after the fix", b.Example),
		}
		if b.Joining {
			f.Name = joiningCheck
			f.Impact = "a cluster with other hosts of this subnet; a single host needs none of these ports"
		}
		all = append(all, f)
	}
	if len(r.Lost) > 0 {
		all = append(all, api.Finding{
			Name: firewallCheck, Warning: true, Found: "probes were lost: " + strings.Join(r.Lost, ", "),
			Impact: "that traffic, although no rule of nftables or iptables has dropped it",
			Remedy: "check 'vzcluster status', IP forwarding, rp_filter, and the routes, routing rules, " +
				"addresses, NAT and NOTRACK rules, tc filters and ebtables of other programs",
		})
	}
	if len(r.NoARP) > 0 {
		all = append(all, api.Finding{
			Name: firewallCheck, Warning: true, Found: "ARP is dropped " + strings.Join(r.NoARP, ", "),
			Impact: "all IPv4 traffic there",
			Remedy: "allow ARP in the nftables tables of the families arp and bridge, and in arptables and ebtables; " +
				"check the bridge's NOARP flag and the sysctl arp_ignore",
		})
	}
	if slices.ContainsFunc(all, func(f api.Finding) bool { return f.Name == firewallCheck }) {
		return all
	}
	found := fmt.Sprintf("%d probes passed", r.Passed)
	if len(r.Untested) > 0 {
		found += "; not probed: " + strings.Join(r.Untested, ", ")
	}
	return append(all, api.Finding{Name: firewallCheck, OK: true, Found: found})
}
