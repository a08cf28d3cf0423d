package state

import (
	"fmt"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// leased returns the report of a lease for eth0 of a container.
func leased(c *cluster.Container, address string) ReportDHCP {
	l := c.DHCPLeases[0]
	was := l.Expires
	l.Address, l.Expires = address, at(60)
	return ReportDHCP{ID: c.ID, Host: c.Host, Was: was, Lease: l}
}

func withDHCP(t *testing.T) *State {
	c := create(101, "h1")
	c.IP = "dhcp,auto6"
	s := must(t, NewState(), append(threeHosts(),
		AddPool{Pool: cluster.AddressPool{Prefix: "fd77::/64", First: "fd77::1", Last: "fd77::9"}},
		AddNetwork{cluster.Network{
			Name: "inner", Kind: cluster.NetworkOverlay,
			Pools: []cluster.AddressPool{{Prefix: "10.9.0.0/24", First: "10.9.0.2", Last: "10.9.0.9"}},
		}}, c)...)
	return must(t, s, leased(s.Container(101), "10.77.0.10/24"))
}

func TestChangesOfAnInterfaceWithDHCP(t *testing.T) {
	s := withDHCP(t)
	for want, changes := range map[string][]SetContainer{
		"[10.77.0.10/24 fd77::1/64] 1": {{IP: new("dhcp,auto6")}, {Labels: map[string]string{"a": "b"}}},
		"[10.77.0.10/24] 1":            {{IP: new("dhcp")}, {IPDel: []string{"fd77::1"}}},
		"[fd77::1/64] 1":               {{MAC: new(someMAC)}},
		"[10.77.0.11/24 fd77::1/64] 0": {{IP: new("auto")}},
	} {
		for _, change := range changes {
			change.ID = 101
			c := must(t, s, change).Container(101)
			if got := fmt.Sprint(c.Addresses, len(c.DHCPLeases)); got != want {
				t.Errorf("%+v gives %s, want %s", change, got, want)
			}
		}
	}
	for _, change := range []SetContainer{
		{IP: new("dhcp,auto")},
		{IPAdd: []string{"10.77.0.12"}},
		{IPDel: []string{"10.77.0.10"}},
		{NICAdd: []cluster.NIC{{Name: "eth1", Network: "inner", Addresses: []string{"dhcp"}}}},
	} {
		change.ID = 101
		refuses(t, s, change, cluster.ErrInvalid)
	}
	if got := must(t, s, create(102, "h1")).Container(102).Addresses[0]; got != "10.77.0.11/24" {
		t.Errorf("the next container gets %s", got)
	}
}

func TestLeasesThatAreRefused(t *testing.T) {
	allow := func(source string) Command {
		return SetContainer{ID: 102, Values: cluster.Values{"allow_source": []string{source}}}
	}
	s := must(t, withDHCP(t), create(102, "h1"), allow("10.77.0.60"))
	refuses(t, must(t, s, leased(s.Container(101), "10.77.0.61/24")), allow("10.77.0.61"), cluster.ErrConflict)
	c := s.Container(101)
	for address, want := range map[string]error{
		"10.77.0.11/24": cluster.ErrConflict, "10.77.0.2/24": cluster.ErrConflict, "10.77.0.1/24": cluster.ErrConflict,
		"10.9.0.5/24": cluster.ErrConflict, "127.0.0.1/8": cluster.ErrInvalid, "fd77::5/64": cluster.ErrInvalid,
		"10.1.0.0/24": cluster.ErrInvalid, "x": cluster.ErrInvalid, "10.77.0.60/24": cluster.ErrConflict,
	} {
		refuses(t, s, leased(c, address), want)
	}
	foreign, late := leased(c, "10.77.0.50/24"), leased(c, "")
	foreign.Host, foreign.Lease.Expires, late.Was = "h2", at(90), at(30)
	refuses(t, s, foreign, cluster.ErrStale)
	refuses(t, s, late, cluster.ErrStale)
}

func TestCopiesAndRestoresUseDHCP(t *testing.T) {
	s := must(t, withDHCP(t), addTarget(), SetContainer{ID: 101, NICAdd: []cluster.NIC{{Name: "eth1", DHCP: true}}})
	m := *s.Backups().Manifest(&cluster.Operation{Container: 101, Backup: &cluster.BackupJob{}}, at(9))
	clone := task("c", cluster.OpClone, cluster.Task{})
	clone.Clone = cluster.Container{Spec: cluster.Spec{Limits: m.Container.Limits}}
	for name, commands := range map[string][]Command{
		"clone": {ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Stopped}, clone},
		"copy":  {beginRestore("r", m, cluster.RestoreOptions{Host: "h2", Name: "copy"})},
		"in place": {
			beginRestore("r", m, cluster.RestoreOptions{Host: "h2", Replace: true}),
			EndTask{Operation: "r"},
			FinishRestore{Operation: "r", At: at(12)},
		},
	} {
		c := must(t, s, commands...).Container(102)
		if len(c.DHCPLeases) != len(c.AllNICs()) || len(c.Addresses) != 1 ||
			(c.DHCPLeases[0].MAC == m.Container.MAC) != (name == "in place") {
			t.Errorf("%s: it has %v and %+v", name, c.Addresses, c.DHCPLeases)
		}
	}
}
