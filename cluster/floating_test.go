package cluster

import (
	"bytes"
	"errors"
	"net/netip"
	"slices"
	"testing"
)

func floatingState(t *testing.T) *State {
	t.Helper()
	nat := func(name, net string) Command {
		return AddNetwork{Network{Name: name, Kind: NetworkOverlay, NAT: true, Pools: []AddressPool{{net + "0/24", net + "2", net + "9", net + "1"}}}}
	}
	s := NewState()
	for _, name := range []string{"h1", "h2", "h3"} {
		s.putHost(&Host{Name: name, State: HostActive, Address: "192.0.2." + name[1:] + ":7443", Addresses: []string{"198.51.100." + name[1:]}})
	}
	s.settings = &Settings{ID: "c", Pool: "192.0.2.0/24", PoolFirst: "192.0.2.100", PoolLast: "192.0.2.199", Gateway: "192.0.2.254"}
	return applyAll(t, s, nat("a", "10.1.0."), nat("b", "10.2.0."), SetFloating{"a", []string{"192.0.2.50"}},
		AddNetwork{Network{Name: "routed", Kind: NetworkRouted, Pools: []AddressPool{{Prefix: "203.0.113.0/28", First: "203.0.113.4", Last: "203.0.113.8"}}}})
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
	s = applyAll(t, s, claimOn(s, "h1", "h2"), SetHostState{Name: "h3", State: HostCordoned})
	set := func(addresses ...string) Command { return SetFloating{"b", addresses} }
	old := claimOn(s, "h2", "")
	old.Term--
	for name, c := range map[string]struct {
		command Command
		want    error
	}{
		"no address":          {set("x"), ErrInvalid},
		"prefix":              {set("192.0.2.51/24"), ErrInvalid},
		"multicast":           {set("224.0.0.9"), ErrInvalid},
		"two of a family":     {set("192.0.2.51", "192.0.2.52"), ErrInvalid},
		"family without pool": {set("2001:db8::1"), ErrInvalid},
		"no NAT":              {SetFloating{"", []string{"192.0.2.51"}}, ErrInvalid},
		"no network":          {SetFloating{"c", nil}, ErrNotFound},
		"taken":               {set("::ffff:192.0.2.50"), ErrConflict},
		"agent":               {set("192.0.2.2"), ErrConflict},
		"host":                {set("198.51.100.2"), ErrConflict},
		"pool":                {set("192.0.2.150"), ErrConflict},
		"gateway":             {set("192.0.2.254"), ErrConflict},
		"broadcast":           {set("192.0.2.255"), ErrConflict},
		"overlay":             {set("10.1.0.200"), ErrConflict},
		"routed":              {set("203.0.113.1"), ErrConflict},
		"host moves to it":    {UpdateHost{Name: "h2", Address: "192.0.2.50:7443"}, ErrConflict},
		"old term":            {old, ErrStale},
		"third host":          {claimOn(s, "h3", ""), ErrConflict},
		"cordoned standby":    {claimOn(s, "h1", "h3"), ErrConflict},
	} {
		if _, _, err := s.Apply(c.command); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
	s = applyAll(t, s, set("198.51.100.50"))
	pool := AddPool{"routed", AddressPool{Prefix: "198.51.100.48/28", First: "198.51.100.52", Last: "198.51.100.53"}}
	if _, _, err := s.Apply(AddNetwork{Network{Name: "c", Kind: NetworkRouted, Pools: []AddressPool{pool.Pool}}}); !errors.Is(err, ErrConflict) {
		t.Errorf("a pool around a floating address: %v", err)
	}
}

func TestFloatingStaysReservedUntilItsHolderGivesItUp(t *testing.T) {
	s := floatingState(t)
	s = applyAll(t, s, claimOn(s, "h1", ""), DropNetwork{"a"})
	reuse, term := SetFloating{"b", []string{"192.0.2.50"}}, s.Floating("a").Term
	if _, _, err := s.Apply(reuse); !errors.Is(err, ErrConflict) {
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
	if _, _, err := applyAll(t, s, claimOn(s, "h1", "")).Apply(RemoveHost{Name: "h1"}); !errors.Is(err, ErrConflict) {
		t.Errorf("a holder with an endless lease was removed without force: %v", err)
	}
	s = applyAll(t, s, claimOn(s, "h1", "h2"), RemoveHost{Name: "h1", Force: true})
	if f := s.Floating("a"); f.Holder != "h1" {
		t.Fatalf("the standby must wait for the lease of a removed holder: %+v", f)
	}
	s = applyAll(t, s, RemoveHost{Name: "h2", Force: true})
	if f := applyAll(t, s, claimOn(s, "h3", "")).Floating("a"); !slices.Equal(f.Held, []netip.Addr{netip.MustParseAddr("192.0.2.50")}) {
		t.Errorf("got %+v", f)
	}
}
