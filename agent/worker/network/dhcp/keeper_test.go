package dhcp

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

const leaseTime = time.Hour

// site is the real state of two hosts, and a DHCP server with one client: container 101 on h1.
type site struct {
	*testing.T
	mu       sync.Mutex
	state    *state.State
	changed  chan struct{}
	noLeader bool

	offers   []string // the first is the client's address; none: the server is down
	expires  time.Time
	requests int
	released bool
}

func newSite(t *testing.T, offers ...string) *site {
	s := &site{T: t, state: state.NewState(), changed: make(chan struct{}), offers: offers}
	host := func(n int) cluster.Host {
		return cluster.Host{
			Name: fmt.Sprint("h", n), Address: fmt.Sprintf("10.77.0.%d:7443", n), Key: fmt.Sprint("key", n),
			Gossip: fmt.Sprintf("10.77.0.%d:7946", n), Capacity: cluster.Resources{MilliCPU: 1000, RAM: 4 << 30},
			Level: cluster.CurrentLevel,
		}
	}
	create := func(ip string) state.Command {
		return state.CreateContainer{IP: ip, Container: cluster.Container{
			Spec:   cluster.Spec{Template: "deb", Limits: cluster.Limits{RAM: 1 << 30}},
			Status: cluster.Status{Host: "h1", Desired: cluster.WantRunning},
		}}
	}
	s.must(state.InitCluster{Host: host(1), Settings: cluster.Settings{
		ID: "c1", CACert: []byte("cert"), CAKey: []byte("key"), GossipKey: []byte("0123456789abcdef"),
		Pool: "10.77.0.0/24", PoolFirst: "10.77.0.10", PoolLast: "10.77.0.20",
	}},
		state.RaiseLevel{Level: cluster.CurrentLevel},
		state.AddToken{Token: cluster.Token{ID: "t", Hash: "h", Expires: time.Now().Add(time.Hour)}},
		state.AddHost{Host: host(2), TokenID: "t", At: time.Now()},
		state.PutTemplate{Template: cluster.Template{
			Name: "deb", Digest: "sha256:" + strings.Repeat("a", 64), Init: []string{"/init"}, Hosts: []string{"h1"},
		}},
		create("dhcp"), create("10.77.0.10"))
	return s
}

// with runs f under the lock.
func (s *site) with(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// left returns the time until the server's lease expires.
func (s *site) left() (d time.Duration) {
	s.with(func() { d = time.Until(s.expires) })
	return d
}

func (s *site) State() (now *state.State) {
	s.with(func() { now = s.state })
	return now
}

func (s *site) Changed() (c <-chan struct{}) {
	s.with(func() { c = s.changed })
	return c
}

func (s *site) Commit(_ context.Context, c state.Command) (result any, err error) {
	s.with(func() {
		if err = errors.New("no leader"); !s.noLeader {
			s.state, result, err = s.state.Apply(c)
			close(s.changed)
			s.changed = make(chan struct{})
		}
	})
	return result, err
}

func (s *site) must(commands ...state.Command) {
	s.Helper()
	for _, c := range commands {
		if _, err := s.Commit(s.Context(), c); err != nil {
			s.Fatalf("%T: %v", c, err)
		}
	}
}

func (s *site) Request(ctx context.Context, _ runtime.DHCPClient, held netip.Addr) (l runtime.DHCPLease, err error) {
	s.with(func() {
		if s.requests++; len(s.offers) == 0 {
			err = runtime.ErrDHCPSilent
		} else if held.IsValid() && held.String() != s.offers[0] {
			err = runtime.ErrDHCPRefused
		} else {
			l.Address, l.Renew, l.Duration = netip.MustParsePrefix(s.offers[0]+"/24"), leaseTime/2, leaseTime
			s.expires = time.Now().Add(leaseTime)
		}
	})
	if errors.Is(err, runtime.ErrDHCPSilent) {
		<-ctx.Done()
	}
	return l, err
}

func (s *site) Decline(runtime.DHCPClient, runtime.DHCPLease) error {
	s.with(func() { s.offers = s.offers[1:] })
	return nil
}

func (s *site) Release(runtime.DHCPClient, runtime.DHCPLease) error {
	s.with(func() { s.released = true })
	return nil
}

// start runs the keeper of a host until stop is called or the test ends.
func (s *site) start(host string) (stop func()) { return s.startAhead(host, 0) }

// startAhead is start for a host whose date is wrong.
func (s *site) startAhead(host string, by time.Duration) (stop func()) {
	ctx, stop := context.WithCancel(s.Context())
	date := func() time.Time { return time.Now().Add(by) }
	k := &LeaseManager{Host: host, Store: s, Client: s, Log: slog.New(slog.DiscardHandler), Date: date}
	go func() { _ = k.Run(ctx) }()
	return stop
}

// after lets time pass, and checks the container's address and a part of its fault. Either is empty if it has none.
func (s *site) after(d time.Duration, address, fault string) {
	s.Helper()
	time.Sleep(d)
	synctest.Wait()
	c := s.State().Container(101)
	if got := strings.TrimSuffix(strings.Join(c.Addresses, ","), "/24"); got != address ||
		!strings.Contains(c.DHCPFault(), fault) || fault == "" && c.DHCPFault() != "" {
		s.Fatalf("it has %q and the fault %q, want %q and %q", got, c.DHCPFault(), address, fault)
	}
}

func TestLeaseIsRenewedByItsHostAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, "10.77.0.50")
		s.start("h1")
		s.start("h2")
		s.after(10*leaseTime+time.Minute, "10.77.0.50", "")
		if s.requests != 21 || s.released {
			t.Errorf("the server got %d requests, want 21; released: %v", s.requests, s.released)
		}
		s.must(state.SetContainer{ID: 101, IP: new("auto")})
		if s.after(0, "10.77.0.11", ""); !s.released {
			t.Error("the lease was not released")
		}
	})
}

func TestAddressLastsAsLongAsItsLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.start("h1")
		s.after(obtainTimeout, "", "no DHCP server")
		if s.State().Container(101).AwaitsDHCP(time.Now()) {
			t.Error("a start still waits")
		}
		s.with(func() { s.offers = []string{"10.77.0.50"} })
		s.after(time.Minute, "10.77.0.50", "")
		s.with(func() { s.offers = nil })
		s.after(s.left()-time.Second, "10.77.0.50", "not renewed")
		s.after(time.Second, "", "has expired")
	})
}

func TestStartFindsANewReservation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, "10.77.0.50")
		s.start("h1")
		s.after(0, "10.77.0.50", "")
		s.with(func() { s.offers = []string{"10.77.0.51"} })
		s.must(state.SetDesired{ID: 101, Desired: cluster.WantRunning, Restart: true})
		s.after(0, "10.77.0.51", "")
	})
}

func TestAddressesOfTheClusterAreDeclined(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, "10.77.0.10", "10.77.0.2", "10.77.0.255", "10.77.0.50")
		s.start("h1")
		s.after(0, "", "10.77.0.10/24")
		s.after(time.Minute, "10.77.0.50", "")
		if !slices.Equal(s.offers, []string{"10.77.0.50"}) {
			t.Errorf("the server still offers %v", s.offers)
		}
	})
}

func TestServerKeepsTheLeaseDuringFaults(t *testing.T) {
	for name, fault := range map[string]func(s *site, stop func()){
		"the agent is down":  func(s *site, stop func()) { stop(); s.start("h2") },
		"there is no leader": func(s *site, _ func()) { s.with(func() { s.noLeader = true }) },
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newSite(t, "10.77.0.50")
			stop := s.start("h1")
			s.after(0, "10.77.0.50", "")
			fault(s, stop)
			for range 5 * 60 {
				if s.after(time.Minute, "10.77.0.50", ""); s.left() < leaseTime/8 {
					t.Fatalf("%s: the lease expires in %v", name, s.left())
				}
			}
			stop()
			s.with(func() { s.noLeader = false })
			s.start("h1")
			s.after(time.Minute, "10.77.0.50", "")
		})
	}
}

func TestOtherHostsDoNotEndALease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, "10.77.0.50")
		stop := s.start("h1")
		s.after(0, "10.77.0.50", "")
		stop()
		s.with(func() { s.offers = []string{"10.77.0.51"} })
		s.start("h2")
		s.after(2*leaseTime, "10.77.0.50", "")
		s.start("h1")
		s.after(0, "10.77.0.51", "")
	})
}

const year = 365 * 24 * time.Hour

func TestLeaseWithAFutureDateIsRenewedByAnyHost(t *testing.T) {
	for _, host := range []string{"h1", "h2"} {
		synctest.Test(t, func(t *testing.T) {
			s := newSite(t, "10.77.0.50")
			stop := s.startAhead("h1", year)
			s.after(0, "10.77.0.50", "")
			stop()
			s.start(host)
			s.after(3*leaseTime, "10.77.0.50", "")
			expires := s.State().Container(101).DHCPLeases[0].Expires
			if s.left() <= 0 || time.Until(expires) != s.left() {
				t.Errorf("%s: the server's lease ends in %v, and the record says %v", host, s.left(), expires)
			}
		})
	}
}

func TestHostsWithDifferentDatesDoNotFloodTheServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, "10.77.0.50")
		s.start("h1")
		s.startAhead("h2", year)
		s.after(10*time.Minute, "10.77.0.50", "")
		if s.requests > 25 {
			t.Errorf("the server got %d requests in 10 minutes", s.requests)
		}
	})
}
