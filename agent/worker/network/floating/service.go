// Package floating holds, hands over and takes over the floating addresses of NAT networks. The holder of an address
// and its standby decide by themselves, and the state accepts one claim per term. docs/internals/floating.md explains
// why two hosts never have an address.
//
// The one rule for callers: call Open before anything else, and Run at once, because a lease may be running out.
package floating

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/lease"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Store is the replicated state.
type Store interface {
	State() *state.State
	Changed() <-chan struct{}
	Replayed() bool
	Leader() (name string, mine bool)
	Commit(ctx context.Context, c state.Command) (any, error)
}

// Peers calls other hosts.
type Peers interface {
	Call(ctx context.Context, host string, route api.Route, in, out any) error
	Follows(host string) bool
}

// Service plays this host's part for the floating addresses of all networks.
type Service struct {
	Host     string
	Store    Store
	Peers    Peers
	Network  runtime.FloatingHost
	PID      func(id int) int // of a container's init; 0: it does not run here
	Log      *slog.Logger
	Duration lease.Duration
	Now      func() time.Duration // the clock of the leases in Network

	// ClaimFile must outlive the agent, and TakeoverFile a reboot. Both count only in the same cluster Epoch, and the
	// first only in the same boot.
	ClaimFile, TakeoverFile string
	Epoch, BootID           string

	claims    records[claim]
	takeovers records[uint64] // the last term in which this host has tried to take over
	started   time.Duration
	leaving   atomic.Bool

	mu      sync.Mutex
	keepers map[string]*keeper // by network
}

// Open reads the records of earlier agents, and gives up every address that they do not claim.
func (s *Service) Open() error {
	s.started = s.Now()
	s.keepers = map[string]*keeper{}
	if err := s.claims.open(s.ClaimFile, s.Epoch+"/"+s.BootID); err != nil {
		return err
	}
	if err := s.takeovers.open(s.TakeoverFile, s.Epoch); err != nil {
		return err
	}

	var claimed []netip.Addr
	for network, c := range s.claims.all {
		s.keeper(network).claim = &c
		claimed = append(claimed, c.Addresses...)
	}
	return Release(s.Network, claimed...)
}

// Release gives up all floating addresses of a host, except some.
func Release(n runtime.FloatingHost, except ...netip.Addr) error {
	all, err := n.Addresses()
	all = without(all, except)
	if err = errors.Join(err, n.Lease(all, 0), n.Lower(all)); err != nil {
		return fmt.Errorf("failed to give up the floating addresses: %w", err)
	}
	return nil
}

func without(all, some []netip.Addr) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(all), func(a netip.Addr) bool { return slices.Contains(some, a) })
}

func (s *Service) keeper(network string) *keeper {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.keepers[network] == nil {
		s.keepers[network] = &keeper{
			Service: s, network: network, acting: semaphore.NewWeighted(1), created: s.Now(), granted: s.started,
			renewed: s.started,
		}
	}
	return s.keepers[network]
}

// Run acts on each floating address until ctx is done. The addresses then stay as they are, for the next agent.
func (s *Service) Run(ctx context.Context) error {
	var all sync.WaitGroup
	defer all.Wait()
	for running := map[*keeper]bool{}; ; {
		changed := s.Store.Changed()
		for _, f := range s.Store.State().FloatingAddresses() {
			s.keeper(f.Network)
		}
		s.mu.Lock()
		keepers := slices.Collect(maps.Values(s.keepers))
		s.mu.Unlock()
		for _, k := range keepers {
			if !running[k] {
				running[k] = true
				all.Go(func() { k.run(ctx) })
				all.Go(func() { k.renew(ctx) })
				all.Go(func() { k.sync(ctx) })
				all.Go(func() { k.nudge(ctx) })
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

// Leave hands over the addresses of a host that shuts down, and waits until no address depends on it. The host takes no
// new role until its agent restarts. Leave does not wait for an address that no other host is up to take.
func (s *Service) Leave(ctx context.Context) error {
	s.leaving.Store(true)
	ctx, cancel := context.WithTimeout(ctx, 2*s.Duration.Grant())
	defer cancel()
	for _, f := range s.Store.State().FloatingAddresses() {
		for s.keeper(f.Network).hasRole(ctx) && slices.ContainsFunc(s.Store.State().Hosts(), s.isCandidate) {
			if wait.Sleep(ctx, s.Duration.Renew()/10) != nil {
				return fmt.Errorf("%s still depends on this host, so its connections may end; "+
					"see 'vzcluster network show %s'", f, f.Network)
			}
		}
	}
	return nil
}

func (s *Service) isCandidate(h *cluster.Host) bool {
	return h.TakesFloating() && h.Name != s.Host && s.Peers.Follows(h.Name)
}

// grantRequest asks a host not to take over for the Duration.
type grantRequest struct {
	Network string `json:"network"`
	Term    uint64 `json:"term"`
}

// grantReply is a grant.
type grantReply struct {
	Unfit string `json:"unfit,omitempty"` // why the host should not be the standby or the next holder
}

// flowsRequest carries the connections of a floating address.
type flowsRequest struct {
	Network string `json:"network"`
	Flows   []byte `json:"flows"` // nil: those of the previous request
	// Yield is set if the sender has stopped using the addresses, and the receiver must claim them.
	Yield *cluster.Floating `json:"yield,omitempty"`
}

// maxFlowsRequest is the size, in bytes, of a request with about two million connections.
const maxFlowsRequest = 256 << 20

// Handlers returns the handlers for other hosts.
func (s *Service) Handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RoutePeerFloatingCheck: rpc.WithBody(func(r *http.Request, f cluster.Floating) (any, error) {
			return nil, s.check(r.Context(), f)
		}),
		api.RoutePeerFloatingGrant: rpc.WithBody(func(r *http.Request, req grantRequest) (any, error) {
			return s.keeper(req.Network).grant(rpc.Peer(r), req)
		}),
		api.RoutePeerFloatingFlows: rpc.JSON(func(r *http.Request) (any, error) {
			var req flowsRequest
			if err := json.NewDecoder(io.LimitReader(r.Body, maxFlowsRequest)).Decode(&req); err != nil {
				return nil, api.Errorf(api.CodeUsage, "", "failed to decode the connections: %v", err)
			}
			return nil, s.keeper(req.Network).receive(r.Context(), req)
		}),
	}
}

// check reports whether this host could hold addresses that are about to be requested.
func (s *Service) check(ctx context.Context, f cluster.Floating) error {
	for _, a := range f.Addresses {
		other, err := s.Network.Probe(ctx, a)
		if err != nil {
			return api.Errorf(api.CodeRefused, "choose a free address of the hosts' LAN",
				"host %s cannot hold the floating address: %v", s.Host, err)
		}
		if other != "" && s.Store.State().FloatingAt(a) == nil {
			return api.Errorf(api.CodeConflict, "choose a free address of the hosts' LAN",
				"another machine (%s) has the address %s", other, a)
		}
	}
	return nil
}
