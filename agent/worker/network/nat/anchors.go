package nat

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"syscall"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Anchors removes the anchors of this host whose flows have ended. If a flow was lost with its host, it resets the
// container's end. It also restores the lost anchors of clients.
type Anchors struct {
	Host   string
	Store  *store.Store
	Peers  *peer.Client
	Flows  runtime.Flows
	Timing config.Timing
	Log    *slog.Logger

	silent map[string]time.Time // since when the kernel of a host has not answered
	swept  time.Time            // when the anchors of clients were last checked
	dead   int                  // the number of hosts that were not alive then
}

// sweepInterval is how often the anchors of clients are checked while no host fails or returns. The kernel removes
// those of closed connections by itself.
const sweepInterval = 2 * time.Minute

// unanchorRequest says that a host has given up flows.
type unanchorRequest struct {
	Host string
	Ends []runtime.FlowEnd
}

// Handlers returns the handlers of the routes that an serves.
func (an *Anchors) Handlers() rpc.Handlers {
	return rpc.Handlers{api.RoutePeerUnanchor: rpc.WithBody(func(_ *http.Request, req unanchorRequest) (any, error) {
		return nil, an.remove(spec.GatewayMAC(req.Host), req.Ends)
	})}
}

func (an *Anchors) remove(gateway string, ends []runtime.FlowEnd) error {
	anchors := make([]runtime.Anchor, len(ends))
	for i, e := range ends {
		anchors[i] = runtime.Anchor{FlowEnd: e, Gateway: gateway}
	}
	return an.Flows.Unanchor(anchors)
}

// Run checks the anchors until ctx ends.
func (an *Anchors) Run(ctx context.Context) error {
	for wait.Sleep(ctx, wait.Aligned(20*an.Timing.Retry)) == nil {
		if err := errors.Join(an.reportStrays(ctx), an.check(ctx)); err != nil && ctx.Err() == nil {
			an.Log.Warn("failed to check the connections through NAT on other hosts", "error", err)
		}
	}
	return nil
}

func (an *Anchors) check(ctx context.Context) error {
	all, err := an.due()
	byGateway := map[string][]runtime.FlowEnd{}
	for _, a := range all {
		byGateway[a.Gateway] = append(byGateway[a.Gateway], a.FlowEnd)
	}
	hosts := an.Store.State().Hosts()
	silent := map[string]time.Time{}
	for gateway, ends := range byGateway {
		if i := slices.IndexFunc(hosts,
			func(h *cluster.Host) bool { return spec.GatewayMAC(h.Name) == gateway }); i >= 0 {
			h := hosts[i]
			gone, failed := an.ask(ctx, h.Name, ends)
			if failed != nil && isOff(ctx, h) {
				silent[h.Name] = an.silent[h.Name]
				if silent[h.Name].IsZero() {
					silent[h.Name] = time.Now()
				}
				if time.Since(silent[h.Name]) >= an.Timing.DeadHost { // connections survive a short partition
					gone = ends
				}
			}
			ends = gone
		}
		err = errors.Join(err, an.end(ctx, gateway, ends))
	}
	an.silent = silent
	return err
}

// due returns the anchors to check now.
func (an *Anchors) due() ([]runtime.Anchor, error) {
	all, err := an.Flows.Anchors()
	dead := 0
	for _, h := range an.Store.State().Hosts() {
		if !an.Peers.Alive(h.Name) {
			dead++
		}
	}
	calm := dead == an.dead && len(an.silent) == 0
	if calm && time.Since(an.swept) < sweepInterval {
		return all, err
	}
	an.swept = time.Now()
	an.dead = dead
	clients, failed := an.Flows.Clients()
	return append(all, clients...), errors.Join(err, failed)
}

// end resets the ends whose flows a gateway has lost, and removes their anchors. It spares a newer connection that has
// the same ports and another gateway.
func (an *Anchors) end(ctx context.Context, gateway string, ends []runtime.FlowEnd) error {
	if len(ends) == 0 {
		return nil
	}
	clients, err := an.Flows.Clients()
	if err != nil {
		return err
	}
	elsewhere := map[runtime.FlowEnd]bool{}
	for _, c := range clients {
		elsewhere[c.FlowEnd] = c.Gateway != gateway
	}
	here, err := an.Flows.Tracked(ends)
	if err != nil {
		return err
	}
	lost := slices.DeleteFunc(slices.Clone(ends), func(e runtime.FlowEnd) bool {
		return elsewhere[e] || isOpenClient(here[e], e)
	})
	return errors.Join(an.Flows.Reset(ctx, an.ofRunning(lost)), an.remove(gateway, ends))
}

// isOpenClient reports whether a flow is an open connection through a published port to an end.
func isOpenClient(f runtime.Flow, server runtime.FlowEnd) bool {
	return f.Open && f.Translated() && f.Ends[1] == server
}

// reportStrays tells all hosts of the connections whose anchors are lost, as after a flush of the rules. Otherwise such
// a connection would stall until its client sends.
func (an *Anchors) reportStrays(ctx context.Context) error {
	strays, err := an.Flows.Strays()
	if len(strays) == 0 {
		return err
	}
	s := an.Store.State()
	for _, h := range s.Workers() {
		if h.Name == an.Host || !an.Peers.Alive(h.Name) {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, peer.DialTimeout)
		for batch := range slices.Chunk(strays, maxBatch) { // after a failure, retransmissions make them strays again
			_ = an.Peers.Call(ctx, h.Name, api.RoutePeerStrayFlows, batch, nil)
		}
		cancel()
	}
	return errors.Join(err, remind(s, an.Flows, strays))
}

// remind restores the anchors of those strays whose clients have contacted an address of this host.
func remind(s *state.State, flows runtime.Flows, strays []runtime.FlowEnd) error {
	tracked, err := flows.Tracked(strays)
	var own []runtime.FlowEnd
	for e, f := range tracked {
		if isOpenClient(f, e) && !floats(s, f) {
			own = append(own, e)
		}
	}
	return errors.Join(err, flows.Remind(own))
}

// ask returns the ends whose flows a host does not track.
func (an *Anchors) ask(ctx context.Context, host string, ends []runtime.FlowEnd) (all []runtime.FlowEnd, err error) {
	if host == an.Host {
		return untracked(an.Flows, ends)
	}
	for batch := range slices.Chunk(ends, maxBatch) {
		var gone []runtime.FlowEnd
		ctx, cancel := context.WithTimeout(ctx, peer.DialTimeout)
		err := an.Peers.Call(ctx, host, api.RoutePeerLostFlows, batch, &gone)
		cancel()
		if err != nil {
			return nil, err
		}
		all = append(all, gone...)
	}
	return all, nil
}

// isOff reports whether the kernel of a host does not answer. A host whose agent is stopped still translates.
func isOff(ctx context.Context, h *cluster.Host) bool {
	conn, err := (&net.Dialer{Timeout: peer.DialTimeout}).DialContext(ctx, "tcp", h.Address)
	if err == nil {
		conn.Close()
	}
	return err != nil && !errors.Is(err, syscall.ECONNREFUSED) && ctx.Err() == nil
}

// ofRunning returns flows for the ends whose containers run on this host. Those of a container that has left are
// another host's to check.
func (an *Anchors) ofRunning(ends []runtime.FlowEnd) (all []runtime.Flow) {
	s := an.Store.State()
	for _, e := range ends {
		if c := s.ContainerAt(e.From.Addr()); c != nil && c.Host == an.Host {
			all = append(all, runtime.Flow{Ends: [2]runtime.FlowEnd{e}})
		}
	}
	return all
}
