package runtime

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
)

func TestWhatACloneRestartsAndRefuses(t *testing.T) {
	sshd := Process{Name: "sshd", Unit: "ssh.service"}
	shop := Process{Name: "php", Unit: "shop.service", Databases: []Database{{Path: "/var/shop.db"}}}
	shell := Process{Name: "sqlite3", Unit: "session-1.scope", Databases: []Database{{Path: "/root/my.db"}}}
	vpn := Process{Name: "openvpn", Unit: "openvpn@office.service", HasTUN: true}
	for name, c := range map[string]struct {
		processes     []Process
		named         []string
		want, refusal string
	}{
		"sshd always":        {processes: []Process{sshd, sshd}, want: "ssh.service"},
		"a database":         {processes: []Process{shop}, refusal: "/var/shop.db open"},
		"all remedies":       {processes: []Process{shop, shell}, refusal: "add --restart shop.service, stop sqlite3"},
		"restarted database": {processes: []Process{shop}, named: []string{"shop"}, want: "shop.service"},
		"a tunnel":           {processes: []Process{vpn}, refusal: "its tunnel; add --restart openvpn@office.service"},
		"restarted tunnel":   {processes: []Process{vpn}, named: []string{vpn.Unit}, want: vpn.Unit},
		"an unknown service": {processes: []Process{sshd}, named: []string{"--now"}, refusal: `no service "--now"`},
	} {
		got, err := NewOrigin(Spec{Systemd: true}, c.processes).Restarts(c.named)
		switch {
		case c.refusal != "" && (err == nil || !strings.Contains(err.Error(), c.refusal)):
			t.Errorf("%s: got the error %v, want %q", name, err, c.refusal)
		case c.refusal == "" && (err != nil || strings.Join(got, " ") != c.want):
			t.Errorf("%s: got %v and %v, want %q", name, got, err, c.want)
		}
	}
	if _, err := (Origin{WireGuard: true}).Restarts(nil); err == nil {
		t.Error("WireGuard was accepted")
	}
}

func TestRestartTakesTheNamesOfSystemctl(t *testing.T) {
	o := Origin{
		Services: []string{"mariadb.service", "postgresql@17-main.service", "postgresql@17-test.service"},
		Aliases:  map[string]string{"mysql.service": "mariadb.service"},
	}
	for name, want := range map[string][]string{"mysql": o.Services[:1], "postgresql.service": o.Services[1:]} {
		if got, err := o.Restarts([]string{name}); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s restarts %v, want %v: %v", name, got, want, err)
		}
	}
	if _, err := o.Restarts([]string{"postgres"}); err == nil || !strings.Contains(err.Error(), o.Services[1]) {
		t.Errorf("the error does not name the services: %v", err)
	}
}

func TestIsSharedWithClones(t *testing.T) {
	spec := Spec{Mounts: []DirMount{
		{Source: "/host", Path: "/srv"},
		{Source: "data.1", Path: "/srv/own"},
		{Source: "/host", Path: "/usr/share", ReadOnly: true},
	}}
	for path, want := range map[string]bool{
		"/srv/db": true, "/srv/own/db": false, "/usr/share/words": false, "/srv2/db": false,
	} {
		if spec.IsSharedWithClones(path) != want {
			t.Errorf("%s is shared: want %t", path, want)
		}
	}
}

func TestWarningOmitsRestartedServices(t *testing.T) {
	o := NewOrigin(Spec{Systemd: true}, []Process{
		{Name: "java", Unit: "a.service", Generator: "Java"},
		{Name: "java", Unit: "b.service", Generator: "Java"},
		{Name: "node", Generator: "Node.js"},
	})
	if got, _ := o.Warning([]string{"a.service"}); !strings.HasSuffix(got, ": b.service (Java), node (Node.js)") {
		t.Errorf("got %q", got)
	}
}

func TestRenaming(t *testing.T) {
	nic := func(index int, mac, addresses string) NIC {
		n := NIC{Index: index, MAC: mac}
		for _, a := range strings.Fields(addresses) {
			n.Addresses = append(n.Addresses, netip.MustParsePrefix(a))
		}
		return n
	}
	original := Spec{UIDBase: 1 << 20, NICs: []NIC{
		nic(0, "02:00:00:00:00:01", "10.0.0.1/24 fd00::1/64 10.0.0.9/24"), nic(2, "02:00:00:00:02:01", "10.2.0.1/24"),
	}}
	clone := Spec{UIDBase: 2 << 20, NICs: []NIC{
		nic(2, "02:00:00:00:02:02", "10.2.0.2/24"), nic(0, "02:00:00:00:00:02", "fd00::2/64 10.0.0.2/24"),
	}}
	r := NewOrigin(original, nil).RenamingTo(clone)
	for old, want := range map[string]string{
		"10.0.0.1": "10.0.0.2", "::ffff:10.2.0.1": "::ffff:10.2.0.2", "fd00::1": "fd00::2", "10.0.0.9": "10.0.0.9",
		"fe80::ff:fe00:1%eth0": "fe80::ff:fe00:2%eth0", "0.0.0.0": "0.0.0.0",
	} {
		if got := r.Address(netip.MustParseAddr(old)); got.String() != want {
			t.Errorf("%s becomes %s, want %s", old, got, want)
		}
	}
	local := netip.MustParseAddr("10.0.0.1")
	for remote, want := range map[string]bool{"10.2.0.1": true, "::ffff:127.0.0.1": true, "10.0.0.2": false} {
		if r.IsInternal(local, netip.MustParseAddr(remote)) != want {
			t.Errorf("a connection to %s is internal: want %t", remote, want)
		}
	}
	got := []uint32{r.ID(0), r.ID(1<<20 + 33), r.ID(1<<20 + UIDs)}
	if want := []uint32{0, 2<<20 + 33, 1<<20 + UIDs}; !slices.Equal(got, want) {
		t.Errorf("the IDs become %v, want %v", got, want)
	}
}
