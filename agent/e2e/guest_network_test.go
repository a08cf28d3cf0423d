package e2e

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// managerPackages holds all network managers, so that one template for each release is enough. cloud-init counts as
// one.
const managerPackages = "cloud-init,dhcpcd,ifupdown,isc-dhcp-client,netplan.io,network-manager,systemd-resolved"

// networkManagers are configured as on another machine: with DHCP, or with an old static address.
var networkManagers = []struct {
	name, units string
	configure   string // writes its files
	settled     string // succeeds once it has decided about every interface
}{
	{
		"networkd", "systemd-networkd systemd-networkd-wait-online",
		`printf '[Match]\nName=eth0\n[Network]\nAddress=192.0.2.9/24\nGateway=192.0.2.1\n' >/etc/systemd/network/00-eth0.network
		printf '[Match]\nType=ether\n[Network]\nDHCP=yes\n' >/etc/systemd/network/10-all.network`,
		`networkctl --no-legend >/tmp/links && ! grep -Ev 'unmanaged|configured' /tmp/links`,
	},
	{
		"netplan", "systemd-networkd systemd-networkd-wait-online",
		`umask 077; echo 'network: {version: 2, ethernets: {eth0: {dhcp4: true, dhcp6: true}, back: {addresses: [192.0.2.9/24]}}}' >/etc/netplan/10-old.yaml
		umask 022; netplan generate; systemctl daemon-reload`,
		`networkctl --no-legend >/tmp/links && ! grep -Ev 'unmanaged|configured' /tmp/links`,
	},
	{
		"ifupdown", "networking",
		`printf 'auto eth0\niface eth0 inet dhcp\nallow-hotplug eth2\niface eth2 inet dhcp\n' >/etc/network/interfaces.d/eth0
		printf 'auto back venet0\niface back inet static\n address 192.0.2.9/24\n gateway 192.0.2.1\niface venet0 inet dhcp\n' >/etc/network/interfaces.d/old`,
		`systemctl is-active networking`,
	},
	{
		"NetworkManager", "NetworkManager NetworkManager-wait-online",
		`umask 077; cd /etc/NetworkManager; printf '[keyfile]\nunmanaged-devices=none\n[ifupdown]\nmanaged=true\n' >conf.d/all.conf
		printf '[connection]\nid=old\ntype=ethernet\ninterface-name=eth0\n[ipv4]\nmethod=manual\naddress1=192.0.2.9/24,192.0.2.1\n' >system-connections/old.nmconnection`,
		`nm-online -sq && nmcli -t device >/tmp/links && grep -q ^eth0 /tmp/links && ! grep -Ev '^lo:|unmanaged' ` +
			`/tmp/links`,
	},
	{
		"dhcpcd", "dhcpcd",
		`printf 'interface eth0\nstatic ip_address=192.0.2.9/24\nstatic routers=192.0.2.1\n' >>/etc/dhcpcd.conf`,
		`! systemctl is-active dhcpcd`,
	},
}

// networkOf returns the addresses, routes, routing rules and name servers of a container.
func (k *kit) networkOf(name string) string {
	k.t.Helper()
	return k.inside(name, `ip -o address show scope global | cut -d' ' -f2-8; grep ^nameserver /etc/resolv.conf | sort
		for v in -4 -6; do ip $v route show table all | grep -v 'table local\|^fe80'; ip $v rule; done | sort`)
}

// waitInside waits until a shell command succeeds in a container.
func (k *kit) waitInside(name, script string) {
	k.t.Helper()
	k.waitFor(script, 2*recoveryTimeout, func() error {
		if r := k.try("exec", name, "--", "sh", "-c", script); r.code != 0 {
			return errors.New(r.String())
		}
		return nil
	})
}

// waitForNetworkFault waits until the cluster reports a fault that contains want, or no fault if want is empty.
func (k *kit) waitForNetworkFault(name, want string) {
	k.t.Helper()
	k.waitFor(fmt.Sprintf("the network fault %q", want), 2*recoveryTimeout, func() error {
		if got := k.show(name).NetworkFault; !strings.Contains(got, want) || want == "" && got != "" {
			return fmt.Errorf("the fault is %q", got)
		}
		return nil
	})
}

func TestGuestNetworkManagers(t *testing.T) {
	testenv.NeedLong(t)
	lab := ownLab(t, "managers", 2)
	lab.vz("network", "add-pool", "default", "fd77::/64")
	lab.vz("network", "create", "inner", "--overlay", "--pool", "10.9.0.0/24")
	lab.vz("network", "create", "office", "--overlay", "--pool", "10.20.0.0/24")
	lab.vz("network", "create", "public", "--routed", "--pool", "203.0.113.0/28")
	for _, suite := range []string{debian, debian13} {
		template := "managers-" + suite
		lab.vz("template", "build", template, "--suite", suite, "--include", managerPackages)
		run := func(k *kit, name string) {
			k.run(name, template, "--ram", "512M", "--cpus", "0", "--host", "host1", "--ip", "auto4,auto6",
				"--nic-add", "back,network=inner", "--nic-add", "eth2,network=public")
			k.waitForSystemd(name)
		}
		for _, m := range networkManagers {
			t.Run(suite+"/"+m.name, func(t *testing.T) {
				k := &kit{t: t, lab: lab.lab}
				run(k, "guest")
				k.inside("guest", "systemctl -q disable --now networking NetworkManager dhcpcd")
				want := k.networkOf("guest")
				for _, part := range []string{
					"eth0 ", address(k.show("guest")), "fd77:", "back ", "10.9.0.", "default via", "lookup 102",
					"nameserver",
				} {
					if !strings.Contains(want, part) {
						t.Fatalf("the first boot left no %q:\n%s", part, want)
					}
				}
				check := func(when string) {
					t.Helper()
					k.waitInside("guest", m.settled)
					if got := k.networkOf("guest"); got != want {
						t.Fatalf("%s, the network is\n%s\nwant\n%s", when, got, want)
					}
				}
				k.inside("guest", "set -e; "+m.configure)
				k.inside("guest", "systemctl -q enable "+m.units+" && timeout 100 systemctl start "+m.units)
				check("after the manager was enabled")
				k.inside("guest", "timeout 100 systemctl restart "+m.units)
				if m.name == "netplan" {
					k.inside("guest", "timeout 100 netplan apply || true") // it may fail for lack of udev
				}
				check("after the manager was restarted")

				k.inside("guest", "systemctl -q add-wants multi-user.target network-online.target")
				k.vz("restart", "guest")
				k.waitForSystemd("guest") // a unit that waits for the network fails in the end
				check("after a boot")

				k.vz("set", "guest", "--nic-add", "late,network=office")
				k.waitInside("guest", m.settled)
				if got := k.networkOf("guest"); !strings.Contains(got, "inet 10.20.0.") {
					t.Errorf("an added interface has no address:\n%s", got)
				}
				k.migrate("guest")
				k.waitInside("guest", m.settled)
				if out, code := k.on("outside", "busybox ping -c 1 -w 20 "+address(k.show("guest"))); code != 0 {
					t.Errorf("the container does not answer after a migration: %s", out)
				}
			})
		}
		t.Run(suite+"/without systemd", func(t *testing.T) { // the changes in /etc must be enough
			k := &kit{t: t, lab: lab.lab}
			run(k, "guest")
			k.inside("guest", networkManagers[2].configure+"\n"+networkManagers[4].configure)
			k.vz("restart", "guest")
			k.waitForSystemd("guest")
			want := k.networkOf("guest")
			k.inside("guest", "set -e; timeout 60 ifup -a; timeout 60 ifup -a --allow hotplug")
			k.inside("guest",
				"timeout 60 dhcpcd --oneshot --timeout 5 </dev/null >/tmp/out 2>&1; "+
					"grep 'no valid interfaces' /tmp/out")
			if got := k.networkOf("guest"); got != want {
				t.Errorf("the network is\n%s\nwant\n%s", got, want)
			}
		})
	}
	t.Run("imported", func(t *testing.T) { // with all managers enabled at its first boot
		k := &kit{t: t, lab: lab.lab}
		k.run("old", "managers-"+debian13, "--ram", "512M", "--cpus", "0", "--host", "host1")
		k.waitForSystemd("old")
		for _, m := range networkManagers {
			k.inside("old", "set -e; "+m.configure+"\nsystemctl -q enable "+m.units)
		}
		k.inside("old", `systemctl -q add-wants multi-user.target network-online.target; mkdir /etc/vzdump
			printf 'hostname: guest\nmemory: 512\nrootfs: a:b,size=2G\nnet0: name=eth0,ip=192.0.2.9/24\n' >/etc/vzdump/pct.conf
			tar cf /dev/dump.tar --one-file-system --numeric-owner --exclude './run/*' --exclude './dev/*' -C / ./etc/vzdump/pct.conf ./`)
		dump := filepath.Join(t.TempDir(), "dump.tar")
		k.vz("cp", "old:/dev/dump.tar", dump)
		k.destroyAfter("guest")
		c := vzJSON[api.Container](k, "import", dump, "--host", "host1")
		k.vz("set", "guest", "--nic-add", "back,network=inner")
		k.vz("start", "guest")
		k.waitForSystemd("guest")
		for _, m := range networkManagers {
			k.waitInside("guest", m.settled)
		}
		got := k.networkOf("guest")
		if !strings.Contains(got, "inet "+c.Addresses[0]) || !strings.Contains(got, "default via") ||
			strings.Contains(got, "192.0.2.") {
			t.Errorf("the network is\n%s", got)
		}
	})
	t.Run("systemd-resolved", func(t *testing.T) {
		k := &kit{t: t, lab: lab.lab}
		c := k.run("guest", "managers-"+debian13, "--ram", "512M", "--cpus", "0", "--host", "host1")
		k.waitForSystemd("guest")
		// As its package does.
		k.inside("guest",
			"ln -sf ../run/systemd/resolve/stub-resolv.conf /etc/resolv.conf; systemctl restart systemd-resolved")
		k.waitInside("guest", "resolvectl query -4 guest."+spec.DNSDomain+" | grep -F "+address(c))
	})
	t.Run("BusyBox", func(t *testing.T) { // the ifup of Alpine
		k := &kit{t: t, lab: lab.lab}
		k.run("guest", "busybox")
		want := k.inside("guest", "ip -4 address show eth0 | grep inet; ip route")
		k.inside("guest", `mkdir -p /var/run /etc/network/if-up.d /etc/network/if-pre-up.d
			printf 'auto lo eth0\niface lo inet loopback\niface eth0 inet static\n address 192.0.2.9\n netmask 255.255.255.0\n' >/etc/network/interfaces`)
		k.vz("restart", "guest")
		if got := k.inside("guest", "ifup -a && ip -4 address show eth0 | grep inet && ip route"); got != want {
			t.Errorf("the network is\n%s\nwant\n%s", got, want)
		}
	})
	t.Run("own network", func(t *testing.T) { // without the protection, this networkd deletes the address
		k := &kit{t: t, lab: lab.lab}
		c := k.run("guest", "managers-"+debian13, "--ram", "512M", "--cpus", "0", "--host", "host1")
		k.waitForSystemd("guest")
		k.inside("guest",
			networkManagers[0].configure+"; systemctl -q enable systemd-networkd; touch /etc/vzcluster/own-network")
		k.vz("restart", "guest")
		k.waitForNetworkFault("guest", "eth0 has lost the address "+address(c))
	})
}

func TestLostAddressIsReported(t *testing.T) {
	k := sharedLab(t)
	c := k.run("loser", "busybox")
	k.inside("loser", "ip address flush dev eth0")
	k.waitForNetworkFault("loser", "eth0 has lost the address "+c.Addresses[0])
	if out := k.vz("show", "loser"); !strings.Contains(out, "eth0 has lost the address") ||
		!strings.Contains(out, "vzcluster restart loser") {
		t.Errorf("show prints %s", out)
	}
	if out := k.vz("ls"); !strings.Contains(out, "network fault") {
		t.Errorf("ls prints %s", out)
	}
	if out := k.vz("events", "--type", "network.lost"); !strings.Contains(out, "loser") {
		t.Errorf("events prints %s", out)
	}
	if got := vzJSON[api.Container](k, "restart", "loser"); got.NetworkFault != "" {
		t.Errorf("after a restart the fault is %q", got.NetworkFault)
	}
}

func TestGuestNetworkFaults(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "faults", 1)
	k.vz("network", "add-pool", "default", "fd77::/64")
	k.vz("network", "create", "inner", "--overlay", "--pool", "10.9.0.0/24")
	k.run("guest", "busybox", "--ip", "auto4,auto6", "--nic-add", "back,network=inner")
	route := k.inside("guest", "ip route | grep ^default")
	k.inside("guest", "ip route del default")
	k.waitForNetworkFault("guest", "eth0 has lost the default route via ")
	k.inside("guest", "ip route add "+route)
	k.waitForNetworkFault("guest", "")
	k.inside("guest", "ip -6 address flush dev eth0; ip link set back down")
	k.waitForNetworkFault("guest", "eth0 has lost the address fd77:")
	k.waitForNetworkFault("guest", "back is down")
	k.vz("stop", "guest")
	k.waitForNetworkFault("guest", "")
}
