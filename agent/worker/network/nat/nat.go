// Package nat ends the flows through NAT that cannot be kept, so that both ends learn it at once. A flow stays with the
// host that translates it, wherever its container runs. It ends when that host is emptied or lost, or when the
// container loses its sockets. The package does not steer packets; runtime/network does.
//
// The one rule for callers: call Release before this host goes off.
package nat

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Translator looks after the flows that this host translates.
type Translator struct {
	Host   string
	Store  *store.Store
	Peers  *peer.Client
	Flows  runtime.Flows
	Wait   time.Duration // how long Release waits for connections to close
	Timing config.Timing
	Log    *slog.Logger
}

// Handlers returns the handlers of the routes that tr serves.
func (tr *Translator) Handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RoutePeerFlows: rpc.JSON(func(*http.Request) (any, error) {
			all, err := tr.dependent(false)
			return peer.FlowCount{Open: len(open(all)), WaitSeconds: tr.Wait.Seconds()}, err
		}),
		api.RoutePeerReleaseFlows: rpc.WithBody(func(r *http.Request, req peer.ReleaseRequest) (any, error) {
			return tr.Release(r.Context(), req.Off)
		}),
		api.RoutePeerLostFlows: rpc.WithBody(func(_ *http.Request, ends []runtime.FlowEnd) (any, error) {
			return untracked(tr.Flows, ends)
		}),
		api.RoutePeerStrayFlows: rpc.WithBody(func(_ *http.Request, ends []runtime.FlowEnd) (any, error) {
			return nil, remind(tr.Store.State(), tr.Flows, ends)
		}),
	}
}

func untracked(flows runtime.Flows, ends []runtime.FlowEnd) ([]runtime.FlowEnd, error) {
	tracked, err := flows.Tracked(ends)
	return slices.DeleteFunc(slices.Clone(ends), func(e runtime.FlowEnd) bool { _, ok := tracked[e]; return ok }), err
}

// Release waits until the TCP connections that this host translates have closed, but at most for Wait. It then resets
// both ends of the others, and gives up all flows. It returns the number of connections that it has reset.
//
// Unless off is set, the host stays on. It then keeps the flows of its own containers and programs, and those that
// clients open meanwhile.
func (tr *Translator) Release(ctx context.Context, off bool) (ended int, err error) {
	left, err := tr.dependent(off)
	for limit := time.Now().Add(tr.Wait); err == nil && slices.ContainsFunc(open(left), tr.mayClose) &&
		time.Now().Before(limit); {
		select {
		case <-ctx.Done():
			return 0, ctx.Err()
		case <-time.After(2 * tr.Timing.Retry):
			left, err = tr.refresh(left)
		}
	}
	if err == nil && off {
		left, err = tr.dependent(off)
	}
	if err != nil || len(left) == 0 {
		return 0, err
	}
	ended = len(open(left))
	if ended > 0 {
		tr.Log.Warn("ending connections through NAT that depend on this host", "connections", ended)
	}
	if err := tr.Flows.Reset(ctx, open(left)); err != nil {
		return 0, err
	}
	tr.unanchor(ctx, left) // first, or the next datagram of a container would open its flow here again
	return ended, tr.Flows.Untrack(left)
}

// dependent returns the flows that Release ends.
func (tr *Translator) dependent(off bool) ([]runtime.Flow, error) {
	all, err := tr.Flows.Flows()
	s := tr.Store.State()
	return slices.DeleteFunc(all, func(f runtime.Flow) bool {
		if floats(s, f) {
			return true
		}
		cs := containersOf(s, f)
		if len(cs) == 0 {
			return true
		}
		if off {
			return false
		}
		local := slices.ContainsFunc(cs, func(c *cluster.Container) bool { return c.Host == tr.Host })
		return local || openedBy(s.Host(tr.Host), f)
	}), err
}

// floats reports whether a flow moves with a floating address.
func floats(s *state.State, f runtime.Flow) bool {
	return slices.ContainsFunc(f.Ends[:], func(e runtime.FlowEnd) bool {
		return s.FloatingAt(e.To.Addr()) != nil && f.Uses(e.To.Addr())
	})
}

// containersOf returns the containers for which the host translates a flow: a client whose source it replaces, and a
// server. A container's connection to a port that another program forwards has neither.
func containersOf(s *state.State, f runtime.Flow) (all []*cluster.Container) {
	if c := containerAt(s, f.Ends[0].From.Addr()); c != nil && f.Ends[0].From != f.Ends[1].To {
		all = append(all, c)
	}
	if c := containerAt(s, f.Ends[1].From.Addr()); c != nil && f.Translated() {
		all = append(all, c)
	}
	return all
}

// containerAt returns the container that has an address, or nil. An overlay without NAT does not count, because it may
// reuse the addresses of other machines.
func containerAt(s *state.State, a netip.Addr) *cluster.Container {
	c := s.ContainerAt(a)
	if c == nil {
		return nil
	}
	for _, nic := range c.AllNICs() {
		has := slices.ContainsFunc(nic.Addresses,
			func(cidr string) bool { return strings.HasPrefix(cidr, a.String()+"/") })
		n := s.Network(nic.Network)
		overlayWithoutNAT := n != nil && n.Kind == cluster.NetworkOverlay && !n.NAT
		if has && overlayWithoutNAT {
			return nil
		}
	}
	return c
}

func openedBy(h *cluster.Host, f runtime.Flow) bool {
	return h != nil && slices.Contains(h.Addresses, f.Ends[0].From.Addr().String())
}

// open returns the open TCP connections. A UDP exchange has no end that could be waited for or reset.
func open(all []runtime.Flow) []runtime.Flow {
	return slices.DeleteFunc(slices.Clone(all),
		func(f runtime.Flow) bool { return !f.Open || f.Ends[0].Proto != syscall.IPPROTO_TCP })
}

// mayClose reports whether waiting can help a flow. A suspended container closes nothing.
func (tr *Translator) mayClose(f runtime.Flow) bool {
	return f.Open && !slices.ContainsFunc(containersOf(tr.Store.State(), f), func(c *cluster.Container) bool {
		return c.State != cluster.Running || c.Host == tr.Host
	})
}

// refresh reads the open flows again. A flow that has closed stays closed, even if a new one has its ports.
func (tr *Translator) refresh(all []runtime.Flow) ([]runtime.Flow, error) {
	var ends []runtime.FlowEnd
	for _, f := range open(all) {
		ends = append(ends, f.Ends[0])
	}
	now, err := tr.Flows.Tracked(ends)
	for i, f := range all {
		all[i].Open = f.Open && now[f.Ends[0]].Open
	}
	return all, err
}

// unanchor asks the hosts of containers to stop sending these flows here. A host that misses the request finds out by
// itself.
func (tr *Translator) unanchor(ctx context.Context, all []runtime.Flow) {
	s := tr.Store.State()
	byHost := map[string][]runtime.FlowEnd{}
	for _, f := range all {
		for _, e := range f.Ends {
			if c := containerAt(s, e.From.Addr()); c != nil && tr.Peers.Alive(c.Host) {
				byHost[c.Host] = append(byHost[c.Host], e)
			}
		}
	}
	for host, ends := range byHost {
		for batch := range slices.Chunk(ends, maxBatch) {
			ctx, cancel := context.WithTimeout(ctx, peer.DialTimeout)
			err := tr.Peers.Call(ctx, host, api.RoutePeerUnanchor, unanchorRequest{tr.Host, batch}, nil)
			cancel()
			if err != nil {
				tr.Log.Warn("failed to tell a host that its connections through NAT have ended", "host", host,
					"error", err)
				break
			}
		}
	}
}

// maxBatch is the number of ends in one request, which keeps it below the limit for bodies.
const maxBatch = 4000

// Run ends the connections of containers that lose their sockets, until ctx ends. Without it, a client that waits for
// an answer would wait for ever.
func (tr *Translator) Run(ctx context.Context) error {
	fresh := firstBoots{}
	for was := tr.Store.State(); ; {
		changed := tr.Store.Changed()
		now := tr.Store.State()
		affected := false
		for _, id := range now.ChangedContainers(was) {
			affected = fresh.affects(id, was.Container(id), now.Container(id)) || affected
		}
		if affected {
			if err := tr.endLost(ctx, was); err != nil && ctx.Err() == nil {
				tr.Log.Warn("failed to end the connections of stopped and restarted containers", "error", err)
			}
		}
		was = now
		if wait.Sleep(ctx, 5*tr.Timing.Retry) != nil { // bounds the readings of the conntrack table
			return nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

// outcome is what has become of a container's sockets.
type outcome int

const (
	kept    outcome = iota
	doubted         // it may have booted again, and may have new connections
	lost
)

// outcomeOf compares two records of a container. now is nil if it was destroyed.
func outcomeOf(was, now *cluster.Container) outcome {
	switch {
	case !was.HasLayer:
		return kept
	case now == nil:
		return lost
	case now.State == was.State && now.Epoch == was.Epoch && now.Restarted == was.Restarted:
		return kept
	case now.State == cluster.Failed:
		return lost
	case now.State == cluster.Stopped && now.Desired != cluster.WantRunning:
		return lost
	case now.State == cluster.Running:
		return doubted
	}
	return kept
}

// firstBoots is the set of containers that boot for the first time. They had no connections before, so no host needs to
// read its conntrack table when they run.
type firstBoots map[int]bool

// affects notes a change of a container's record, and reports whether it may have cost the container its sockets.
// A record is nil if the container does not exist.
func (f firstBoots) affects(id int, was, now *cluster.Container) bool {
	first := was == nil || !was.HasLayer || f[id]
	if now == nil || now.Restarted != 0 {
		first = false
	} else if was != nil && now.Epoch != was.Epoch {
		first = false
	}

	delete(f, id)
	if first && now.State == cluster.Starting {
		f[id] = true
	}

	firstBootEnded := first && now.State == cluster.Running
	return was != nil && outcomeOf(was, now) != kept && !firstBootEnded
}

func (tr *Translator) endLost(ctx context.Context, was *state.State) error {
	all, err := tr.Flows.Flows()
	now := tr.Store.State() // a container that has started since may own some of the flows
	var reset []runtime.Flow
	var probe []runtime.FlowEnd
	for _, f := range open(all) {
		for _, c := range containersOf(was, f) {
			switch outcomeOf(c, now.Container(c.ID)) {
			case lost:
				reset = append(reset, f)
			case doubted:
				for i, e := range f.Ends {
					if containerAt(was, e.From.Addr()) == c {
						probe = append(probe, f.Ends[1-i])
					}
				}
			}
		}
	}
	return errors.Join(err, tr.Flows.Probe(probe), tr.Flows.Reset(ctx, reset))
}
