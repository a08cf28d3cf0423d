package spec

import (
	"fmt"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

func TestOneWayLinks(t *testing.T) {
	link := func(s *state.State, links cluster.ProjectLinks) *state.State {
		return commit(t, s, state.SetPolicy{Policy: cluster.Policy{ProjectLinks: links}})
	}
	s := withProjects(t)
	for links, want := range map[cluster.ProjectLinks]string{
		"db>*":            "db [] [default shop] default [] [] shop [] [] ",
		"db>shop,shop>db": "db [shop] [] default [] [] shop [db] [] ",
		"db>*,shop:db":    "db [shop] [default] default [] [] shop [db] [] ",
	} {
		got := ""
		for _, g := range Isolation(link(s, links), h1).Groups {
			got += fmt.Sprintf("%s %v %v ", g.Name, g.Peers, g.Reaches)
		}
		if got != want {
			t.Errorf("with %q the groups are %q, want %q", links, got, want)
		}
	}

	const db, shop, usual = "10.77.1.4", "10.77.1.3", "10.77.1.1"
	s = commit(t, link(s, "db>*,default:shop"), container("shop", "web.eu", ""))
	for _, c := range []struct{ client, name, want string }{
		{db, "web.shop", "[10.77.1.2]"},
		{db, "web.default", "[10.77.1.1]"},
		{db, "web", "[]"},
		{db, "web.eu.shop", "[10.77.1.5]"},
		{shop, "web.shop", "[10.77.1.2]"},
		{shop, "sql.db", "[]"},
		{usual, "web.shop", "[]"},
	} {
		if got := fmt.Sprint(Zone(s, netip.MustParseAddr(c.client)).Lookup(c.name)); got != c.want {
			t.Errorf("%s resolves %s to %s, want %s", c.client, c.name, got, c.want)
		}
	}
	if got := Zone(s, netip.MustParseAddr(db)).Reverse(netip.MustParseAddr(shop)); got != "cart.shop" {
		t.Errorf("the reverse name is %q", got)
	}
}

func TestRangesOfPorts(t *testing.T) {
	s := commit(t, oneHost(t), state.SetContainer{
		ID: 102, Publish: []cluster.PublishedPort{{Host: 7000, Container: 6000, Count: 4, Proto: "udp"}},
		Values: cluster.Values{"firewall": &cluster.Firewall{In: cluster.Deny, Rules: []cluster.FirewallRule{
			{Action: cluster.Allow, Proto: "udp", First: 6001, Last: 6002, Peer: "192.0.2.0/24"},
		}}},
	})
	if all := Routes(s, h1).Forwards; len(all) != 4 || all[3].Port != 7003 || all[3].To.String() != "10.10.0.2:6003" {
		t.Errorf("the forwards are %v", all)
	}
	if all := forwardsInto(s, netip.MustParsePrefix("10.10.0.0/24")); len(all) != 4 {
		t.Errorf("a floating address would forward %v", all)
	}
	if all := Isolation(s, h1).Filters; len(all) != 2 || all[0].Number != 7001 {
		t.Errorf("the filters are %v", all)
	} else if &all[0].Clients[0] != &all[1].Clients[0] {
		t.Error("each port of the range has its own copy of the rules")
	}
	nics, err := NICs(s, s.Container(102))
	if err != nil {
		t.Fatal(err)
	}
	want := runtime.FirewallRule{Hosts: true, Proto: unix.IPPROTO_UDP, First: 6001, Last: 6002}
	if rules := nics[0].Firewall.Rules; len(rules) != 2 || rules[0] != want {
		t.Errorf("the container's rules are %+v", rules)
	}
	if got := PublishedAt(s, s.Container(102)); got != "10.77.0.11" {
		t.Errorf("it is published at %q", got)
	}
}
