// Package firewall finds the firewalls of other programs that block the traffic of containers or of the cluster, and
// writes the commands that allow it. It injects packets at the host's real interfaces, follows them with the tracing of
// nftables, and drops them after the last hook. No probe reaches a container, a socket or another machine.
//
// Its interfaces and tables belong to file descriptors, so the kernel removes them even if the process is killed.
//
// The one rule for callers: run it again after following its advice, because a probe shows only the first chain that
// drops it.
package firewall

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Host describes the traffic that a host needs.
type Host struct {
	Address  netip.Addr // at which other hosts reach it
	Networks []Network
	Forwards []runtime.Forward
	Peers    []Peer
	Joining  []runtime.Port // its ports for hosts that are not known yet, and are assumed to be in its subnet
}

// Network is one address pool of a container network.
type Network struct {
	Bridge           string
	Pool             netip.Prefix // zero: the network has none
	Container, Other netip.Addr   // two addresses of the pool
	Resolver         netip.Addr   // zero: the host serves no DNS there

	Overlay, Routed, NAT bool
}

// Peer is another host of the cluster.
type Peer struct {
	Address netip.Addr
	Own     netip.Addr     // the address of this host that the peer uses; zero: Host.Address
	In, Out []runtime.Port // on this host, and on the peer
}

// Report is the result of Run.
type Report struct {
	Passed   int // probes
	Blocks   []Block
	Lost     []string // traffic that was diverted, or disappeared outside of nftables and iptables
	NoARP    []string // where ARP gets lost
	Untested []string // traffic that could not be probed, with the reason
}

// Block describes what one firewall drops.
type Block struct {
	Firewall string
	Traffic  []string
	Example  string // one dropped packet, and its chain
	Remedy   string // one line for the shell
	Joining  bool   // it affects only the ports of Host.Joining
}

// Run probes the current network namespace. It needs root.
func Run(ctx context.Context, h Host) (Report, error) {
	report, err := runOnce(ctx, h, readSystem())
	if err != nil || len(report.Lost)+len(report.NoARP) == 0 {
		return report, err
	}
	// The agent may still be setting up a new network or a published port.
	if err := wait.Sleep(ctx, time.Second); err != nil {
		return report, err
	}
	return runOnce(ctx, h, readSystem())
}

func runOnce(ctx context.Context, h Host, s system) (Report, error) {
	p := planner{host: h}
	if err := p.plan(); err != nil {
		return Report{}, err
	}
	if err := sendAll(ctx, p.probes); err != nil {
		return Report{}, err
	}
	noARP, err := probeARP(h.Networks)
	if err != nil {
		return Report{}, err
	}
	report := Report{Untested: p.untested, Lost: p.missing, NoARP: noARP}
	var dropped []*probe
	for _, sent := range p.probes {
		switch sent.outcome() {
		case passed:
			report.Passed++
		case blocked:
			dropped = append(dropped, sent)
		case filtered:
			report.Untested = appendNew(report.Untested, sent.traffic+" (the cluster's own rules drop the probe)")
		case lost:
			report.Lost = appendNew(report.Lost, fmt.Sprintf("%s (%s)", sent.traffic, sent.whyLost()))
		}
	}
	report.Blocks = advise(dropped, p.probes, s)
	return report, nil
}

func appendNew[T comparable](all []T, one T) []T {
	if slices.Contains(all, one) {
		return all
	}
	return append(all, one)
}
