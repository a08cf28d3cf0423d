package floating

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/lease"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

const grant = 7 * time.Second

// world runs the production state and services. Raft, the network and the kernels are models. It fails the test as soon
// as two kernels have a lease.
type world struct {
	t     *testing.T
	dir   string
	began time.Time
	hosts []*host

	mu       sync.Mutex // guards the rest, and the hosts
	random   *rand.Rand
	log      []*state.State
	quorum   bool
	maxDelay time.Duration // of a message
}

type host struct {
	*world
	name string

	service *Service // nil: the agent is down
	alive   context.Context
	running sync.WaitGroup
	stop    func()
	boots   int
	side    int // of a partition; the leader is on side 0
	applied int // index of its replica
	changed chan struct{}

	expiry time.Duration // in the kernel
	flows  string
}

func newWorld(t *testing.T, seed uint64, hosts, voters int) *world {
	w := &world{
		t: t, dir: t.TempDir(), began: time.Now().Add(-time.Hour), random: rand.New(rand.NewPCG(seed, 0)), quorum: true,
	}
	w.log = []*state.State{state.NewState()}
	for i := range hosts {
		h := &host{world: w, name: fmt.Sprint("h", i), changed: make(chan struct{})}
		w.hosts = append(w.hosts, h)
		record := cluster.Host{Name: h.name, Voter: i < voters}
		if i == 0 {
			w.must(state.InitCluster{Host: record, Settings: cluster.Settings{
				ID: "c", NAT: true, Pool: "10.1.0.0/24", PoolFirst: "10.1.0.2", PoolLast: "10.1.0.9",
				Gateway: "10.1.0.1",
			}})
			continue
		}
		w.must(state.AddToken{Token: cluster.Token{ID: h.name, Hash: "x", Expires: time.Now()}})
		w.must(state.AddHost{Host: record, TokenID: h.name})
	}
	w.must(state.SetFloating{Addresses: []string{"192.0.2.50"}})
	for _, h := range w.hosts {
		h.start()
	}
	t.Cleanup(func() {
		for _, h := range w.hosts {
			h.kill()
		}
		time.Sleep(time.Minute) // for the messages in flight
	})
	time.Sleep(5 * time.Second)
	return w
}

func (w *world) now() time.Duration { return time.Since(w.began) }

func (w *world) do(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
	for _, h := range w.hosts {
		if h.side == 0 && w.quorum && h.applied < len(w.log)-1 {
			h.applied = len(w.log) - 1
			close(h.changed)
			h.changed = make(chan struct{})
		}
	}
}

func (w *world) apply(c state.Command) (result any, err error) {
	w.do(func() {
		var next *state.State
		next, result, err = w.log[len(w.log)-1].Apply(c)
		w.log = append(w.log, next)
	})
	return result, err
}

func (w *world) must(c state.Command) {
	if _, err := w.apply(c); err != nil {
		w.t.Fatal(err)
	}
}

// roles returns the host whose kernel has a lease, and the standby in the state. Both may be nil.
func (w *world) roles() (holder, standby *host) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, h := range w.hosts {
		if h.expiry > w.now() {
			holder = h
		}
		if f := w.log[len(w.log)-1].Floating("default"); f != nil && f.Standby == h.name {
			standby = h
		}
	}
	return holder, standby
}

// stays lets time pass, and checks that a host has the lease throughout.
func (w *world) stays(on *host, d time.Duration) {
	w.t.Helper()
	for end := w.now() + d; w.now() < end; time.Sleep(100 * time.Millisecond) {
		if holder, _ := w.roles(); holder != on {
			w.t.Fatalf("%s lost the address %s before the end", on.name, end-w.now())
		}
	}
}

func (h *host) start() {
	if h.stop != nil {
		return
	}
	s := &Service{
		Host: h.name, Store: h, Peers: h, Network: h, Log: slog.New(slog.DiscardHandler),
		Duration: lease.Duration(grant), Now: h.now,
		ClaimFile: filepath.Join(h.dir, h.name+".claim"), TakeoverFile: filepath.Join(h.dir, h.name+".takeover"),
		BootID: fmt.Sprint(h.boots),
	}
	if err := s.Open(); err != nil {
		h.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	h.running.Go(func() { _ = s.Run(ctx) })
	h.do(func() { h.service, h.alive = s, ctx })
	h.stop = func() { cancel(); h.running.Wait() }
}

func (h *host) kill() {
	if h.stop != nil {
		h.do(func() { h.service = nil })
		h.stop()
		h.stop = nil
	}
}

// powerOff also sets the replica back, as a replay of the log does.
func (h *host) powerOff() {
	h.kill()
	h.do(func() {
		h.boots, h.expiry, h.flows, h.applied =
			h.boots+1, 0, "", max(min(h.applied, 2*len(h.hosts)), h.applied-h.random.IntN(6))
	})
}

func (h *host) State() (s *state.State)      { h.do(func() { s = h.log[h.applied] }); return s }
func (h *host) Changed() (c <-chan struct{}) { h.do(func() { c = h.changed }); return c }
func (h *host) Replayed() bool               { return true }
func (h *host) Follows(string) bool          { return true }

func (h *host) Leader() (name string, mine bool) {
	h.do(func() {
		if h.quorum && h.side == 0 {
			name, mine = "h0", h.name == "h0"
		}
	})
	return name, mine
}

// send delivers a request after a delay, even if its sender has given up. An answer may be lost too.
func (h *host) send(ctx context.Context, connected func() bool, deliver func() error) error {
	arrives := func() (ok bool) {
		var delay time.Duration
		h.do(func() { delay = time.Millisecond + time.Duration(h.random.Int64N(int64(h.maxDelay)+1)) })
		time.Sleep(delay)
		h.do(func() { ok = connected() })
		return ok
	}
	answer := make(chan error, 1)
	go func() {
		if arrives() {
			if err := deliver(); arrives() {
				answer <- err
			}
		}
	}()
	select {
	case err := <-answer:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (h *host) Commit(ctx context.Context, c state.Command) (any, error) {
	var result any
	if err := h.send(ctx, func() bool { return h.quorum && h.side == 0 },
		func() (err error) { result, err = h.apply(c); return err }); err != nil {
		return nil, err
	}
	return result, nil
}

func (h *host) Call(ctx context.Context, name string, route api.Route, in, out any) error {
	to, response := h.hosts[name[1]-'0'], httptest.NewRecorder()
	body, _ := json.Marshal(in)
	err := h.send(ctx, func() bool { return to.side == h.side }, func() error {
		var s *Service
		var alive context.Context
		h.do(func() {
			if s, alive = to.service, to.alive; s != nil {
				to.running.Add(1)
			}
		})
		if s == nil {
			return errors.New("connection refused")
		}
		defer to.running.Done()
		r, _ := http.NewRequestWithContext(alive, route.Method(), "/", bytes.NewReader(body))
		s.Handlers()[route](response, rpc.WithPeer(r, h.name))
		return nil
	})
	switch {
	case err != nil:
		return err
	case response.Code >= 300:
		return errors.New(response.Body.String())
	case out != nil:
		return json.Unmarshal(response.Body.Bytes(), out)
	}
	return nil
}

func (h *host) Addresses() ([]netip.Addr, error) {
	return []netip.Addr{netip.MustParseAddr("192.0.2.50")}, nil
}
func (h *host) Probe(context.Context, netip.Addr) (string, error) { return "", nil }
func (h *host) Check([]netip.Addr) error                          { return nil }
func (h *host) Nudge(int) error                                   { return nil }
func (h *host) Raise([]netip.Addr) error                          { return nil }
func (h *host) Lower([]netip.Addr) error                          { return nil }
func (h *host) Reset([]netip.Addr) error                          { return h.SetFlows(nil, nil) }

func (h *host) Flows([]netip.Addr, bool) (b []byte, _ error) {
	h.do(func() { b = []byte(h.flows) })
	return b, nil
}

func (h *host) SetFlows(_ []netip.Addr, b []byte) error {
	h.do(func() { h.flows = string(b) })
	return nil
}

func (h *host) Lease(addresses []netip.Addr, expiry time.Duration) error {
	h.do(func() {
		if len(addresses) == 0 {
			return
		}
		h.expiry = expiry
		for _, o := range h.hosts {
			if o != h && min(o.expiry, expiry) > h.now() {
				h.t.Errorf("%s and %s have the address", h.name, o.name)
			}
		}
	})
	return nil
}

func TestAddressStays(t *testing.T) {
	for name, fault := range map[string]func(w *world, holder, standby *host){
		"restart of the holder's agent": func(w *world, holder, _ *host) {
			w.do(func() { w.quorum = false })
			holder.kill()
			w.stays(holder, 5*time.Second)
			holder.start()
		},
		"restart of the standby's agent": func(w *world, holder, standby *host) {
			w.do(func() { w.quorum = false })
			standby.kill()
			w.stays(holder, 5*time.Second)
			standby.start()
		},
		"loss of the quorum":  func(w *world, _, _ *host) { w.do(func() { w.quorum = false }) },
		"loss of the standby": func(_ *world, _, standby *host) { standby.powerOff() },
		"holder and standby cut off": func(w *world, holder, standby *host) {
			w.do(func() { holder.side, standby.side = 1, 1 })
		},
		"maintenance of a standby that is needed for the quorum": func(w *world, holder, standby *host) {
			w.must(state.SetHostState{Name: w.hosts[2].name, State: cluster.HostCordoned})
			w.must(state.SetHostState{Name: standby.name, State: cluster.HostCordoned})
			for s := standby; s != nil; _, s = w.roles() {
				time.Sleep(time.Millisecond / 2)
			}
			w.do(func() { w.quorum = false })
			standby.powerOff()
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 1, 3, 3)
				holder, standby := w.roles()
				fault(w, holder, standby)
				w.stays(holder, time.Minute)
			})
		})
	}
}

func TestAddressMovesWithItsConnections(t *testing.T) {
	for name, c := range map[string]struct {
		within time.Duration
		fault  func(*host)
	}{
		"cordon": {
			time.Second, func(h *host) { h.must(state.SetHostState{Name: h.name, State: cluster.HostCordoned}) },
		},
		"shutdown":      {0, func(h *host) { _ = h.service.Leave(context.Background()); h.powerOff() }},
		"reboot":        {2 * time.Second, func(h *host) { h.powerOff(); h.start() }},
		"power failure": {grant + time.Second, (*host).powerOff},
		"dead agent":    {grant + time.Second, (*host).kill},
		"partition":     {grant + time.Second, func(h *host) { h.do(func() { h.side = 1 }) }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 1, 3, 3)
				old, standby := w.roles()
				_ = old.SetFlows(nil, []byte("flows"))
				time.Sleep(3 * time.Second)
				c.fault(old)
				time.Sleep(c.within + 10*time.Millisecond)
				w.stays(standby, time.Minute)
				if flows, _ := standby.Flows(nil, true); string(flows) != "flows" {
					t.Errorf("the new holder has the connections %q", flows)
				}
			})
		})
	}
}

func TestOnlyVoterNeedsNoOtherHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 2, 1)
		w.hosts[0].kill()
		w.hosts[1].powerOff()
		w.stays(w.hosts[0], time.Minute)
	})
}

// The standby reboots with the replica from before its takeover, and meets only the old holder.
func TestNeverAgainAfterATakeover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 3, 3)
		old, standby := w.roles()
		var before int
		w.do(func() { old.side, before = 1, standby.applied })
		time.Sleep(2 * grant)
		standby.powerOff()
		w.do(func() { standby.side, standby.applied = 1, before })
		standby.start()
		time.Sleep(2 * grant)
		w.stays(w.hosts[2], time.Minute)
	})
}

func TestNeverOnTwoHosts(t *testing.T) {
	seeds := uint64(40)
	if testenv.Long() {
		seeds = 2000
	}
	for seed := range seeds {
		synctest.Test(t, func(t *testing.T) {
			w, random := newWorld(t, seed, 4, 3), rand.New(rand.NewPCG(seed, 1))
			for range 25 {
				h := w.hosts[random.IntN(len(w.hosts))]
				if holder, standby := w.roles(); standby != nil && holder != nil {
					h = []*host{h, holder, standby}[random.IntN(3)]
				}
				faults := []func(){
					h.kill, h.powerOff, func() { h.powerOff(); h.start() }, func() { h.kill(); h.start() },
					func() { w.do(func() { h.side = 1 - h.side }) },
					func() { w.do(func() { h.side = 1 - h.side }); h.powerOff(); h.start() },
					func() { w.do(func() { w.quorum = !w.quorum }) },
					func() { w.do(func() { w.maxDelay = time.Duration(random.IntN(3)) * time.Second }) },
					func() { w.must(state.SetHostState{Name: h.name, State: cluster.HostCordoned}) },
					func() { w.must(state.SetFloating{Addresses: []string{"192.0.2.50"}[random.IntN(2):]}) },
					w.heal,
				}
				faults[random.IntN(len(faults))]()
				time.Sleep(time.Duration(random.Int64N(int64(2*grant))) >> random.IntN(3))
			}
			w.heal()
			time.Sleep(5 * grant)
			if holder, standby := w.roles(); holder == nil || standby == nil || t.Failed() {
				t.Fatalf("seed %d ends with %+v", seed, w.hosts[0].State().Floating("default"))
			}
		})
	}
}

func (w *world) heal() {
	w.do(func() { w.quorum, w.maxDelay = true, 0 })
	w.must(state.SetFloating{Addresses: []string{"192.0.2.50"}})
	for _, h := range w.hosts {
		w.do(func() { h.side = 0 })
		w.must(state.SetHostState{Name: h.name, State: cluster.HostActive})
		h.start()
	}
}
