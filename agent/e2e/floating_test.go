package e2e

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// The floating address of the tests, and the address of lab.Outside.
const floatingAddress, outsideAddress = "10.77.0.200", "10.77.0.5"

// floatingLab is a lab whose network "inner" has a floating address.
type floatingLab struct{ *haLab }

func newFloatingLab(t *testing.T, name string, hosts int) floatingLab {
	t.Helper()
	f := floatingLab{&haLab{kit: ownLab(t, name, hosts)}}
	create := []string{"network", "create", "inner", "--overlay", "--nat", "--pool", "10.9.0.0/24", "--floating"}
	for address, why := range map[string]string{
		outsideAddress: "another machine", "10.77.0.11": "host1", "198.51.100.1": "subnet",
	} {
		if r := f.try(append(create, address)...); r.code == 0 || !strings.Contains(r.stderr, why) {
			t.Errorf("the floating address %s: %v", address, r)
		}
	}
	if strings.Contains(f.vz("network", "ls"), "inner") {
		t.Error("a refused request has created the network")
	}
	f.vz(append(create, floatingAddress)...)
	return f
}

// serveCounters starts a container with a published counter. The client in the container counts on lab.Outside.
func (f floatingLab) serveCounters(host string) *counter {
	f.t.Helper()
	c := f.run("counter", "busybox", "--host", host, "--network", "inner", "--publish", "9001:"+port, "--publish",
		"8081:80")
	f.copyProgram(c, shared.traffic, "/bin/traffic")
	f.inside(c.Name, "setsid /bin/traffic serve :"+port+" /var/log/counter </dev/null >/dev/null 2>&1 &")
	f.t.Cleanup(f.startClient(shared.traffic, "serve", ":"+port, "/tmp/counter").abandon)
	for _, at := range []string{floatingAddress + "/9001", outsideAddress + "/" + port} {
		f.waitFor(at+" listens", recoveryTimeout, func() error {
			if out, code := f.on(lab.Outside, "timeout 1 bash -c '</dev/tcp/"+at+"'"); code != 0 {
				return fmt.Errorf("%s", out)
			}
			return nil
		})
	}
	f.inside(c.Name, "setsid sh -c 'sleep 9999 | /bin/traffic count "+outsideAddress+":"+port+
		" 50ms' </dev/null >/dev/null 2>/var/log/out &")
	in := f.countEvery(floatingAddress+":9001", 20*time.Millisecond)
	f.checkOutgoing()
	if sockets := f.inside(c.Name, "netstat -tn"); !strings.Contains(sockets, "ffff:"+outsideAddress+":") {
		f.t.Errorf("the container does not see the client's address:\n%s", sockets)
	}
	return in
}

// checkOutgoing waits until the container's only connection to lab.Outside has counted further.
func (f floatingLab) checkOutgoing() {
	f.t.Helper()
	before, _ := f.on(lab.Outside, "wc -l </tmp/counter")
	f.waitFor("the outgoing connection makes progress", recoveryTimeout, func() error {
		if now, _ := f.on(lab.Outside, "wc -l </tmp/counter"); now == before {
			return fmt.Errorf("the counter is still at %s: %s", now,
				f.try("exec", "counter", "--", "cat", "/var/log/out").stdout)
		}
		return nil
	})
	if sockets, _ := f.on(lab.Outside, "ss -Htn state established sport = :"+port); !strings.Contains(sockets,
		floatingAddress) {
		f.t.Errorf("the outgoing connection does not come from the floating address: %s", sockets)
	}
}

// waitForRoles waits until the address has a holder and a standby.
func (f floatingLab) waitForRoles() (roles api.Floating) {
	f.t.Helper()
	f.waitFor("the floating address has a holder and a standby", recoveryTimeout, func() error {
		if roles = f.roles(); roles.Standby == "" {
			return fmt.Errorf("got %+v", roles)
		}
		return nil
	})
	return roles
}

// checkOneHolder checks that exactly one MAC address answers for the address.
func (f floatingLab) checkOneHolder() {
	f.t.Helper()
	out, _ := f.on(lab.Outside,
		"for i in 1 2 3; do busybox arping -b -c 1 -w 1 -I eth0 "+floatingAddress+
			" & done | grep -o '\\[.*\\]' | sort -u")
	if len(strings.Fields(out)) != 1 {
		f.t.Errorf("these answer for the floating address: %q", out)
	}
}

// handOverUnderWebClients moves the address, and nothing else, under clients that never retry.
func (f floatingLab) handOverUnderWebClients(times int) {
	f.t.Helper()
	f.inside("counter",
		"mkdir /www && cd /www && head -c 2000 /dev/urandom >small && head -c 1500000 /dev/urandom >large && httpd "+
			"-h /www")
	clients := f.webClients(floatingAddress + ":8081")
	for range times {
		from := f.roles().Host
		f.vz("host", "cordon", from)
		f.waitFor("the address leaves "+from, recoveryTimeout, func() error {
			if now := f.roles(); now.Host == from {
				return fmt.Errorf("got %+v", now)
			}
			return nil
		})
		f.vz("host", "activate", from)
		clients.waitForProgress()
	}
	f.t.Logf("web clients during %d hand-overs: %+v", times, clients.stop())
}

func (f floatingLab) roles() api.Floating {
	f.t.Helper()
	return *vzJSON[api.Network](f.kit, "network", "show", "inner").Floating
}

// Every host is powered off and on in turn. With two hosts that includes the only voter.
func TestFloatingAddressSurvivesMaintenance(t *testing.T) {
	for _, hosts := range sized([]int{2}, []int{2, 3}) {
		t.Run(fmt.Sprint(hosts, " hosts"), func(t *testing.T) {
			f := newFloatingLab(t, "float", hosts)
			(&fleet{kit: f.kit}).serveHooks()
			clients := []*counter{f.serveCounters("host1")}
			f.handOverUnderWebClients(sized(4, 20))
			if testenv.Long() {
				f.runNginx("web", "--network", "inner", "--publish", "8080:80")
				clients = append(clients, f.webClients(floatingAddress+":8080"))
			}
			f.try("maintain", "--hook", "switch", "--yes") // it loses its host, but the plan continues
			var plans string
			f.waitFor("the maintenance ends", failoverTimeout, func() error {
				if plans = f.try("events", "--type",
					"plan.done,plan.failed,plan.paused").stdout; !strings.Contains(plans, "maintain") {
					return errors.New(plans)
				}
				return nil
			})
			if !strings.Contains(plans, "plan.done") || strings.Contains(plans, "reset") {
				t.Errorf("the maintenance has ended with\n%s", plans)
			}
			f.checkOutgoing()
			for _, c := range clients {
				c.waitForProgress()
				t.Logf("%+v", c.stop())
			}
			if events := f.vz("events", "--type", "floating"); !strings.Contains(events, "handed over") ||
				strings.Contains(events, "taken-over") {
				t.Errorf("the events are:\n%s", events)
			}
		})
	}
}

func TestFloatingAddressSurvivesFaults(t *testing.T) {
	testenv.NeedLong(t)
	f := newFloatingLab(t, "floatfault", 3)
	in := f.serveCounters("host1")
	for _, c := range []struct {
		name  string
		fault func(host string)
		moves bool
	}{
		{
			"restart of the agent",
			func(host string) { f.must(f.lab.Kill(t.Context(), host, false)); f.hold(longerThanALease) }, false,
		},
		{
			"election", func(string) { f.must(f.lab.Kill(t.Context(), f.leader(), false)); f.hold(longerThanALease) },
			false,
		},
		{"stopped agent", f.stopAgent, true},
		{"partition", f.isolate, true},
		{"power failure", f.powerOff, true},
		{"shutdown", func(host string) {
			if r := f.at(host, nil, "shutdown"); r.code != 0 {
				t.Error(r)
			}
			f.powerOff(host)
		}, true},
	} {
		before := f.waitForRoles()
		f.entry = f.otherHost(before.Host)
		if f.show("counter").Host == before.Host {
			f.migrate("counter", before.Standby)
		}
		f.entry = before.Standby
		began := time.Now()
		c.fault(before.Host)
		if c.moves {
			f.waitFor("the address moves", recoveryTimeout, func() error {
				if out, _ := f.on(before.Standby, "ip -o address"); !strings.Contains(out, floatingAddress) {
					return fmt.Errorf("%s has\n%s", before.Standby, out)
				}
				return nil
			})
			t.Logf("%s: the address moved after %.1f s", c.name, time.Since(began).Seconds())
		}
		in.waitForProgress()
		f.checkOutgoing()
		f.checkOneHolder()
		f.repair()
		f.waitFor("all hosts are up", recoveryTimeout, func() error {
			if i := slices.IndexFunc(f.status().Hosts, func(h api.Host) bool { return !h.Alive }); i >= 0 {
				return fmt.Errorf("host %d is down", i+1)
			}
			return nil
		})
		if after := f.waitForRoles(); !c.moves && after.Host != before.Host {
			t.Errorf("%s: the address moved from %s to %s", c.name, before.Host, after.Host)
		}
		f.checkOneHolder()
	}
	f.vz("network", "set", "inner", "--floating", "none")
	f.waitFor("the connection of the removed address is reset", recoveryTimeout, func() error {
		if !in.broken() {
			return fmt.Errorf("the client is at %+v", in.latest())
		}
		return nil
	})
}
