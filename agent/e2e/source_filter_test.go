package e2e

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// routers is a template with dnsmasq, keepalived and OpenVPN.
const routers = "routers"

// pings reports whether an address answers the machine outside the cluster.
func (k *kit) pings(address string) bool {
	_, code := k.on(lab.Outside, "busybox ping -c 1 -W 1 "+address)
	return code == 0
}

func (k *kit) waitForPing(address string) {
	k.t.Helper()
	k.waitFor("an answer from "+address, recoveryTimeout, func() error {
		if !k.pings(address) {
			return errors.New("none has arrived")
		}
		return nil
	})
}

// waitForRemedy waits until show names these flags as the remedy for dropped frames.
func (k *kit) waitForRemedy(name, flags string) {
	k.t.Helper()
	k.waitFor("show advises "+flags, recoveryTimeout, func() error {
		if out := k.vz("show", name); !strings.Contains(out, "vzcluster set "+name+" "+flags+"\n") {
			return errors.New(out)
		}
		return nil
	})
}

// migrateLive migrates a container to a host that is not among not.
func (k *kit) migrateLive(name string, not ...string) {
	k.t.Helper()
	if r := k.migrate(name, k.otherHost(append(not, k.show(name).Host)...)); r.Mode != "live" {
		k.t.Fatalf("unexpected migration result: %+v", r)
	}
}

// TestSourceFilter follows the advice of show for an additional address and for a changed MAC, and migrates with both.
func TestSourceFilter(t *testing.T) {
	k := sharedLab(t)
	const virtual, mac = "10.77.251.1", "02:01:00:00:00:01"
	c := k.run("filtered", "busybox")
	k.inside(c.Name, "ip address add "+virtual+"/16 dev eth0")
	if k.pings(virtual) {
		t.Error("an address answers before it is allowed")
	}
	k.waitForRemedy(c.Name, "--allow-source "+virtual)
	k.vz("set", c.Name, "--allow-source", virtual, "--ip-add", "auto4")
	k.waitForPing(virtual)

	k.inside(c.Name, "ip link set eth0 address "+mac+"; ping -c 1 -W 1 10.77.0.1 >/dev/null || true")
	k.waitForRemedy(c.Name, "--filter-off eth0")
	k.vz("set", c.Name, "--filter-off", "eth0")
	k.waitForPing(virtual)
	k.migrateLive(c.Name)
	// The container sends nothing by itself, so only an announcement tells the LAN's switch where its MAC is.
	if !k.pings(virtual) || !k.pings(address(c)) || k.inside(c.Name, "cat /sys/class/net/eth0/address") != mac {
		t.Errorf("it does not answer after the migration:\n%s", k.inside(c.Name, "ip address"))
	}
	_, api, _ := strings.Cut(k.host("host1").Address, ":")
	connect := "nc -w 1 " + k.lab.Address(k.otherHost(k.show(c.Name).Host)) + " " + api + " </dev/null"
	if r := k.try("exec", c.Name, "--", "sh", "-c", "ip route replace 10.77.0.0/24 dev eth0 src "+virtual+
		" || exit 9; "+connect); r.code != 1 {
		t.Errorf("a connection to the cluster's port ended with %v", r)
	}

	k.vz("set", c.Name, "--filter-off", "none")
	if k.pings(virtual) {
		t.Error("another MAC answers although the filter is on again")
	}
}

// runRouter runs a container with the programs of a router.
func (k *kit) runRouter(name string, flags ...string) string {
	k.t.Helper()
	return address(k.run(name, routers, append(flags, "--ram", "256M", "--cpus", "0")...))
}

func TestSourceFilterVPNRouter(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	router, remote := k.runRouter("router", "--feature", "tun"), k.runRouter("remote", "--feature", "tun")
	k.serveCounter(k.show("remote"))
	const openvpn = "systemd-run -q openvpn --dev tun0 --remote %s --ifconfig %s %s; " +
		"until ip route | grep -q tun0; do sleep 0.1; done; "
	k.inside("router", fmt.Sprintf(openvpn, remote, "10.8.0.1", "10.8.0.2")+"echo 1 >/proc/sys/net/ipv4/ip_forward")
	k.inside("remote", fmt.Sprintf(openvpn, router, "10.8.0.2", "10.8.0.1")+
		"ip route add "+k.lab.Address(lab.Outside)+" via 10.8.0.1")
	k.on(lab.Outside, "ip route replace 10.8.0.0/24 via "+router)
	defer k.on(lab.Outside, "ip route del 10.8.0.0/24")
	k.waitFor("a dropped reply", recoveryTimeout, func() error {
		if k.pings("10.8.0.2") {
			t.Fatal("the router forwards before that is allowed")
		} else if len(k.show("router").Dropped) == 0 {
			return errors.New("there is none")
		}
		return nil
	})
	k.waitForRemedy("router", "--allow-source 10.8.0.2")
	k.vz("set", "router", "--allow-source", "10.8.0.0/24")
	client := k.countEvery("10.8.0.2:"+port, requestInterval)
	for range 2 {
		k.migrateLive("router")
		client.waitForProgress()
	}
	client.stop()
}

func TestSourceFilterDHCPServer(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	k.runRouter("server")
	k.inside("server", "dnsmasq --port 0 --interface eth0 --no-ping --dhcp-range 10.77.252.1,10.77.252.99")
	lease := func(tries string) string {
		out, _ := k.on(lab.Outside, "busybox udhcpc -f -n -q -T 1 -s /bin/true -i eth0 -t "+tries)
		return regexp.MustCompile(`lease of 10\.77\.252\.\d+`).FindString(out)
	}
	if got := lease("2"); got != "" {
		t.Errorf("got a %s before the server was allowed", got)
	}
	k.waitForRemedy("server", "--feature dhcp-server")
	k.vz("set", "server", "--feature", "dhcp-server")
	first := lease("20")
	for range 2 {
		k.migrateLive("server")
		if got := lease("20"); got != first || got == "" {
			t.Errorf("got %q after a migration, and %q before", got, first)
		}
	}
}

// vrrpCount returns a number from the statistics of keepalived.
func (k *kit) vrrpCount(name, label string) int {
	k.t.Helper()
	stats := k.inside(name, "rm -f /tmp/keepalived.stats; kill -USR2 $(cat /run/keepalived.pid); "+
		"until grep -qs 'Priority Zero' /tmp/keepalived.stats; do sleep 0.1; done; cat /tmp/keepalived.stats")
	_, rest, _ := strings.Cut(stats, label+": ")
	number, _, _ := strings.Cut(rest, "\n")
	n, err := strconv.Atoi(number)
	if err != nil {
		k.t.Fatalf("keepalived has no count %q: %s", label, stats)
	}
	return n
}

func TestSourceFilterKeepalived(t *testing.T) {
	testenv.NeedLong(t)
	for i, variant := range []struct{ name, option, flag string }{
		{"address", "", "--allow-source=10.77.251.10"}, {"MAC", "use_vmac", "--filter-off=eth0"},
	} {
		t.Run(variant.name, func(t *testing.T) {
			k, virtual := sharedLab(t), fmt.Sprint("10.77.251.", 10+i)
			start := func(name, host string, priority int) {
				k.runRouter(name, variant.flag, "--host", host)
				k.serveCounter(k.show(name))
				k.inside(name, fmt.Sprintf(`printf 'vrrp_instance lb {\ninterface eth0\nvirtual_router_id 51\n`+
					`priority %d\nadvert_int 3\n%s\nvirtual_ipaddress {\n%s/16\n}\n}\n' >/etc/keepalived/keepalived.conf
					keepalived; until test -s /run/vrrp.pid; do sleep 0.1; done`, priority, variant.option, virtual))
			}
			// backupListens waits for two more advertisements, and checks that the backup has never taken over.
			backupListens := func() {
				t.Helper()
				before := k.vrrpCount("backup", "Received")
				k.waitFor("advertisements of the master", recoveryTimeout, func() error {
					if k.vrrpCount("backup", "Received") < before+2 {
						return errors.New("the backup receives none")
					}
					return nil
				})
				if k.vrrpCount("backup", "Became master") > 0 {
					t.Fatal("the backup has taken over")
				}
			}
			start("master", "host1", 150)
			k.waitForPing(virtual)
			start("backup", "host2", 100)
			client := k.countEvery(virtual+":"+port, requestInterval)
			backupListens()
			for _, pair := range [][2]string{{"master", "backup"}, {"backup", "master"}} {
				if variant.option == "use_vmac" { // see findings/keepalived-leaves-netlink-replies.sh
					k.mustFail(7, []string{"keepalived", "netlink"}, "migrate", "master", "host3")
					break
				}
				k.migrateLive(pair[0], k.show(pair[1]).Host)
				client.waitForProgress()
				backupListens()
			}
			client.stop()
			for _, name := range []string{"master", "backup"} {
				if dropped := k.show(name).Dropped; len(dropped) > 0 {
					t.Errorf("%s has lost frames: %+v", name, dropped)
				}
			}
			k.vz("stop", "--force", "master")
			k.waitForPing(virtual) // the backup announces the address through its packet socket
		})
	}
}

func TestSourceFilterOffIsFenced(t *testing.T) {
	testenv.NeedLong(t)
	const virtual = "10.77.251.1"
	h := newHALab(t, "unfiltered", 3, "busybox", "--ram", "128M", "--filter-off", "eth0")
	h.inside(h.ct.Name, "echo 'ip link set eth0 address 02:01:00:00:00:01; ip address add "+virtual+
		"/16 dev eth0' | tee -a /etc/rc | sh; sync")
	h.waitForPing(virtual)
	h.vz("migrate", h.ct.Name, h.third())
	h.waitProtected()
	h.waitForPing(virtual)

	before := h.observer.reset()
	for _, host := range []string{h.third(), h.ct.HA.Standby, h.ct.Host} {
		h.stopAgent(host)
	}
	h.waitFor("the fence closes", failoverTimeout, func() error {
		if time.Since(h.observer.now().at) < 2*time.Second {
			return errors.New("the container is heard")
		}
		return nil
	})
	if h.pings(virtual) {
		t.Error("the fenced container answers")
	}
	h.repair()
	h.waitProtected()
	h.waitForPing(virtual)

	h.entry = h.ct.HA.Standby
	h.powerOff(h.ct.Host)
	h.waitForBoot(before)
	h.waitForPing(virtual)
	h.repair()
}
