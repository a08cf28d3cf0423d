package state

import (
	"fmt"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func allowSources(words ...string) SetContainer {
	return SetContainer{ID: 101, Values: cluster.Values{"allow_source": words}}
}

func turnFilterOff(nics ...string) SetContainer {
	return SetContainer{ID: 101, Values: cluster.Values{"filter_off": nics}}
}

// withRouter creates container 101 with eth0 on the LAN, and an interface in a network of each other kind.
func withRouter() []Command {
	router := create(101, "h1")
	var commands []Command
	for i, n := range []cluster.Network{
		{Name: "vlan", Kind: cluster.NetworkVLAN, VLAN: 7},
		{Name: "overlay", Kind: cluster.NetworkOverlay},
		{Name: "routed", Kind: cluster.NetworkRouted},
	} {
		subnet := fmt.Sprintf("10.%d.0.", i+1)
		n.Pools = []cluster.AddressPool{{Prefix: subnet + "0/24", First: subnet + "2", Last: subnet + "9"}}
		commands = append(commands, AddNetwork{n})
		router.Container.NICs = append(router.Container.NICs, cluster.NIC{Name: n.Name, Network: n.Name})
	}
	return append(commands, router)
}

func TestExceptionsAreRefused(t *testing.T) {
	inOverlay := create(102, "h1")
	inOverlay.Container.Network = "overlay"
	server := inOverlay.Container
	server.Features = cluster.Features{cluster.FeatureDHCPServer}
	var many []string
	for i := range cluster.MaxAllowedSources + 1 {
		many = append(many, fmt.Sprint("10.8.0.", i))
	}
	moved := turnFilterOff("vlan")
	moved.NICDel, moved.NICAdd = []string{"vlan"}, []cluster.NIC{{Name: "vlan"}}
	invalid, conflict, router := cluster.ErrInvalid, cluster.ErrConflict, withRouter()
	testRefusals(t, []refused{
		{"no address", router, allowSources("vpn"), invalid, "invalid source"},
		{"multicast", router, allowSources("224.0.0.18"), invalid, "invalid source"},
		{"an address with its prefix length", router, allowSources("10.77.0.99/24"), invalid, "ambiguous"},
		{"too many", router, allowSources(many...), invalid, "at most 64"},
		{"no interface", router, allowSources("eth9=10.8.0.1"), invalid, `no network interface "eth9"`},
		{"an address of the pool", router, allowSources("10.77.0.20"), conflict, "assigns 10.77.0.10 to"},
		{"a subnet around the pool", router, allowSources("10.77.0.0/25"), conflict, "assigns 10.77.0.10 to"},
		{"the address of a host", router, allowSources("10.77.0.3"), conflict, "a host has"},
		{"a virtual address in an overlay", router, allowSources("overlay=10.2.0.99"), invalid, "--ip-add"},
		{"a routed network", router, allowSources("routed=10.8.0.0/24"), invalid, "routed network"},
		{"no filter in an overlay", router, turnFilterOff("overlay"), invalid, "overlay network"},
		{"no filter in a routed network", router, turnFilterOff("routed"), invalid, "routed network"},
		{"no filter without an interface", router, turnFilterOff("eth9"), invalid, "no network interface"},
		{"another network", append(withRouter(), turnFilterOff("vlan")), moved, conflict, "another network"},
		{
			"a DHCP server in an overlay", append(withRouter(), inOverlay),
			SetContainer{ID: 102, Features: map[string]bool{cluster.FeatureDHCPServer: true}},
			invalid, "broadcasts",
		},
	})
	s := must(t, must(t, NewState(), threeHosts()...), router...)
	_, created := apply[[]Created](t, s,
		CreateContainers{Specs: []cluster.Container{server}, Items: []NewContainer{{Host: "h1"}}})
	if created[0].Err == nil {
		t.Error("a DHCP server was created in an overlay")
	}
}

func TestExceptionsEndWithTheirInterface(t *testing.T) {
	s := must(t, must(t, NewState(), append(threeHosts(), withRouter()...)...), turnFilterOff("vlan", "vlan"),
		allowSources("eth0=10.77.0.99/32", "10.77.0.99", "10.77.0.1", "vlan=10.77.0.0/24", "overlay=0.0.0.0/0"))
	const kept = "--allow-source 10.77.0.99 --allow-source 10.77.0.1 --allow-source "
	if got := s.Container(101).ExceptionFlags(); got != kept+
		"vlan=10.77.0.0/24 --allow-source overlay=0.0.0.0/0 --filter-off vlan" {
		t.Errorf("it has %s", got)
	}
	s = must(t, s, SetContainer{ID: 101, NICDel: []string{"vlan"}},
		SetContainer{ID: 101, NICAdd: []cluster.NIC{{Name: "vlan"}}})
	if got := s.Container(101).ExceptionFlags(); got != kept+"overlay=0.0.0.0/0" {
		t.Errorf("with a new interface it has %s", got)
	}
	for word, want := range map[string]bool{
		"10.77.0.128/25": true, "10.8.0.0/24": true, "10.77.0.0/24": false, "10.0.0.0/8": false, "::/0": false,
	} {
		if a, _ := cluster.ParseAllowedSource(word); a.Claimable(s.Network("")) != want {
			t.Errorf("%s can be claimed: %v", word, !want)
		}
	}
}

func TestRestoreGrantsNoExceptions(t *testing.T) {
	s, m := withWeb(t)
	s = must(t, s, SetQuota{
		Project: "acme", Change: cluster.QuotaChange{Containers: new(int64(0)), Addresses: new(int64(0))},
	}, AddNetwork{cluster.Network{Name: "vlan", Kind: cluster.NetworkVLAN, VLAN: 7}}, allowSources("10.77.0.99"),
		granting("vlan"))
	m.Container = new(*m.Container)
	m.Container.FilterOff = []string{"eth0"}
	renamed := must(t, s, SetContainer{ID: 101, Values: cluster.Values{"name": "old"}})
	for name, c := range map[string]struct {
		s       *State
		options cluster.RestoreOptions
		admin   bool
		want    string
	}{
		"in place":                {s, cluster.RestoreOptions{Replace: true}, false, "--allow-source 10.77.0.99"},
		"in another network":      {s, cluster.RestoreOptions{Replace: true, Network: "vlan"}, false, ""},
		"a copy":                  {s, cluster.RestoreOptions{Name: "copy"}, true, ""},
		"a user's import":         {renamed, cluster.RestoreOptions{}, false, ""},
		"an administrator's file": {renamed, cluster.RestoreOptions{}, true, "--filter-off eth0"},
	} {
		c.options.Host = "h2"
		begin := beginRestore("r", m, c.options)
		begin.Admin = c.admin
		s := must(t, c.s, begin, EndTask{Operation: "r"}, FinishRestore{Operation: "r", At: at(12)})
		if got := s.Container(s.Operation("r").Container).ExceptionFlags(); got != c.want {
			t.Errorf("%s: it has %q, want %q", name, got, c.want)
		}
		if old := s.Container(101); old.HasExceptions() == c.options.Replace {
			t.Errorf("%s: the original has %q", name, old.ExceptionFlags())
		}
	}
	s = must(t, s, beginRestore("r", m, cluster.RestoreOptions{Host: "h2", Replace: true}), allowSources("none"),
		EndTask{Operation: "r"}, FinishRestore{Operation: "r", At: at(12)})
	if c := s.Find("acme/web"); c.HasExceptions() {
		t.Errorf("a restore has undone a revocation: %s", c.ExceptionFlags())
	}
}
