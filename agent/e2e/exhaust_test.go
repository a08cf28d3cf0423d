package e2e

import (
	"bufio"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// A container that uses up a kernel resource gets no more than its share, and its neighbour keeps working.
func TestContainerCannotExhaustItsHost(t *testing.T) {
	runAlone(t) // labs share the kernel and use the same user IDs, so their containers share the inotify limits
	k := sharedLab(t)
	greedy := k.run("greedy", "busybox", "--host", "host1", "--cpus", "1")
	neighbour := k.run("neighbour", "busybox", "--host", "host1", "--cpus", "1")
	for _, c := range []api.Container{greedy, neighbour} {
		k.copyProgram(c, shared.traffic, "/bin/traffic")
	}
	k.checkBootLogIsBounded()
	k.checkHandlesAreBounded("after the start")
	k.migrate("greedy", "host2")
	k.migrate("neighbour", "host2")
	k.checkHandlesAreBounded("after a migration")
	k.vz("suspend", "greedy")
	k.vz("resume", "greedy")
	k.checkHandlesAreBounded("after a resume")
	k.checkConntrackIsBounded("host2", greedy, neighbour)
}

// The kernel allows a million watches, so this test takes longer.
func TestAccessWatchesAreBounded(t *testing.T) {
	testenv.NeedLong(t)
	runAlone(t) // labs share the kernel and use the same user IDs, so their containers share the inotify limits
	k := sharedLab(t)
	for _, name := range []string{"greedy", "neighbour"} {
		k.copyProgram(k.run(name, "busybox", "--host", "host1", "--ram", "1G", "--cpus", "1"), shared.traffic,
			"/bin/traffic")
	}
	limit := k.sysctl("fs/inotify/max_user_watches", 1<<21)
	got, release := k.take("greedy", "watches", limit+1)
	defer release()
	if got != limit {
		t.Errorf("the container got %d watches, want %d", got, limit)
	}
	k.checkTakes("another user of the container", 0, "--user", "1000", "greedy", "--", "traffic", "take",
		"watches", "10")
	k.checkTakes("the neighbour", 10, "neighbour", "--", "traffic", "take", "watches", "10")
}

// sysctl reads a limit of this machine. It skips the test if reaching the limit would take more than most objects.
func (k *kit) sysctl(name string, most int) int {
	k.t.Helper()
	b, err := os.ReadFile("/proc/sys/" + name)
	if err != nil {
		k.t.Fatal(err)
	}
	n, _ := strconv.Atoi(strings.TrimSpace(string(b)))
	if n > most {
		k.t.Skipf("%s is %d, which is too high to reach in a test", name, n)
	}
	return n
}

// take makes a container hold up to most kernel objects until release is called.
func (k *kit) take(name, kind string, most int) (got int, release func()) {
	k.t.Helper()
	cmd := k.command(k.t.Context(), k.entryHost(), "exec", name, "--", "traffic", "take", kind, strconv.Itoa(most))
	in, _ := cmd.StdinPipe()
	out, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		k.t.Fatal(err)
	}
	if _, err := fmt.Fscan(out, &got); err != nil {
		k.t.Fatalf("%s failed to take %s: %v, %v", name, kind, err, cmd.Wait())
	}
	return got, func() { in.Close(); _ = cmd.Wait() }
}

// checkTakes runs `traffic take` with exec, and checks how many objects it gets.
func (k *kit) checkTakes(who string, want int, exec ...string) {
	k.t.Helper()
	if got := strings.TrimSpace(k.vz(append([]string{"exec"}, exec...)...)); got != strconv.Itoa(want) {
		k.t.Errorf("%s got %s, want %d: %v", who, got, want, exec)
	}
}

func (k *kit) checkHandlesAreBounded(when string) {
	k.t.Helper()
	k.inside("greedy", "mount -o remount,max=1000 /dev/pts; echo 100000 >/proc/sys/user/max_inotify_instances; true")
	for kind, limit := range map[string]int{
		"instances": k.sysctl("fs/inotify/max_user_instances", 16384), "terminals": 256,
	} {
		got, release := k.take("greedy", kind, limit+10)
		if got > limit || got < limit-10 { // the kernel frees inotify instances with a delay
			k.t.Errorf("%s the container got %d %s, want %d", when, got, kind, limit)
		}
		for _, other := range [][]string{{"--user", "1000", "greedy", "--"}, {"greedy", "--", "unshare", "-Ur"}} {
			out := k.vz(append(append([]string{"exec"}, other...), "traffic", "take", kind, "50")...)
			if more, err := strconv.Atoi(strings.TrimSpace(out)); err != nil || got+more > limit {
				k.t.Errorf("%s the container got %d %s, and %s more with %v", when, got, kind, out, other)
			}
		}
		k.checkTakes(when+" the neighbour", 10, "neighbour", "--", "traffic", "take", kind, "10")
		release()
	}
}

func (k *kit) checkBootLogIsBounded() {
	k.t.Helper()
	k.inside("greedy", "yes line | head -c 8000000 >>/dev/kmsg; echo last >>/dev/kmsg")
	k.waitFor("the boot log is trimmed", recoveryTimeout, func() error {
		if kib, _ := strconv.Atoi(k.inside("greedy", "du -k /dev/kmsg | cut -f1")); kib == 0 || kib > 1200 {
			return fmt.Errorf("it takes %d KiB", kib)
		}
		return nil
	})
	if log := k.vz("logs", "greedy"); len(log) != 1<<20 || !strings.HasSuffix(log, "line\nlast\n") ||
		strings.Contains(log, "\x00") {
		k.t.Errorf("logs printed %d bytes that end with %q", len(log), log[max(0, len(log)-20):])
	}
	follow := k.command(k.t.Context(), k.entryHost(), "logs", "-f", "greedy")
	out, _ := follow.StdoutPipe()
	if err := follow.Start(); err != nil {
		k.t.Fatal(err)
	}
	defer func() { _, _ = follow.Process.Kill(), follow.Wait() }()
	lines := bufio.NewScanner(out)
	for _, want := range []string{"last", "later"} {
		for lines.Text() != want {
			if !lines.Scan() {
				k.t.Fatalf("logs -f ended before the line %q", want)
			}
		}
		k.inside("greedy", "yes line | head -c 2000000 >>/dev/kmsg; echo later >>/dev/kmsg")
	}
}

func (k *kit) checkConntrackIsBounded(host string, greedy, neighbour api.Container) {
	k.t.Helper()
	limit := k.sysctl("net/netfilter/nf_conntrack_max", 1<<19) / 16
	to, _, _ := strings.Cut(k.host(host).Address, ":")
	entries := func(c api.Container) int {
		out, _ := k.on(host, fmt.Sprintf("grep -c 'udp.* src=%s dst=%s .*UNREPLIED' /proc/net/nf_conntrack",
			address(c), to))
		n, _ := strconv.Atoi(out)
		return n
	}
	for _, c := range []api.Container{greedy, neighbour} {
		k.inside(c.Name, "ping -c 1 -W 10 "+to+" || true") // datagrams are dropped while ARP is pending
	}
	k.inside(greedy.Name, fmt.Sprintf("traffic take %s %d", to, limit+limit/4))
	k.inside(neighbour.Name, "traffic take "+to+" 10")
	if n := entries(greedy); n > limit+limit/10 || n == 0 {
		k.t.Errorf("the container has %d conntrack entries on %s, want at most %d", n, host, limit)
	}
	if n := entries(neighbour); n != 10 {
		k.t.Errorf("the neighbour has %d conntrack entries on %s, want 10", n, host)
	}
}
