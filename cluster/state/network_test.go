package state

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// dual is a state with both pools and a container that has one address of each.
func dual(t *testing.T) (*State, *cluster.Container) {
	t.Helper()
	s := must(t, NewState(), threeHosts()...)
	s = must(t, s, AddPool{"", cluster.AddressPool{Prefix: "fd00::/64", First: "fd00::10", Last: "fd00::12"}})
	s = must(t, s, create(0, "h1"))
	return s, s.Containers()[0]
}

func TestDualStackAddresses(t *testing.T) {
	s, c := dual(t)
	if want := []string{"10.77.0.10/24", "fd00::10/64"}; !slices.Equal(c.Addresses, want) {
		t.Fatalf("the container has %v, want one of each pool: %v", c.Addresses, want)
	}
	ip := func(v string) *string { return &v }
	for _, step := range []struct {
		set  SetContainer
		want []string
	}{
		{SetContainer{IP: ip("auto")}, []string{"10.77.0.10/24", "fd00::10/64"}}, // keeps what it has
		{SetContainer{IPAdd: []string{"auto6"}}, []string{"10.77.0.10/24", "fd00::10/64", "fd00::11/64"}},
		{SetContainer{IPDel: []string{"fd00::10", "10.77.0.10/24"}}, []string{"fd00::11/64"}},
		{
			SetContainer{IPAdd: []string{"10.77.0.11", "auto4"}},
			[]string{"fd00::11/64", "10.77.0.11/24", "10.77.0.10/24"},
		},
		{SetContainer{IP: ip("10.77.0.12,fd00::12")}, []string{"10.77.0.12/24", "fd00::12/64"}},
		{SetContainer{IP: ip("none")}, []string{}},
		// what was taken away is free again
		{SetContainer{IPAdd: []string{"auto"}}, []string{"10.77.0.10/24", "fd00::10/64"}},
	} {
		step.set.ID = c.ID
		s = must(t, s, step.set)
		if got := s.Container(c.ID).Addresses; !slices.Equal(got, step.want) {
			t.Fatalf("after %+v it has %v, want %v", step.set, got, step.want)
		}
	}
}

func TestAddressesThatAreRefused(t *testing.T) {
	s, c := dual(t)
	s = must(t, s, create(0, "h1"))
	ip := func(v string) *string { return &v }
	for _, r := range []struct {
		set  SetContainer
		want error
	}{
		{SetContainer{IPAdd: []string{"fd00::11"}}, cluster.ErrConflict}, // the other container's
		{SetContainer{IP: ip("10.77.0.11")}, cluster.ErrConflict},
		{SetContainer{IPAdd: []string{"fd00::10"}}, cluster.ErrConflict}, // it has that already
		{SetContainer{IPAdd: []string{"none"}}, cluster.ErrInvalid},
		{SetContainer{IP: ip("auto,none")}, cluster.ErrInvalid},
		{SetContainer{IPDel: []string{"10.77.0.99"}}, cluster.ErrInvalid},
		{SetContainer{IPAdd: []string{"fd01::1"}}, cluster.ErrInvalid}, // of no pool
		{SetContainer{IPAdd: []string{"fd00::12/48"}}, cluster.ErrInvalid},
		{SetContainer{IPAdd: []string{"auto6", "auto6"}}, cluster.ErrConflict}, // only one is left
		{SetContainer{IPDel: []string{"10.77.0.10"}, IPAdd: []string{"bad"}}, cluster.ErrInvalid},
	} {
		r.set.ID = c.ID
		next, _, err := s.Apply(r.set)
		if !errors.Is(err, r.want) || next != s {
			t.Errorf("%+v: %v, want %v and nothing changed", r.set, err, r.want)
		}
	}
}

func TestPools(t *testing.T) {
	s, _ := dual(t)
	overlay := cluster.Network{
		Name: "inner", Kind: cluster.NetworkOverlay,
		Pools: []cluster.AddressPool{{Prefix: "10.9.0.0/24", First: "10.9.0.2", Last: "10.9.0.9"}},
	}
	s = must(t, s, AddNetwork{overlay})
	if n := s.Network("inner"); n == nil || n.VNI == 0 {
		t.Fatalf("the network is %+v, want one with a number", n)
	}
	s = must(t, s, AddNetwork{overlay}) // again
	for _, r := range []struct {
		c    Command
		want error
	}{
		// A second one of IPv6.
		{AddPool{"", cluster.AddressPool{Prefix: "fd01::/64", First: "fd01::1", Last: "fd01::2"}}, cluster.ErrConflict},
		{
			AddPool{"inner", cluster.AddressPool{Prefix: "fd00::/48", First: "fd00::1", Last: "fd00::2"}},
			cluster.ErrConflict,
		},
		{
			AddPool{"nosuch", cluster.AddressPool{Prefix: "fd01::/64", First: "fd01::1", Last: "fd01::2"}},
			cluster.ErrNotFound,
		},
		{
			AddPool{"inner", cluster.AddressPool{Prefix: "fd01::/64", First: "fd02::1", Last: "fd01::2"}},
			cluster.ErrInvalid,
		},
		{AddNetwork{cluster.Network{Name: "other", Kind: cluster.NetworkVLAN, VLAN: 4095}}, cluster.ErrInvalid},
		{AddNetwork{cluster.Network{Name: "other", Kind: cluster.NetworkVLAN, VLAN: 5, VNI: 5}}, cluster.ErrInvalid},
		{
			AddNetwork{cluster.Network{Name: "other", Kind: cluster.NetworkBridge, Bridge: "a name that is long"}},
			cluster.ErrInvalid,
		},
		{AddNetwork{cluster.Network{Name: "other", Kind: cluster.NetworkOverlay, VNI: 1000}}, cluster.ErrConflict},
		{AddNetwork{cluster.Network{Name: "other", Kind: "mesh"}}, cluster.ErrInvalid},
		{AddNetwork{cluster.Network{Name: "other", Kind: cluster.NetworkVLAN, VLAN: 5, NAT: true}}, cluster.ErrInvalid},
		// No gateway.
		{
			AddNetwork{cluster.Network{
				Name: "other", Kind: cluster.NetworkOverlay, NAT: true,
				Pools: []cluster.AddressPool{{Prefix: "10.8.0.0/24", First: "10.8.0.2", Last: "10.8.0.9"}},
			}}, cluster.ErrInvalid,
		},
		{
			AddNetwork{cluster.Network{Name: cluster.DefaultNetwork, Kind: cluster.NetworkVLAN, VLAN: 5}},
			cluster.ErrConflict,
		},
		{AddNetwork{cluster.Network{Name: "inner", Kind: cluster.NetworkVLAN, VLAN: 5}}, cluster.ErrConflict},
		{DropNetwork{cluster.DefaultNetwork}, cluster.ErrConflict},
		{DropNetwork{"nosuch"}, cluster.ErrNotFound},
	} {
		if next, _, err := s.Apply(r.c); !errors.Is(err, r.want) || next != s {
			t.Errorf("%+v: %v, want %v and nothing changed", r.c, err, r.want)
		}
	}
	s = must(t, s, DropNetwork{"inner"})
	if s.Network("inner") != nil {
		t.Error("a network that was dropped is still there")
	}
}

// In a routed network every address of the pool can be assigned, each to one container only.
func TestRoutedAddresses(t *testing.T) {
	s, c := dual(t)
	pool := cluster.AddressPool{Prefix: "203.0.113.0/31", First: "203.0.113.0", Last: "203.0.113.1"}
	s = must(t, s, AddNetwork{
		cluster.Network{Name: "public", Kind: cluster.NetworkRouted, Pools: []cluster.AddressPool{pool}},
	})
	s = must(t, s, AddNetwork{cluster.Network{Name: "second", Kind: cluster.NetworkRouted}}) // they are not the same
	s = must(t, s, SetContainer{ID: c.ID, NICAdd: []cluster.NIC{{Name: "eth1", Network: "public"}}})
	other := create(0, "h1")
	other.Container.Network = "public"
	s = must(t, s, other)
	all := s.Containers()
	if got := []string{all[0].NICs[0].Addresses[0], all[1].Addresses[0]}; !slices.Equal(got,
		[]string{"203.0.113.0/32", "203.0.113.1/32"}) {
		t.Errorf("the containers have %v", got)
	}
	for _, r := range []struct {
		c    Command
		want error
	}{
		{other, cluster.ErrConflict}, // no address is left
		{
			AddPool{
				"second", cluster.AddressPool{
					Prefix: "198.51.100.0/24", First: "198.51.100.0", Last: "198.51.100.9", Gateway: "198.51.100.1",
				},
			}, cluster.ErrInvalid,
		},
		{AddPool{"second", pool}, cluster.ErrConflict},
	} {
		if next, _, err := s.Apply(r.c); !errors.Is(err, r.want) || next != s {
			t.Errorf("%+v: %v, want %v and nothing changed", r.c, err, r.want)
		}
	}
}

// A pool whose gateway is the hosts must not be the network in which they reach each other.
func TestNoGatewayInTheHostsNetwork(t *testing.T) {
	away := testHost(4)
	away.Address, away.Gossip = "192.168.5.2:7443", "192.168.5.2:7946"
	s := must(t, must(t, NewState(), threeHosts()...), AddToken{token("t4")},
		AddHost{Host: away, TokenID: "t4", At: at(3)})
	pool := cluster.AddressPool{
		Prefix: "192.168.5.0/24", First: "192.168.5.100", Last: "192.168.5.200", Gateway: "192.168.5.1",
	}
	add := AddNetwork{
		cluster.Network{Name: "inner", Kind: cluster.NetworkOverlay, NAT: true, Pools: []cluster.AddressPool{pool}},
	}
	if _, _, err := s.Apply(add); !errors.Is(err, cluster.ErrConflict) {
		t.Errorf("the pool is taken: %v", err)
	}
	add.Network.NAT = false
	must(t, s, add)
}

// The ports of a trashed container are free for others. A restored container keeps those that are still free.
func TestPortsOfTrashedContainers(t *testing.T) {
	port := func(n uint16) cluster.PublishedPort {
		return cluster.PublishedPort{Host: n, Container: 80, Proto: "tcp"}
	}
	with := func(id int, ports ...cluster.PublishedPort) CreateContainer {
		c := create(id, "h1")
		c.Container.Ports = ports
		return c
	}
	s := must(t, NewState(), threeHosts()...)
	s = must(t, s, with(101, port(8080), port(8081)), TrashContainer{ID: 101, At: at(4)}, with(102, port(8080)),
		RestoreContainer{ID: 101})
	if got := s.Container(101).Ports; !slices.Equal(got, []cluster.PublishedPort{port(8081)}) {
		t.Errorf("back from the trash it has %v", got)
	}
	if _, _, err := s.Apply(with(103, port(8081))); !errors.Is(err, cluster.ErrConflict) {
		t.Errorf("a port leads to two: %v", err)
	}
	s = must(t, s, TrashContainer{ID: 101, At: at(5)})
	for _, c := range []CreateContainer{
		with(101), {Container: with(104).Container, IP: s.Container(101).Addresses[0]},
	} {
		if _, _, err := s.Apply(c); !errors.Is(err, cluster.ErrConflict) ||
			!strings.Contains(err.Error(), "trash empty 101") {
			t.Errorf("its CTID and address are taken: %v", err)
		}
	}
}

// Ports forward to an overlay only if the hosts are its gateway.
func TestPublishPortsInOverlays(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	for i, nat := range []bool{false, true} {
		pool := cluster.AddressPool{
			Prefix: fmt.Sprintf("10.%d.0.0/24", i), First: fmt.Sprintf("10.%d.0.2", i),
			Last: fmt.Sprintf("10.%d.0.9", i), Gateway: fmt.Sprintf("10.%d.0.1", i),
		}
		s = must(t, s, AddNetwork{cluster.Network{
			Name: fmt.Sprint("net", i), Kind: cluster.NetworkOverlay, NAT: nat, Pools: []cluster.AddressPool{pool},
		}})
		c := create(0, "h1")
		c.Container.Network, c.Container.Ports =
			fmt.Sprint("net", i), []cluster.PublishedPort{{Host: 8080, Container: 80, Proto: "tcp"}}
		if _, _, err := s.Apply(c); nat != (err == nil) ||
			err != nil && !strings.Contains(err.Error(), "an overlay with NAT") {
			t.Errorf("published into an overlay, nat %t: %v", nat, err)
		}
	}
}
