package state

import (
	"bytes"
	"errors"
	"net/netip"
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func floatingState(t *testing.T) *State {
	t.Helper()
	nat := func(name, net string) Command {
		return AddNetwork{cluster.Network{
			Name: name, Kind: cluster.NetworkOverlay, NAT: true,
			Pools: []cluster.AddressPool{{Prefix: net + "0/24", First: net + "2", Last: net + "9", Gateway: net + "1"}},
		}}
	}
	s := NewState()
	for _, name := range []string{"h1", "h2", "h3"} {
		s.putHost(&cluster.Host{
			Name: name, State: cluster.HostActive, Address: "192.0.2." + name[1:] + ":7443",
			Addresses: []string{"198.51.100." + name[1:]},
		})
	}
	s.settings = &cluster.Settings{
		ID: "c", Pool: "192.0.2.0/24", PoolFirst: "192.0.2.100", PoolLast: "192.0.2.199", Gateway: "192.0.2.254",
	}
	return applyAll(t, s, nat("a", "10.1.0."), nat("b", "10.2.0."), SetFloating{"a", []string{"192.0.2.50"}},
		AddNetwork{cluster.Network{
			Name: "routed", Kind: cluster.NetworkRouted,
			Pools: []cluster.AddressPool{{Prefix: "203.0.113.0/28", First: "203.0.113.4", Last: "203.0.113.8"}},
		}})
}

func applyAll(t *testing.T, s *State, all ...Command) *State {
	t.Helper()
	for _, c := range all {
		var err error
		if s, _, err = s.ApplyAt(c, at(1)); err != nil {
			t.Fatalf("%+v: %v", c, err)
		}
	}
	return s
}

func claimOn(s *State, host, standby string) ClaimFloating {
	f := s.Floating("a")
	return ClaimFloating{Network: "a", Term: f.Term, Addresses: f.Addresses, Host: host, Standby: standby}
}

func TestFloatingRefusals(t *testing.T) {
	s := floatingState(t)
	s = applyAll(t, s, claimOn(s, "h1", "h2"), SetHostState{Name: "h3", State: cluster.HostCordoned})
	set := func(addresses ...string) Command { return SetFloating{"b", addresses} }
	old := claimOn(s, "h2", "")
	old.Term--
	for name, c := range map[string]struct {
		command Command
		want    error
	}{
		"no address":          {set("x"), cluster.ErrInvalid},
		"prefix":              {set("192.0.2.51/24"), cluster.ErrInvalid},
		"multicast":           {set("224.0.0.9"), cluster.ErrInvalid},
		"two of a family":     {set("192.0.2.51", "192.0.2.52"), cluster.ErrInvalid},
		"family without pool": {set("2001:db8::1"), cluster.ErrInvalid},
		"no NAT":              {SetFloating{"", []string{"192.0.2.51"}}, cluster.ErrInvalid},
		"no network":          {SetFloating{"c", nil}, cluster.ErrNotFound},
		"taken":               {set("::ffff:192.0.2.50"), cluster.ErrConflict},
		"agent":               {set("192.0.2.2"), cluster.ErrConflict},
		"host":                {set("198.51.100.2"), cluster.ErrConflict},
		"pool":                {set("192.0.2.150"), cluster.ErrConflict},
		"gateway":             {set("192.0.2.254"), cluster.ErrConflict},
		"broadcast":           {set("192.0.2.255"), cluster.ErrConflict},
		"overlay":             {set("10.1.0.200"), cluster.ErrConflict},
		"routed":              {set("203.0.113.1"), cluster.ErrConflict},
		"host moves to it":    {UpdateHost{Name: "h2", Address: "192.0.2.50:7443"}, cluster.ErrConflict},
		"old term":            {old, cluster.ErrStale},
		"third host":          {claimOn(s, "h3", ""), cluster.ErrConflict},
		"cordoned standby":    {claimOn(s, "h1", "h3"), cluster.ErrConflict},
	} {
		if _, _, err := s.Apply(c.command); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
	s = applyAll(t, s, set("198.51.100.50"))
	pool := AddPool{
		"routed", cluster.AddressPool{Prefix: "198.51.100.48/28", First: "198.51.100.52", Last: "198.51.100.53"},
	}
	if _, _, err := s.Apply(AddNetwork{
		cluster.Network{Name: "c", Kind: cluster.NetworkRouted, Pools: []cluster.AddressPool{pool.Pool}},
	}); !errors.Is(err, cluster.ErrConflict) {
		t.Errorf("a pool around a floating address: %v", err)
	}
}

func TestFloatingStaysReservedUntilItsHolderGivesItUp(t *testing.T) {
	s := floatingState(t)
	s = applyAll(t, s, claimOn(s, "h1", ""), DropNetwork{"a"})
	reuse, term := SetFloating{"b", []string{"192.0.2.50"}}, s.Floating("a").Term
	if _, _, err := s.Apply(reuse); !errors.Is(err, cluster.ErrConflict) {
		t.Fatalf("the address is free while h1 may use it: %v", err)
	}
	var snapshot bytes.Buffer
	if err := applyAll(t, s, claimOn(s, "h1", "")).Snapshot(&snapshot); err != nil {
		t.Fatal(err)
	}
	s, err := ReadState(&snapshot)
	if err != nil {
		t.Fatal(err)
	}
	if s = applyAll(t, s, reuse); s.Floating("a") != nil || s.Floating("b").Term <= term {
		t.Errorf("after term %d: %+v and %+v", term, s.Floating("a"), s.Floating("b"))
	}
}

func TestFloatingOfRemovedHosts(t *testing.T) {
	s := floatingState(t)
	if _, _, err := applyAll(t, s, claimOn(s, "h1", "")).Apply(RemoveHost{Name: "h1"}); !errors.Is(err,
		cluster.ErrConflict) {
		t.Errorf("a holder with an endless lease was removed without force: %v", err)
	}
	s = applyAll(t, s, claimOn(s, "h1", "h2"), RemoveHost{Name: "h1", Force: true})
	if f := s.Floating("a"); f.Holder != "h1" {
		t.Fatalf("the standby must wait for the lease of a removed holder: %+v", f)
	}
	s = applyAll(t, s, RemoveHost{Name: "h2", Force: true})
	if f := applyAll(t, s, claimOn(s, "h3", "")).Floating("a"); !slices.Equal(f.Held,
		[]netip.Addr{netip.MustParseAddr("192.0.2.50")}) {
		t.Errorf("got %+v", f)
	}
}
