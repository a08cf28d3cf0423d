package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

const reservedMAC = "bc:24:11:00:00:07"

// dnsmasq is the DHCP server of a lab's LAN.
type dnsmasq struct {
	*kit
	log  string
	stop func()
}

// serveDHCP starts a server whose leases last two minutes, which is its minimum, and are renewed after three seconds.
func (k *kit) serveDHCP(flags ...string) *dnsmasq {
	k.t.Helper()
	testenv.NeedPrograms(k.t, "dnsmasq")
	log, err := os.Create(filepath.Join(k.t.TempDir(), "log"))
	if err != nil {
		k.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer log.Close()
		_, err := k.lab.Exec(ctx, lab.Outside, append([]string{
			"dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--port=0", "--leasefile-ro", "--log-facility=-",
			"--dhcp-authoritative", "--dhcp-range=10.77.251.100,10.77.251.199,2m", "--dhcp-option=option:T1,3",
		}, flags...), nil, log, log)
		fmt.Fprintln(log, "ended:", err)
	}()
	d := &dnsmasq{k, log.Name(), func() { cancel(); <-done }}
	k.t.Cleanup(d.stop)
	d.waitForLog("IP range")
	return d
}

func (d *dnsmasq) waitForLog(text string) {
	d.t.Helper()
	d.waitFor("dnsmasq logs "+text, recoveryTimeout, func() error {
		if b, _ := os.ReadFile(d.log); !strings.Contains(string(b), text) {
			return fmt.Errorf("its log is\n%s", b)
		}
		return nil
	})
}

// waitForLease waits until the record of a container has an address, or none, in a lease that is newer than that of c.
func (k *kit) waitForLease(c api.Container, want string, within time.Duration) (now api.Container) {
	k.t.Helper()
	k.waitFor(fmt.Sprintf("a new lease of %q", want), within, func() error {
		now = k.show(c.Name)
		if l := now.DHCPLeases[0]; strings.TrimSuffix(l.Address, "/16") != want ||
			want != "" && !l.Expires.After(c.DHCPLeases[0].Expires) {
			return fmt.Errorf("it has %+v", l)
		}
		return nil
	})
	return now
}

// answers reports whether a machine on the LAN reaches an address.
func (k *kit) answers(address string) bool {
	_, code := k.on(lab.Outside, "ip neigh flush to "+address+"; busybox ping -c 1 -W 1 "+address)
	return code == 0
}

// checkLeased checks that the LAN reaches a container at an address, and that its name resolves to that.
func (k *kit) checkLeased(name, address, lookup string) {
	k.t.Helper()
	k.waitFor(name+" is at "+address, recoveryTimeout, func() error {
		if r := k.try("exec", name, "--", lookup, name+".vz"); !k.answers(address) ||
			!strings.Contains(r.stdout, address) {
			return fmt.Errorf("the lookup gives %v", r)
		}
		return nil
	})
}

func TestDHCP(t *testing.T) {
	k := sharedLab(t)
	server := k.serveDHCP("--dhcp-host=" + reservedMAC + ",10.77.251.7")
	c := k.run("leased", "busybox", "--ip", "dhcp", "--mac", reservedMAC)
	if got := k.vz("ls") + k.inside(c.Name, "ip route; cat /etc/hosts"); !strings.Contains(got, "10.77.251.7/16") ||
		!strings.Contains(got, "default via "+k.lab.Address(lab.Outside)) ||
		!strings.Contains(got, "10.77.251.7\tleased") {
		t.Errorf("the list, its routes and its hosts are\n%s", got)
	}
	k.checkLeased(c.Name, "10.77.251.7", "nslookup")
	k.mustFail(1, []string{reservedMAC, "taken"}, "create", "twin", "--template", "busybox", "--mac", reservedMAC)
	ofHost, _ := k.on("host2", "cat /sys/class/net/vzbr0/address")
	k.mustFail(1, []string{ofHost, "host2"}, "create", "twin", "--template", "busybox", "--mac", ofHost)
	if !vzJSON[api.Container](k, "clone", c.Name, "copy").DHCP {
		t.Error("a clone does not use DHCP")
	}
	k.vz("destroy", "-y", "--now", "copy")
	manifest := k.vz("export", c.Name)
	if r := k.at("host1", strings.NewReader(manifest), "diff", "-f", "-"); r.code != 0 ||
		!strings.Contains(manifest, "ip: dhcp") {
		t.Errorf("the manifest\n%sdiffers: %v", manifest, r)
	}

	k.migrate(c.Name)
	c = k.waitForLease(k.show(c.Name), "10.77.251.7", recoveryTimeout)
	k.checkLeased(c.Name, "10.77.251.7", "nslookup")

	server.stop()
	server = k.serveDHCP("--no-ping", "--dhcp-host="+reservedMAC+",10.77.251.8",
		"--dhcp-host=bc:24:11:00:00:09,10.77.251.9")
	k.waitForLease(c, "10.77.251.8", recoveryTimeout)
	k.checkLeased(c.Name, "10.77.251.8", "nslookup")
	if k.inside(c.Name, "ip address add 10.77.251.7/16 dev eth0"); k.answers("10.77.251.7") {
		t.Error("the container can still use its former address")
	}

	k.vz("set", c.Name, "--mac", "bc:24:11:00:00:09")
	if got := k.inside(c.Name, "ip address show eth0"); !strings.Contains(got, "10.77.251.9/16") {
		t.Errorf("with another MAC address it has\n%s", got)
	}
	k.checkLeased(c.Name, "10.77.251.9", "nslookup")
	server.waitForLog("DHCPRELEASE(eth0) 10.77.251.8")
}

func TestDHCPSurvivesFaultsOfHosts(t *testing.T) {
	testenv.NeedLong(t)
	h := &haLab{kit: ownLab(t, "dhcp", 3)}
	h.serveDHCP()
	h.vz("network", "create", "lan", "--bridge", "vzbr0")
	db := h.run("db", debian, "--ip", "dhcp", "--ram", "256M", "--cpus", "0", "--ha", "--host", "host2")
	web := h.run("web", "busybox", "--ip", "dhcp", "--network", "lan", "--host", "host2")
	check := func() {
		t.Helper()
		h.waitFor("db resolves its name", failoverTimeout, func() error {
			r := h.try("exec", "db", "--", "getent", "ahostsv4", "db.vz")
			if !strings.Contains(r.stdout, address(db)) || !h.answers(address(db)) {
				return fmt.Errorf("%v", r)
			}
			return nil
		})
		h.waitForLease(h.show("db"), address(db), recoveryTimeout)
	}
	h.waitForSystemd("db")
	check()
	h.migrate("db", "host3")
	check()

	h.entry = "host1"
	h.crashAgent("host2")
	h.hold(5 * time.Second) // a report may be on its way
	web = h.waitForLease(h.show("web"), address(web), 2*time.Minute)
	if !h.answers(address(web)) {
		t.Error("web is not reached while its agent is down")
	}
	h.repair()
	h.waitForLease(web, address(web), recoveryTimeout)
	h.checkLeased("web", address(web), "nslookup")

	h.waitFor("the standby is ready", failoverTimeout, func() error {
		if ha := h.show("db").HA; !ha.Ready || ha.Lagging {
			return fmt.Errorf("%+v", ha)
		}
		return nil
	})
	h.powerOff("host3")
	check()
	h.repair()
}

func TestDHCPSurvivesFaultsOfTheServer(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "dhcp-server", 2)
	k.vz("create", "static", "--template", "busybox", "--ip", "10.77.1.1")
	r := k.try("run", "web", "--template", "busybox", "--ip", "dhcp", "--mac", reservedMAC)
	if r.code != 0 || !strings.Contains(r.stderr, "no DHCP server") || !strings.Contains(r.stdout, "network fault") {
		t.Fatalf("without a server: %v", r)
	}
	server := k.serveDHCP("--dhcp-host=" + reservedMAC + ",10.77.1.1")
	server.waitForLog("DHCPDECLINE(eth0) 10.77.1.1")
	server.waitForLog("DHCPACK(eth0) 10.77.251.")
	var c api.Container
	k.waitFor("an address of the range", recoveryTimeout, func() error {
		if c = k.show("web"); len(c.Addresses) == 0 {
			return fmt.Errorf("%+v", c.DHCPLeases)
		}
		return nil
	})
	k.checkLeased("web", address(c), "nslookup")

	server.stop()
	k.waitForLease(c, "", 3*time.Minute)
	k.waitInside("web", "! ip address show eth0 | grep inet")
	if k.inside("web", "ip address add "+c.Addresses[0]+" dev eth0"); k.answers(address(c)) {
		t.Error("the container can use the address of an expired lease")
	}
	if out := k.vz("events", "--type", "dhcp"); !strings.Contains(out, "has expired") ||
		!strings.Contains(out, "has leased") {
		t.Errorf("the events are\n%s", out)
	}
}
