package network

import (
	"fmt"
	"slices"
	"testing"
)

func TestOneWayLink(t *testing.T) {
	s := newSite(t)
	var probes []probe
	connections := func(why string, from, to testContainer, want bool, addresses ...string) {
		for _, a := range addresses {
			probes = append(probes,
				probe{why: why, from: from, to: to, network: "tcp", address: a, port: 9, want: want})
		}
	}
	for _, pair := range [][2]string{{"lan", "lan"}, {"nat", "nat"}, {"lan", "routed"}} {
		proxy, customer, other := s.add(pair[0], "proxy"), s.add(pair[1], "a"), s.add(pair[1], "b")
		why := fmt.Sprint(pair)
		connections(why+" along the link", proxy, customer, true, customer.both()...)
		connections(why+" against the link", customer, proxy, false, proxy.both()...)
		connections(why+" between customers", customer, other, false, other.both()...)
		probes = append(probes, datagrams(why+" against the link", customer, proxy, false, proxy.both()...)...)
		if pair[1] == "lan" {
			connections("link-local", customer, proxy, false, proxy.linkLocal())
			probes = append(probes, datagrams("broadcast", customer, proxy, false, "ff02::1%eth0", "10.77.255.255")...)
		}
	}
	s.isolation.Groups[0].Reaches = []string{"a", "b"}
	groups := s.isolation.Groups
	for remote := range 2 { // the ports of one end are on another host, so those of the other end must suffice
		s.isolation.Groups = slices.Clone(groups)
		s.isolation.Groups[remote].Members = slices.Clone(groups[remote].Members)
		for i := range groups[remote].Members {
			s.isolation.Groups[remote].Members[i].ID += 1000
		}
		s.apply()
		filteredThere := func(p probe) bool { return remote == 0 && p.why == "broadcast" } // by the receiver's host
		check(t, slices.DeleteFunc(slices.Clone(probes), filteredThere)...)
	}
}
