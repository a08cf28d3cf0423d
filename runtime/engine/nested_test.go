package engine_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

func newNestingHost(t *testing.T) (*host, runtime.Spec) {
	h, s := newHost(t)
	s.Nesting = true
	must(t, h.Lifecycle.Start(t.Context(), s))
	return h, s
}

// wantObstacles fails unless the scan has obstacles with these texts, or none if there are no texts.
func (h *host) wantObstacles(s runtime.Spec, texts ...string) {
	h.Helper()
	scan, err := h.Migration.Scan(s.ID)
	must(h.T, err)
	found := strings.Join(scan.Network, "\n")
	for _, p := range scan.Processes {
		for _, o := range p.Obstacles {
			found += fmt.Sprintf("%s: %s\n", p.Nested, o.What)
		}
	}
	if len(texts) == 0 && found != "" {
		h.Errorf("it has obstacles:\n%s", found)
	}
	for _, text := range texts {
		if !strings.Contains(found, text) {
			h.Errorf("no obstacle says %q:\n%s", text, found)
		}
	}
}

// wantSameAfterRestores compares the output of a script before and after two checkpoints.
func (h *host) wantSameAfterRestores(s runtime.Spec, script string) {
	h.Helper()
	h.wantObstacles(s)
	want := h.run(script)
	for range 2 {
		must(h.T, h.Suspender.Suspend(h.Context(), s))
		must(h.T, h.Lifecycle.Start(h.Context(), s))
	}
	if got := h.run(script); got != want {
		h.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestNestedPIDNamespaceIsKept(t *testing.T) {
	h, s := newNestingHost(t)
	h.enterState(s, "pid-namespace")
	h.wantObstacles(s)
	h.checkStateAfterRestores(s)
}

func TestNestedNamespacesAreKept(t *testing.T) {
	for _, state := range []string{"cgroup-namespace", "ipc-namespaces"} {
		t.Run(state, func(t *testing.T) {
			h, s := newHost(t)
			h.enterState(s, state)
			h.wantObstacles(s)
			h.checkStateAfterRestores(s)
		})
	}
}

func TestNestedNetworksAreKept(t *testing.T) {
	h, s := newNestingHost(t)
	h.run(serviceFunction + `ip link add br0 type bridge; ip link set br0 up
		for n in 1 2; do
			service n$n -n "ip link set lo up; echo 7$n >/proc/sys/net/ipv4/ip_default_ttl"
			pid=$(cat /n$n.pid); touch /net$n; mount -o bind /proc/$pid/ns/net /net$n
			ip link add outer$n type veth; ip link set outer$n master br0; ip link set outer$n up
			ip link set veth0 netns $pid
			nsenter -n/net$n sh -ec "ip link set veth0 up; ip addr add 10.9.0.$n/24 dev veth0"
		done
		mkfifo /in /out
		setsid nsenter -n/net1 nc -l -p 7 -e cat </dev/null >/dev/null 2>&1 &
		setsid nsenter -n/net2 sh -c 'until nc 10.9.0.1 7; do usleep 10000; done' <>/in 1<>/out 2>/dev/null &
		echo first >/in; head -n 1 /out`)
	h.wantSameAfterRestores(s, `set -e; echo again >/in; timeout 30 head -n 1 /out
		for n in 1 2; do
			nsenter -n/net$n sh -c 'ip -4 addr; ip link | grep ether; ip route; cat /proc/sys/net/ipv4/ip_default_ttl'
		done`)

	hasPeer := func() bool {
		a, err := h.Sleeper.Activity(s.ID, nil)
		must(t, err)
		return a.Peer.IsValid()
	}
	if hasPeer() {
		t.Error("a connection between nested containers keeps the container awake")
	}
	h.run("nsenter -n/net2 ip addr del 10.9.0.2/24 dev veth0")
	if !hasPeer() {
		t.Error("a connection of a nested container with a foreign address is no activity")
	}
}

// mountOverlay does what Docker does for an image with many layers.
const mountOverlay = `mkdir -p /merged /var/lib/docker/layers; cd /var/lib/docker/layers
	mkdir -p l base/diff id/diff id/work id/merged; ln -s ../base/diff l/A
	for name in read copied deleted watched; do echo $name >base/diff/$name; done
	chmod 555 id/diff
	mount -t overlay -o userxattr,volatile,lowerdir=l/A,upperdir=id/diff,workdir=id/work overlay id/merged
	mount -o bind id/merged /merged; cd /merged
	`

func TestNestedOverlayIsKept(t *testing.T) {
	h, s := newNestingHost(t)
	h.run(serviceFunction + mountOverlay + `rm deleted
		service user -m 'exec 3<read 4>new 5>gone; echo new >&4; echo gone >&5; rm gone'`)
	h.wantSameAfterRestores(s, `set -e; cd /proc/$(cat /user.pid)/fd; cat 3 4 5; stat -L -c %i 3 4; ls /merged
		stat -c %d /var/lib/docker`)
}

func TestFilesThatANestedOverlayWouldChangeAreRefused(t *testing.T) {
	h, s := newNestingHost(t)
	h.run(serviceFunction + mountOverlay + `service one -m 'exec 3>>copied'
		service two -m 'exec 3<deleted; rm deleted'`)
	h.enterState(s, "watch-overlay")
	h.wantObstacles(s, "/merged/copied, which was copied up", "/merged/deleted, which was deleted", "with inotify")
}

// startNested starts a PID namespace whose parent is no known program.
const startNested = `setsid unshare -p sh -c 'setsid sleep 999 & echo $! >/nested.pid' </dev/null >/dev/null 2>&1 &
	until [ -s /nested.pid ]; do usleep 1000; done
	`

// runcState prints the state file for that process.
const runcState = `pid=$(cat /nested.pid)
	echo "{\"id\":\"web\",\"init_process_pid\":$pid,\"init_process_start\":$(cut -d ' ' -f 22 /proc/$pid/stat)}"`

func TestNestedContainerThatCouldNotBeEnteredIsRefused(t *testing.T) {
	h, s := newNestingHost(t)
	h.run(strings.Replace(startNested, "sleep 999", "httpd -f -u 7:7", 1) +
		"until grep -q '^Uid:.7' /proc/$(cat /nested.pid)/status; do usleep 1000; done\n" +
		"mkdir -p /run/runc/web; " + runcState + " >/run/runc/web/state.json")
	h.wantObstacles(s, "web: it has changed its user")
}

func TestRuntimeGetsTheNewStartTime(t *testing.T) {
	h, s := newNestingHost(t)
	h.run(startNested)
	h.wantObstacles(s, "a runtime whose state vzcluster does not know")

	h.run("mkdir -p /run/runc/web; " + runcState + " >/elsewhere; ln -s /elsewhere /run/runc/web/state.json")
	h.wantObstacles(s, "a runtime whose state vzcluster does not know")

	h.run("rm /run/runc/web/state.json; cp /elsewhere /run/runc/web/state.json")
	h.wantSameAfterRestores(s, runcState+" | cmp - /run/runc/web/state.json")
}

func TestPausedProcessesAreRefused(t *testing.T) {
	h, s := newNestingHost(t)
	h.run(serviceFunction + `mkdir /v2; mount -t cgroup2 none /v2; mkdir /v2/unit
		service paused -u true; cat /paused.pid >/v2/unit/cgroup.procs; echo 1 >/v2/unit/cgroup.freeze`)
	h.wantObstacles(s, "it is paused")
	if err := h.Suspender.Suspend(t.Context(), s); err == nil || !strings.Contains(err.Error(), "is paused") {
		t.Errorf("the suspend must name the paused cgroup, but got: %v", err)
	}
}
