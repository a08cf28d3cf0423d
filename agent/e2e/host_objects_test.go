package e2e

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/e2e/kerneltest"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/network"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// objectLab has containers of every kind on host1.
type objectLab struct {
	*kit
	outside int      // the PID of lab.Outside
	servers []string // addresses at which lab.Outside reaches the containers
}

func newObjectLab(t *testing.T) *objectLab {
	o := &objectLab{kit: ownLab(t, "objects", 3)}
	o.outside = o.initPID(lab.Outside)
	for _, command := range []string{
		"network create inner --overlay --nat --pool 10.9.0.0/24",
		"network add-pool inner fd30::/64",
		"network create front --overlay --nat --pool 10.7.0.0/24 --floating " + floatingAddress,
		"network create closed --overlay --pool 10.8.0.0/24",
		"network create public --routed --pool 203.0.113.0/28",
	} {
		o.vz(strings.Fields(command)...)
	}
	o.on(lab.Outside, "ip route add 203.0.113.0/28 dev eth0")

	const ping = "ping -c 1 -W 1 "
	o.serve("peer", "10.77.0.11:8081", "true",
		"--host host2 --network inner --ip 10.9.0.200,fd30::8000:0:2:2 --publish 8081:80")
	o.serve("nat", "10.77.0.12:8082", ping+"peer.vz && "+ping+"fd30::8000:0:2:2 && "+ping+outsideAddress,
		"--host host1 --network inner --ip 10.9.0.201,fd30::8000:0:2:1 --publish 8082:80")
	o.serve("front", floatingAddress+":8083", ping+outsideAddress, "--host host1 --network front --publish 8083:80")
	o.serve("lan", "10.77.1.50:80", ping+"lan.vz", "--host host1 --ip 10.77.1.50 --net-in 100mbit --net-out 100mbit")
	o.vz("set", "lan", "--firewall", "deny tcp/25", "--nic-add", "eth1,network=closed")
	// Without --stay, it would leave the host when the many repairs count as a fault.
	o.serve("routed", "203.0.113.5:80", "true", "--host host1 --network public --ip 203.0.113.5 --ha --stay")
	o.run("asleep", "busybox", "--host", "host1", "--ip", "10.77.1.51")
	o.inside("asleep", webServer("true"))
	o.vz("sleep", "asleep")

	o.waitFor("the fence", recoveryTimeout, func() error {
		if out, code := o.on("host1", "tc filter show dev vzbr0 egress | grep fence"); code != 0 {
			return errors.New(out)
		}
		return nil
	})
	o.vz("host", "cordon", "host2")
	o.vz("host", "cordon", "host3")
	o.waitFor("the floating address is on host1", recoveryTimeout, func() error {
		if roles := vzJSON[api.Network](o.kit, "network", "show", "front").Floating; roles.Host != "host1" {
			return fmt.Errorf("got %+v", roles)
		}
		return o.checkTraffic()
	})
	return o
}

func (o *objectLab) initPID(machine string) int {
	pid, err := o.lab.InitPID(machine)
	if err != nil {
		o.t.Fatal(err)
	}
	return pid
}

// webServer returns a script that starts a server whose page says whether a shell command succeeds.
func webServer(check string) string {
	return `mkdir -p /www/cgi-bin && cd /www &&
		printf '%s\n' '#!/bin/sh' echo '` + check + ` && echo passed' >cgi-bin/check && chmod +x cgi-bin/check && httpd`
}

func (o *objectLab) serve(name, address, check, flags string) {
	o.run(name, "busybox", append(strings.Fields(flags), "--disk", "32M")...)
	o.inside(name, webServer(check))
	o.servers = append(o.servers, address)
}

// checkTraffic asks every server. Each first needs an answer to ARP.
func (o *objectLab) checkTraffic() error {
	return network.InNamespace(o.outside, func() error {
		err := exec.Command("ip", "neigh", "flush", "all").Run()
		for _, server := range o.servers {
			err = errors.Join(err, askServer(server))
		}
		return err
	})
}

func askServer(address string) error {
	c, err := net.DialTimeout("tcp", address, time.Second)
	if err != nil {
		return err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(3 * time.Second)) // the connection is open
	fmt.Fprint(c, "GET /cgi-bin/check HTTP/1.0\r\n\r\n")
	if page, err := io.ReadAll(c); !strings.Contains(string(page), "passed") {
		return fmt.Errorf("%s answers %q: %v", address, page, err)
	}
	return nil
}

// damage is one change of one object.
type damage struct{ change, object string }

func (d damage) String() string { return d.change + " " + d.object }

// chooseDamages returns every change of every object in random order. The short form has one of each kind.
func chooseDamages(t *testing.T, objects kerneltest.Objects) (all []damage) {
	for _, name := range objects.Names() {
		for _, change := range slices.Sorted(maps.Keys(objects[name])) {
			all = append(all, damage{change, name})
		}
	}
	random := rand.New(rand.NewPCG(uint64(testenv.Seed(t)), 0))
	random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })

	only, seen := testenv.Only(t), map[damage]bool{}
	return slices.DeleteFunc(all, func(d damage) bool {
		kind := damage{d.change, strings.Fields(d.object)[0]}
		repeated := seen[kind] && !testenv.Long()
		seen[kind] = true
		return repeated || !only.MatchString(d.String())
	})
}

// Each object of the kernel is removed or changed in turn. The host must then have the same objects as before, and
// traffic must pass.
func TestEveryNetworkObjectIsRepaired(t *testing.T) {
	o := newObjectLab(t)
	host, err := kerneltest.NewHost(o.initPID("host1"), o.outside)
	if err != nil {
		t.Fatal(err)
	}
	var want, now kerneltest.Objects
	isIntact := func() (err error) {
		if now, err = host.List(); err != nil {
			return err
		}
		return now.Compare(want)
	}
	o.waitFor("the objects stay the same", recoveryTimeout, func() error {
		want = now
		return errors.Join(o.checkTraffic(), isIntact())
	})

	damages := chooseDamages(t, want)
	t.Logf("%d changes of %d objects", len(damages), len(want))
	for _, d := range damages {
		o.waitFor(d.String(), recoveryTimeout, func() error {
			if err := isIntact(); err != nil {
				return err
			}
			return host.Do(now[d.object][d.change])
		})
		began := time.Now()
		o.waitFor("the repair after: "+d.String(), recoveryTimeout, isIntact)
		o.waitFor("traffic after: "+d.String(), recoveryTimeout, o.checkTraffic)
		t.Logf("%.2f s: %s", time.Since(began).Seconds(), d)
	}

	o.servers = []string{"10.77.1.51:80"}
	o.waitFor("the sleeping container wakes", recoveryTimeout, o.checkTraffic)
}
