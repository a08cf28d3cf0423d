package desired

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/object"
)

func hostWith(stage Stage, s runtime.Segment, mtu int) *Inputs {
	nic := runtime.NIC{MAC: "02:00:00:00:00:01", Addresses: prefixes("203.0.113.5/32"), Segment: s}
	return &Inputs{
		Config:     Config{Bridge: "vzbr0", Uplink: "eth0"},
		Containers: map[int]*Container{101: {Stage: stage, NICs: []runtime.NIC{nic}, MTUs: [runtime.MaxNICs]int{mtu}}},
	}
}

func prefixes(texts ...string) (all []netip.Prefix) {
	for _, text := range texts {
		all = append(all, netip.MustParsePrefix(text))
	}
	return all
}

func TestOnlyAnOpenContainerIsConnected(t *testing.T) {
	var proxy object.Entry = object.Proxy{Link: "vzbr0", Address: netip.MustParseAddr("203.0.113.5")}
	for _, stage := range []Stage{Prepared, Held, Open} {
		for _, fenced := range []bool{false, true} {
			in := hostWith(stage, runtime.Segment{Routed: true}, 1500)
			in.Disconnected = map[int]bool{101: fenced}
			p := in.Part(ID{Kind: Ports, Container: 101})
			answered := stage == Open && !fenced
			if slices.Contains(p.Entries, proxy) != answered || slices.Contains(p.Unwanted, proxy) == answered {
				t.Errorf("%s, fenced %t: wanted %v, unwanted %v", stage, fenced, p.Entries, p.Unwanted)
			}
			if bridged := p.Links[0].Master != ""; bridged != (stage == Open) {
				t.Errorf("%s: %+v", stage, p.Links[0])
			}
		}
	}
}

func TestUnknownRoutesRemoveNothing(t *testing.T) {
	in := hostWith(Open, runtime.Segment{VNI: 7}, 1430)
	in.Overlays = []string{"vzo7", "vzo8"}
	in.Gates = []Gate{{"vzbr0", netip.MustParseAddr("192.0.2.9")}}
	for _, p := range Host(in) {
		if len(p.Owned)+len(p.Unwanted)+len(p.Drops) > 0 || p.Gates != nil || p.Tunnel != nil {
			t.Errorf("%+v", p)
		}
	}
}

func TestFaultsOfTheUplink(t *testing.T) {
	for _, c := range []struct {
		segment     runtime.Segment
		nic, uplink int
		carrier     bool
		want        string
	}{
		{runtime.Segment{}, 1500, 1500, true, ""},
		{runtime.Segment{}, 1500, 1500, false, "has no carrier"},
		{runtime.Segment{}, 1500, 1400, true, "has the MTU 1400"},
		{runtime.Segment{VLAN: 5}, 1500, 1400, true, "has the MTU 1400"},
		{runtime.Segment{VNI: 7}, 1430, 1480, true, ""},
		{runtime.Segment{VNI: 7}, 1430, 1479, true, "has the MTU 1479"},
		{runtime.Segment{VNI: 7}, 1330, 1400, true, ""},
		{runtime.Segment{Routed: true}, 1500, 1400, true, ""},
	} {
		in := hostWith(Open, c.segment, c.nic)
		in.MTUs = map[string]int{"eth0": c.uplink, "vzbr0": 1500}
		got := ""
		for _, p := range Host(in) {
			for _, need := range p.Needs {
				problem, _ := need.Check(&object.Link{MTU: in.MTUs[need.Link], Carrier: c.carrier})
				got += problem
			}
		}
		if got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestOwnedFollowsTheAdministrator(t *testing.T) {
	via := func(gateway string) []object.Route {
		return []object.Route{{To: netip.MustParsePrefix("0.0.0.0/0"), Via: netip.MustParseAddr(gateway)}}
	}
	moved := Owned{}.Take(prefixes("192.0.2.5/24", "fd00::5/64"), via("192.0.2.1"))
	for name, c := range map[string]struct{ have, want Owned }{
		"flushed":     {Owned{}, moved},
		"added to":    {Owned{Addresses: prefixes("192.0.2.5/24", "192.0.2.6/24")}, moved},
		"renumbered":  {Owned{Addresses: prefixes("198.51.100.5/24")}, Owned{Addresses: prefixes("fd00::5/64")}},
		"new gateway": {Owned{Routes: via("192.0.2.2")}, Owned{Addresses: moved.Addresses, Routes: via("192.0.2.2")}},
	} {
		got := moved.Follow(c.have.Addresses, c.have.Routes)
		if !slices.Equal(got.Addresses, c.want.Addresses) || !slices.Equal(got.Routes, c.want.Routes) {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}
