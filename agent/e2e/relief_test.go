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
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// reliefTimeout is longer than the longest throttle.
const reliefTimeout = 4 * time.Minute

// swell has a container take memory at 20 MiB/s. It must have the traffic program.
func (k *kit) swell(name string, mib int) {
	k.t.Helper()
	k.inside(name, fmt.Sprintf(`rm -f /root/release; : >/root/swell
		setsid sh -c 'traffic swell %d /root/release || echo killed' </dev/null >>/root/swell 2>&1 &`, mib))
}

// waitForSwell waits until the program has reached a stage, and reports whether it was killed instead.
func (k *kit) waitForSwell(name, stage string) (killed bool) {
	k.t.Helper()
	k.waitFor(name+" is "+stage, reliefTimeout, func() error {
		r := k.try("cp", name+":/root/swell", "-") // a command would be a process that the kernel may kill
		killed = strings.Contains(r.stdout, "killed\n")
		if !killed && !strings.Contains(r.stdout, stage+"\n") {
			<-time.After(time.Second / 2)
			return errors.New(r.String())
		}
		return nil
	})
	return killed
}

// eventsSaying returns the events of a type whose message has some text.
func (k *kit) eventsSaying(kind cluster.EventType, text string) []api.Event {
	k.t.Helper()
	events := vzJSON[[]api.Event](k, "events", "--type", string(kind))
	return slices.DeleteFunc(events, func(e api.Event) bool { return !strings.Contains(e.Message, text) })
}

func (k *kit) waitForParked(n int) {
	k.t.Helper()
	k.waitFor(fmt.Sprint(n, " hosts are parked"), planTimeout, func() error {
		hosts := vzJSON[[]api.Host](k, "host", "ls")
		hosts = slices.DeleteFunc(hosts, func(h api.Host) bool { return h.State != cluster.HostParked || h.Alive })
		if len(hosts) != n {
			return fmt.Errorf("%d are", len(hosts))
		}
		return nil
	})
}

// Thirty containers have limits of three times the cluster's memory, and two of five hosts are parked. Four containers
// grow to their limits, which only works if each gets a host of its own.
func TestOvercommittedCluster(t *testing.T) {
	testenv.NeedLong(t)
	for _, relief := range []bool{true, false} {
		t.Run(fmt.Sprint("relief=", relief), func(t *testing.T) { overcommitCluster(t, relief) })
	}
}

func overcommitCluster(t *testing.T, relief bool) {
	k := ownLab(t, "tight", 5, func(o *lab.Options) { o.RAM = 512 << 20 })
	(&fleet{kit: k}).serveHooks()
	k.vz("settings", "set", "--ram-percent", "600", fmt.Sprint("--relief=", relief))
	var all []countedContainer
	for i := range 30 {
		c := k.run(fmt.Sprint("c", i), "busybox", "--ram", "256M", "--cpus", "0", "--disk", "64M",
			"--host", fmt.Sprint("host", i%3+1))
		// With executables on a disk, the kernel may drop and read them for minutes before it kills.
		k.inside(c.Name, "mkdir /ram && mount -t tmpfs ram /ram && ln -s /ram/traffic /bin/traffic")
		k.serve(c, "serve :"+port+" /ram/counter")
		all = append(all, countedContainer{c.Name, k.countEvery(address(c)+":"+port, 100*time.Millisecond)})
	}
	for _, h := range []string{"host4", "host5"} {
		k.vz("host", "set", h, "--power", "command", "--power-hook", "switch")
		k.vz("host", "park", h)
	}
	k.waitForParked(2)

	growers := []string{"c0", "c3", "c6", "c1"} // three of them share a host
	for _, name := range growers {
		k.swell(name, 236)
	}
	kills := 0
	for _, name := range growers {
		if k.waitForSwell(name, "full") {
			kills++
		}
	}
	if !relief {
		if kills == 0 {
			t.Fatal("nothing was killed without relief, so the load proves nothing")
		}
		k.waitFor("an event about the kill", recoveryTimeout, func() error {
			if len(k.eventsSaying(cluster.TypeLimitHit, "its host ran out of memory")) == 0 {
				return errors.New(k.vz("events", "--type", "limit"))
			}
			return nil
		})
		t.Logf("%d of %d growing processes were killed", kills, len(growers))
		return
	}

	for _, name := range growers {
		k.inside(name, ": >/root/release")
		if k.waitForSwell(name, "done") {
			t.Errorf("the process in %s was killed", name)
		}
	}
	t.Log(k.vz("events", "--since", "5m", "--type", "migration"), k.vz("events", "--type", "limit"), k.vz("host", "ls"))
	if k.host("host4").State == cluster.HostParked && k.host("host5").State == cluster.HostParked {
		t.Error("no host was woken")
	}
	k.waitFor("a consolidation", planTimeout, func() error {
		if r := k.try("consolidate", "--park"); r.code != 0 {
			return errors.New(r.String())
		}
		return nil
	})
	k.waitForParked(2)
	if events := k.eventsSaying(cluster.TypeLimitHit, "killed"); len(events) > 0 {
		t.Errorf("processes were killed: %+v", events)
	}
	if events := k.eventsSaying(cluster.TypeLimitHit, "raise --cpus"); len(events) > 0 {
		t.Errorf("a throttle was taken for the container's own limit: %+v", events)
	}
	longest := 0.0
	for _, c := range all {
		longest = max(longest, c.client.latest().GapMS)
	}
	t.Logf("the longest wait of a client was %.0f ms", longest)
	k.checkAllLive(all)
}

// Three containers outgrow the only host while their executables are on a disk. The one with the lowest priority loses
// its process, whether the kernel kills or only thrashes, and the others get all their memory.
func TestHostThatCannotBeRelieved(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "stuck", 1, func(o *lab.Options) { o.RAM = 256 << 20 })
	k.vz("settings", "set", "--ram-percent", "400")
	priorities := map[string]string{"low": "-1", "usual": "0", "high": "1"}
	for name, priority := range priorities {
		c := k.run(name, "busybox", "--cpus", "0", "--priority", priority)
		k.serveCounter(c)
		k.countEvery(address(c)+":"+port, 10*time.Millisecond)
	}
	for name := range priorities {
		k.swell(name, 100)
	}
	for _, name := range []string{"high", "usual"} {
		if k.waitForSwell(name, "full") {
			t.Errorf("the process in %s was killed", name)
		}
	}
	if !k.waitForSwell("low", "done") {
		t.Error("the process in low has survived")
	}
	t.Log(k.vz("events", "--type", "limit"))
}

// hold has a container fill a buffer at once. dd then waits for a reader that never reads.
func (k *kit) hold(name string, mib int) {
	k.t.Helper()
	k.inside(name, fmt.Sprintf(`setsid sh -c 'dd if=/dev/zero bs=%dM count=1 | (head -c 1; : >/root/full; sleep 999)' \
		</dev/null >/dev/null 2>&1 & until [ -e /root/full ]; do sleep 0.05; done`, mib))
}

// A host runs out of memory at once, with no other host to help. The container with the lowest priority loses its
// process, although that is the smallest, and an event blames the host.
func TestLowestPrioritySuffersFirst(t *testing.T) {
	k := ownLab(t, "oom", 1, func(o *lab.Options) { o.RAM = 256 << 20 })
	k.vz("settings", "set", "--ram-percent", "400")
	k.run("safe", "busybox", "--ram", "128M", "--guarantee", "100M", "--cpus", "0")
	k.run("usual", "busybox", "--ram", "200M", "--cpus", "0")
	k.run("low", "busybox", "--ram", "128M", "--priority", "-5", "--cpus", "0")
	k.hold("safe", 85)
	k.hold("low", 60)
	k.hold("usual", 125)

	k.waitFor("an event about the kill", recoveryTimeout, func() error {
		events := k.eventsSaying(cluster.TypeLimitHit, `its host ran out of memory: "dd"`)
		if len(events) != 1 || events[0].Name != "low" {
			return fmt.Errorf("got %+v", events)
		}
		return nil
	})
	k.inside("safe", "pidof dd")
	k.inside("usual", "pidof dd")
}
