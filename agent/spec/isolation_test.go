package spec

import (
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

func commit(t *testing.T, s *state.State, commands ...state.Command) *state.State {
	t.Helper()
	for _, c := range commands {
		var err error
		if s, _, err = s.Apply(c); err != nil {
			t.Fatalf("%T: %v", c, err)
		}
	}
	return s
}

var (
	digest = "sha256:" + strings.Repeat("a", 64)
	h1     = config.Config{Name: "h1", Listen: ":7443", Gossip: config.Gossip{Bind: ":7946"}}
)

func overlay(name string, n int, nat bool) state.Command {
	pool := cluster.AddressPool{
		Prefix: fmt.Sprintf("10.%d.0.0/24", n), First: fmt.Sprintf("10.%d.0.2", n), Last: fmt.Sprintf("10.%d.0.99", n),
	}
	if nat {
		pool.Gateway = fmt.Sprintf("10.%d.0.1", n)
	}
	return state.AddNetwork{Network: cluster.Network{
		Name: name, Kind: cluster.NetworkOverlay, NAT: nat, Pools: []cluster.AddressPool{pool},
	}}
}

func project(name string) state.Command {
	return state.AddProject{Project: cluster.Project{Name: name, ProjectRules: cluster.ProjectRules{
		Networks: map[string]int64{"default": 0, "nat": 0, "closed": 0},
	}}}
}

func container(project, name, network string) state.Command {
	return state.CreateContainer{Container: cluster.Container{
		Project: project, Spec: cluster.Spec{
			Name: name, Network: network, Template: "t",
			Limits: cluster.Limits{RAM: 1 << 28, MilliCPU: 100, Disk: 1 << 30},
		}, Status: cluster.Status{Host: "h1", Digest: digest},
	}}
}

// oneHost returns a cluster with the containers web (10.77.1.1), inner (10.10.0.2, NAT) and closed (10.12.0.2).
func oneHost(t *testing.T) *state.State {
	return commit(t, state.NewState(),
		state.InitCluster{
			Settings: cluster.Settings{
				ID: "c", Pool: "10.77.0.0/16", PoolFirst: "10.77.1.1", PoolLast: "10.77.1.99", Gateway: "10.77.0.1",
			},
			Host: cluster.Host{
				Name: "h1", Address: "10.77.0.11:7443", Gossip: "10.77.0.11:7946",
				Capacity: cluster.Resources{MilliCPU: 8000, RAM: 1 << 34, Disk: 1 << 40},
			},
		},
		state.PutTemplate{Template: cluster.Template{Name: "t", Digest: digest, Hosts: []string{"h1"}}},
		overlay("nat", 10, true), overlay("closed", 12, false),
		container("", "web", ""), container("", "inner", "nat"), container("", "closed", "closed"))
}

// withProjects adds web (10.77.1.2) and cart (10.77.1.3) in the project shop, and sql (10.77.1.4) in db.
func withProjects(t *testing.T) *state.State {
	return commit(t, oneHost(t), project("shop"), project("db"), container("shop", "web", ""),
		container("shop", "cart", ""), container("db", "sql", ""))
}

func TestProjectLinks(t *testing.T) {
	if i := Isolation(oneHost(t), h1); len(i.Groups)+len(i.Pools) > 0 {
		t.Errorf("a cluster with one project has %+v", i)
	}
	s := withProjects(t)
	for links, want := range map[cluster.ProjectLinks]string{
		"":                "db 1 [] default 3 [] shop 2 [] ",
		"shop:db,gone:db": "db 1 [shop] default 3 [] shop 2 [db] ",
		"default:*":       "db 1 [default] default 3 [db shop] shop 2 [default] ",
		"*:*":             "",
	} {
		got := ""
		for _, g := range Isolation(commit(t, s, state.SetPolicy{Policy: cluster.Policy{ProjectLinks: links}}),
			h1).Groups {
			got += fmt.Sprintf("%s %d %v ", g.Name, len(g.Members), g.Peers)
		}
		if got != want {
			t.Errorf("with %q the groups are %q, want %q", links, got, want)
		}
	}
	for _, links := range []cluster.ProjectLinks{"shop", "shop:", "a:b:c", "a:b,", "a: b"} {
		if _, _, err := s.Apply(state.SetPolicy{Policy: cluster.Policy{ProjectLinks: links}}); !errors.Is(err,
			cluster.ErrInvalid) {
			t.Errorf("%q: %v", links, err)
		}
	}
}

func TestClusterPorts(t *testing.T) {
	publish := func(port uint16, proto string) state.Command {
		return state.SetContainer{ID: 101, Publish: []cluster.PublishedPort{{Host: port, Container: 80, Proto: proto}}}
	}
	s := commit(t, oneHost(t), state.UpdateHost{Name: "h1", Addresses: []string{"192.0.2.1", "fd77::11", "10.77.1.1"}},
		publish(8443, "tcp"))
	i := Isolation(s, h1)
	if got := fmt.Sprint(i.ClusterPorts,
		i.Hosts); got != "[{17 4789} {6 7946} {17 7946} {6 7443}] [10.10.0.1 10.77.0.11 192.0.2.1 fd77::11]" {
		t.Errorf("closed are %s", got)
	}
	open := commit(t, s, state.SetPolicy{Policy: cluster.Policy{ContainerAPIAccess: true}})
	if got := fmt.Sprint(Isolation(open, h1).ClusterPorts); got != "[{17 4789} {6 7946} {17 7946}]" {
		t.Errorf("with access to the API, closed are %s", got)
	}
	for _, c := range []state.Command{
		publish(7443, "tcp"), publish(7946, "tcp"), publish(7946, "udp"), publish(4789, "udp"),
	} {
		if _, _, err := open.Apply(c); !errors.Is(err, cluster.ErrConflict) {
			t.Errorf("%+v: %v", c, err)
		}
	}
	moved := commit(t, open, state.UpdateHost{Name: "h1", Address: "10.77.0.11:8443"})
	if before, after := Routes(open, h1).Forwards, Routes(moved, h1).Forwards; len(before) != 1 || len(after) != 0 {
		t.Errorf("the forwards are %v, and %v once the agent uses their port", before, after)
	}
}

func TestPublishedPortClients(t *testing.T) {
	ports := []cluster.PublishedPort{
		{Host: 8080, Container: 80, Proto: "tcp"}, {Host: 8443, Container: 443, Proto: "tcp"},
	}
	s := commit(t, oneHost(t),
		state.SetContainer{
			ID: 101, Publish: ports,
			Values: cluster.Values{"firewall": &cluster.Firewall{In: cluster.Deny, Rules: []cluster.FirewallRule{
				{Action: cluster.Allow, Proto: "tcp", First: 443, Last: 443},
				{Action: cluster.Allow, Proto: "udp", Peer: "192.0.2.0/24"},
				{Action: cluster.Deny, Out: true},
				{Action: cluster.Deny, Peer: "203.0.113.9/32"},
				{Action: cluster.Allow, Proto: "tcp", First: 1, Last: 1000, Peer: "203.0.113.0/24"},
			}}},
		}, state.SetContainer{
			ID: 102, Publish: []cluster.PublishedPort{{Host: 81, Container: 80, Proto: "tcp"}},
		})
	want := []runtime.FirewallRule{
		{Deny: true, Peer: netip.MustParsePrefix("203.0.113.9/32")},
		{Peer: netip.MustParsePrefix("203.0.113.0/24")},
		{Deny: true},
	}
	if f := Isolation(s, h1).Filters; len(f) != 1 || f[0].Number != 8080 || fmt.Sprint(f[0].To) != "[10.77.1.1:80]" ||
		!slices.Equal(f[0].Clients, want) {
		t.Errorf("the filters are %+v", f)
	}
	nics, err := NICs(s, s.Container(101))
	if err != nil {
		t.Fatal(err)
	}
	if rules := nics[0].Firewall.Rules; len(rules) != 6 ||
		rules[0] != (runtime.FirewallRule{Hosts: true, Proto: unix.IPPROTO_TCP, First: 80, Last: 80}) {
		t.Errorf("the container's rules are %+v", rules)
	}
	if f := Routes(s, h1).Forwards; f[0].Link.IsValid() {
		t.Errorf("a host that is not the gateway of the LAN should replace the client's address: %+v", f)
	}
	if f := Routes(commit(t, s, state.UpdateHost{Name: "h1", Addresses: []string{"10.77.0.1"}}),
		h1).Forwards; !f[0].Link.IsValid() {
		t.Errorf("the gateway of the LAN should keep the client's address: %+v", f)
	}
}

func TestZone(t *testing.T) {
	s, ip := withProjects(t), netip.MustParseAddr
	for _, c := range []struct{ client, name, want string }{
		{"10.77.1.1", "web", "[10.77.1.1]"},
		{"10.77.1.3", "web", "[10.77.1.2]"},
		{"10.77.1.4", "web", "[]"},
		{"10.77.1.1", "cart", "[]"},
		{"10.77.1.3", "101", "[]"},
		{"10.77.1.1", "h1", "[10.77.0.11]"},
		{"10.77.1.3", "h1", "[]"},
		{"10.12.0.2", "inner", "[10.10.0.2]"},
	} {
		if got := fmt.Sprint(Zone(s, ip(c.client)).Lookup(c.name)); got != c.want {
			t.Errorf("%s resolves %s to %s, want %s", c.client, c.name, got, c.want)
		}
	}
	if z := Zone(s, ip("10.77.1.3")); z.Reverse(ip("10.77.1.2")) != "web" || z.Reverse(ip("10.77.1.4")) != "" ||
		!z.Forward {
		t.Error("a container does not see exactly the reverse records of its project")
	}
	for a, want := range map[string]bool{
		"10.77.1.4": true, "10.77.1.50": true, "10.77.0.5": false, "10.12.0.2": false, "192.0.2.1": false,
	} {
		if got := Zone(s, ip("10.77.1.3")).Private(ip(a)); got != want {
			t.Errorf("the name of %s is private: %v, want %v", a, got, want)
		}
	}
	if Zone(s, ip("10.77.0.11")) != nil || Zone(s, ip("10.77.1.50")) != nil || Zone(s, ip("10.12.0.2")).Forward {
		t.Error("a machine gets answers, or queries leave an overlay without NAT")
	}
	for id, want := range map[int]string{101: "[10.77.0.11]", 102: "[169.254.1.53]", 103: "[169.254.1.53]"} {
		if got, err := (Builder{Resolver: true}).Build(s, s.Container(id)); err != nil || fmt.Sprint(got.DNS) != want {
			t.Errorf("container %d has the name servers %v, want %s: %v", id, got.DNS, want, err)
		}
	}
}

func TestProjectFirewall(t *testing.T) {
	rules := state.SetQuota{Project: "shop", Rules: &cluster.ProjectRules{Firewall: &cluster.Firewall{
		Rules: []cluster.FirewallRule{
			{Action: cluster.Deny, Out: true, Proto: "tcp", First: 25, Last: 25},
			{Action: cluster.Deny, Peer: "192.0.2.0/24"},
		},
	}}}
	before := commit(t, oneHost(t), project("shop"), container("shop", "web", ""), state.SetContainer{
		ID: 104, NICAdd: []cluster.NIC{{Name: "eth1", Network: "nat"}},
		Publish: []cluster.PublishedPort{{Host: 8080, Container: 80, Proto: "tcp"}},
		Values: cluster.Values{
			"firewall": &cluster.Firewall{Rules: []cluster.FirewallRule{{Action: cluster.Allow, Out: true}}},
		},
	})
	s := commit(t, before, rules)
	if ids, _ := s.ChangedSince(before); len(ids) != 1 || ids[0] != 104 {
		t.Errorf("the hosts look at the containers %v, want 104", ids)
	}
	nics, err := NICs(s, s.Container(104))
	if err != nil || len(nics) != 2 {
		t.Fatal(nics, err)
	}
	for _, nic := range nics {
		if r := nic.Firewall.Rules; len(r) != 4 || !r[0].Hosts || !r[1].Deny || r[1].First != 25 {
			t.Errorf("%s has the rules %+v", nic.Name, r)
		}
	}
	if f := Isolation(s, h1).Filters; len(f) != 1 || !f[0].Clients[0].Deny {
		t.Errorf("the published port has the filters %+v", f)
	}
	if other, _ := NICs(s, s.Container(101)); other[0].Firewall != nil {
		t.Errorf("a container of another project has %+v", other[0].Firewall)
	}
}

func TestSameNetwork(t *testing.T) {
	s := commit(t, withProjects(t),
		state.AddToken{Token: cluster.Token{ID: "t", Hash: "h", Expires: time.Unix(9, 0)}},
		state.AddHost{TokenID: "t", Host: cluster.Host{
			Name: "h2", Address: "10.77.0.12:7443",
			Capacity: cluster.Resources{MilliCPU: 8000, RAM: 1 << 34, Disk: 1 << 40},
		}})
	begin := func(id int) state.Command {
		return state.BeginMigration{Operation: cluster.Operation{
			ID: "m", Container: id, From: "h1", Generation: 1, Migration: cluster.Migration{To: "h2"},
		}}
	}
	for name, c := range map[string]struct {
		commands []state.Command
		same     bool
	}{
		"start":      {[]state.Command{state.SetDesired{ID: 101, Desired: cluster.WantRunning}}, true},
		"usage":      {[]state.Command{state.ReportUsage{Host: "h1", Number: 1}}, true},
		"in the LAN": {[]state.Command{begin(101), state.CommitMigration{Operation: "m"}}, true},
		"in overlay": {[]state.Command{begin(102), state.CommitMigration{Operation: "m"}}, false},
		"creation":   {[]state.Command{container("shop", "new", "")}, false},
		"address":    {[]state.Command{state.SetContainer{ID: 104, IP: new("10.77.1.50")}}, false},
		"port": {[]state.Command{state.SetContainer{
			ID: 101, Publish: []cluster.PublishedPort{{Host: 8080, Container: 80, Proto: "tcp"}},
		}}, false},
		"host":    {[]state.Command{state.UpdateHost{Name: "h2", Address: "10.77.0.13:7443"}}, false},
		"policy":  {[]state.Command{state.SetPolicy{Policy: cluster.Policy{ProjectLinks: "shop:db"}}}, false},
		"network": {[]state.Command{overlay("other", 14, true)}, false},
	} {
		now := commit(t, s, c.commands...)
		equal := reflect.DeepEqual(Isolation(s, h1), Isolation(now, h1)) &&
			reflect.DeepEqual(Routes(s, h1), Routes(now, h1))
		if got := SameNetwork(s, now, h1); got != c.same || equal != c.same {
			t.Errorf("%s: SameNetwork is %v, and the results are equal: %v; want %v", name, got, equal, c.same)
		}
	}
}
