package agent

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// addressBookFile is in the identity directory, so that it is deleted when the host leaves its cluster.
const addressBookFile = "addresses.json"

// handleReconnect exchanges addresses with the host at the given address. The finders of both hosts do the rest.
func (a *Agent) handleReconnect(r *http.Request, req api.ReconnectRequest) (any, error) {
	address := req.Address
	if _, _, err := net.SplitHostPort(address); err != nil {
		_, port, _ := net.SplitHostPort(a.cfg.Advertise)
		address = net.JoinHostPort(address, port)
	}
	if config.CheckAddress("advertise", address) != nil {
		return nil, api.Errorf(api.CodeUsage, "use the address of another host, such as 192.0.2.1 or 192.0.2.1:7443",
			"invalid address %q", req.Address)
	}
	name, err := a.node.Load().finder.Greet(r.Context(), address)
	if errors.Is(err, peer.ErrDial) {
		return nil, api.Errorf(api.CodeFailed, "check the address, and that the agent runs there",
			"found no host of this cluster: %v", err)
	}
	return api.ReconnectReply{Host: name, Address: address}, err
}

// changesHost reports whether the properties that an agent finds at its start differ from its host's record.
func changesHost(want state.UpdateHost, h *cluster.Host) bool {
	rebooted := want.Boot != "" && h.Boot != want.Boot
	hardwareChanged := h.Capacity != want.Capacity || h.CPUClass != want.CPUClass
	settingsChanged := h.WireGuard != want.WireGuard || !maps.Equal(h.Labels, h.LabelsWith(want.Labels))
	return rebooted || hardwareChanged || settingsChanged
}

// updateHostRecord commits this host's capacity, labels, CPU class, WireGuard key and boot if its record differs. It
// then keeps the addresses in the record current until ctx is done, because the replica may have been behind at first.
func (a *Agent) updateHostRecord(ctx context.Context) error {
	n := a.node.Load()
	want := state.UpdateHost{
		Name:   a.cfg.Name,
		Labels: map[string]string{}, // nil would mean unchanged
	}
	if !n.witness {
		want.Capacity = a.cfg.Capacity.Resources()
		want.Boot = n.applied.BootToken()
		want.CPUClass = a.deps.CPUClass
		want.WireGuard = a.wireGuard()
	}
	maps.Copy(want.Labels, a.cfg.Labels)
	// A separate command: containers must start even if the addresses are refused.
	moved := state.UpdateHost{Name: a.cfg.Name, Address: a.cfg.Advertise, Gossip: a.cfg.Gossip.Advertise}
	if h := n.store.State().Host(want.Name); h != nil && changesHost(want, h) {
		if _, err := n.store.Commit(ctx, want); err != nil && ctx.Err() == nil {
			a.log.Error("failed to update this host's record", "error", err)
		}
	}
	// A third one: it needs feature level 3.
	transfers := state.UpdateHost{Name: a.cfg.Name, TransferAddress: &a.cfg.TransferAddress}
	var due []state.UpdateHost
	differs := func(s *state.State) bool {
		due = nil
		h := s.Host(moved.Name)
		if h == nil {
			return false
		}
		if h.Address != moved.Address || h.Gossip != moved.Gossip {
			due = append(due, moved)
		}
		if h.TransferAddress != a.cfg.TransferAddress {
			due = append(due, transfers)
		}
		return len(due) > 0
	}
	for n.store.WaitFor(ctx, differs) == nil {
		for _, update := range due {
			if _, err := n.store.Commit(ctx, update); err != nil && ctx.Err() == nil {
				a.log.Error("failed to record this host's new address", "address",
					cmp.Or(update.Address, a.cfg.TransferAddress), "error", err)
			}
		}
		if wait.Sleep(ctx, a.deps.Timing.DeadHost) != nil {
			return nil
		}
	}
	return nil
}

// reportAddresses keeps the list of this host's IP addresses in its record current until ctx is done. Other hosts need
// it to close this host's cluster ports to their containers, and to recognize what it forwards.
func (a *Agent) reportAddresses(ctx context.Context) error {
	const interval = 3 * time.Second
	st := a.node.Load().store
	var err, previous error
	for {
		var own []netip.Addr
		previous = err
		own, err = a.deps.Addresses()
		report := state.UpdateHost{Name: a.cfg.Name}
		for _, address := range own {
			if st.State().FloatingAt(address) == nil {
				report.Addresses = append(report.Addresses, address.String())
			}
		}
		if h := st.State().Host(report.Name); len(own) > 0 && h != nil && !slices.Equal(h.Addresses, report.Addresses) {
			if a.deps.MACs != nil {
				report.MACs = a.deps.MACs()
			}
			_, err = st.Commit(ctx, report)
		}
		if err != nil && previous == nil && ctx.Err() == nil {
			a.log.Warn("failed to record this host's IP addresses", "error", err)
		}
		if wait.Sleep(ctx, wait.Aligned(interval)) != nil {
			return nil
		}
	}
}
