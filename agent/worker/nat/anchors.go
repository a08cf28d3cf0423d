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
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Anchors removes the anchors of this host whose flows have ended. If a flow was lost with its host, it resets the
// container's end.
type Anchors struct {
	Host   string
	Store  *store.Store
	Peers  *peer.Client
	Flows  runtime.Flows
	Timing config.Timing
	Log    *slog.Logger

	silent map[string]time.Time // since when the kernel of a host has not answered
}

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
		if err := an.check(ctx); err != nil && ctx.Err() == nil {
			an.Log.Warn("failed to check the connections through NAT on other hosts", "error", err)
		}
	}
	return nil
}

func (an *Anchors) check(ctx context.Context) error {
	all, err := an.Flows.Anchors()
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
		err = errors.Join(err, an.Flows.Reset(ctx, an.ofRunning(ends)), an.remove(gateway, ends))
	}
	an.silent = silent
	return err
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
