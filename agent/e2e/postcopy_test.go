package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/fault"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// memoryChecker holds 16 MB, compares their checksum repeatedly with the first one, and logs each result.
const memoryChecker = `x=$(head -c 12000000 /dev/urandom | base64)
is=$(echo "$x" | md5sum)
while :; do
	now=$(echo "$x" | md5sum)
	[ "$now" = "$is" ] && echo same >> /var/log/held || echo "$is became $now, ${#x} bytes, then $(echo "$x" | md5sum)" >> /var/log/held
	sleep 1
done
`

// TestPostCopy migrates a container that resumes on the target before its memory has arrived. It kills each process
// that is needed until then. The container must have its old memory, or be restarted from disk and report that.
func TestPostCopy(t *testing.T) {
	if b, err := os.ReadFile("/proc/sys/vm/unprivileged_userfaultfd"); err != nil ||
		strings.TrimSpace(string(b)) != "1" {
		testenv.Missing(t, "vm.unprivileged_userfaultfd is not 1: run `vzcluster setup --post-copy`")
	}
	c := newCrashLab(t, "later", 3)
	// The shell holds several copies of its variable while it compares.
	c.vz("set", c.name, "--ram", "512M", "--cpus", "1")
	c.inside(c.name, "cat > /root/hold <<'END'\n"+memoryChecker+
		"END\necho 'sh /root/hold </dev/null >/dev/null 2>&1 &' >> /etc/rc; sh /root/hold </dev/null >/dev/null 2>&1 &")
	c.checkMemory()
	for range sized(1, 2) {
		live, later := c.migrate(c.name, "--mode", cluster.ModeLive), c.migrate(c.name, "--mode", cluster.ModePostCopy)
		t.Logf("downtime: %.0f ms live, %.0f ms with post-copy, %v", live.DowntimeMS, later.DowntimeMS, later.Phases)
		if later.Mode != cluster.ModePostCopy {
			t.Errorf("the container was migrated %s", later.Mode)
		}
		c.checkMemory()
	}
	if c.client.broken() {
		t.Error("its connection was lost")
	}
	mode := scenario{name: "post-copy", mode: cluster.ModePostCopy}
	faults := []injection{
		{role: "target", point: "target.postcopy", action: fault.Kill},
		{role: "source", point: "source.resumed", action: fault.Kill},
		{role: "target", point: "target.postcopy", action: fault.Fail},
		// The memory arrives while the copy is still held.
		{role: "target", point: "target.resuming", action: fault.Fail},
		{role: "target", point: "target.complete", action: fault.Kill},
	}
	for _, h := range sized(faults[:1], faults) {
		c.subtest(func() {
			outcome := c.runCase(crashCase{scenario: mode, injection: h}, longStableTime)
			c.t.Logf("%s: %s", h, outcome)
			if want := map[bool]string{true: "restarted", false: "continued"}[h.point == "target.postcopy" &&
				h.action == fault.Kill]; outcome != want {
				c.t.Errorf("%s: the outcome is %s", h, outcome)
			}
			c.checkMemory()
		})
	}
	c.subtest(c.breakConnection)
	if !testenv.Long() {
		return
	}
	c.subtest(c.killGuard)
	c.subtest(func() {
		apart := partitions()[0] // partition source and target for a while
		c.t.Log(apart.name, ": ", c.runPartitionCase("post-copy", cluster.ModePostCopy,
			injection{"target", "target.postcopy", 1, fault.Hold}, apart))
		c.checkMemory()
	})
}

// holdWithoutMemory starts a post-copy migration. It holds the target while the copy runs without most of its memory,
// until release.
func (c *crashLab) holdWithoutMemory() (roles, injection) {
	hostOf, h := c.assignRoles(), injection{role: "target", point: "target.postcopy", action: fault.Hold}
	c.detector.reset()
	c.arm(hostOf, h)
	op := make(chan string, 1)
	go func() { op <- c.startMigration(hostOf, cluster.ModePostCopy) }()
	if !c.awaitPoint(hostOf, crashCase{injection: h}, op) {
		c.disarm()
		c.t.Fatalf("%s is not reached", h)
	}
	return hostOf, h
}

// breakConnection resets the connections between the two hosts while the copy lacks memory. The rest must arrive over a
// new connection.
func (c *crashLab) breakConnection() {
	hostOf, h := c.holdWithoutMemory()
	defer c.disarm()
	cut, code := c.on(hostOf["source"], "ss -HKnt state established dst "+c.lab.Address(hostOf["target"]))
	if code != 0 || strings.TrimSpace(cut) == "" {
		c.t.Errorf("no connection was cut: %s", cut)
	}
	c.release(hostOf, h)
	if outcome := c.waitForOutcome("the connection is cut", longStableTime); outcome != "continued" {
		c.t.Errorf("the outcome is %s", outcome)
	}
	c.checkMemory()
}

// killGuard kills the memory guard of a copy that lacks memory.
func (c *crashLab) killGuard() {
	hostOf, h := c.holdWithoutMemory()
	defer c.disarm()
	guards := c.guards()
	if len(guards) != 1 {
		c.t.Errorf("there are guards %v", guards)
	}
	for _, pid := range guards {
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
	ct, err := c.container()
	if err != nil {
		c.t.Fatal(err)
	}
	c.waitFor("the copy is killed", recoveryTimeout, func() error { // before its memory can arrive
		if left, _ := c.on(hostOf["target"],
			fmt.Sprintf("cat /sys/fs/cgroup/vz/%d/cgroup.procs /sys/fs/cgroup/pids/vz/%[1]d/cgroup.procs 2>/dev/null",
				ct.ID)); left != "" {
			return errors.New("it has processes")
		}
		return nil
	})
	c.release(hostOf, h)
	if outcome := c.waitForOutcome("the guard is killed", longStableTime); outcome != "restarted" {
		c.t.Errorf("the outcome is %s", outcome)
	}
	c.checkMemory()
}

// guards returns the pids of the lab's memory guards.
func (c *crashLab) guards() (pids []int) {
	all, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, path := range all {
		line, _ := os.ReadFile(path) // empty if the process has exited
		groups, _ := os.ReadFile(filepath.Join(filepath.Dir(path), "cgroup"))
		if strings.Contains(string(line), "\x00memory-guard\x00") &&
			strings.Contains(string(groups), "/vzlab-"+c.lab.Name()+"/") {
			if pid, err := strconv.Atoi(filepath.Base(filepath.Dir(path))); err == nil {
				pids = append(pids, pid)
			}
		}
	}
	return pids
}

// checkMemory waits for two more comparisons of memoryChecker, and fails if any found a difference.
func (c *crashLab) checkMemory() {
	c.t.Helper()
	before := strings.Count(c.inside(c.name, "cat /var/log/held || :"), "same")
	c.waitFor("its memory is compared", 2*recoveryTimeout, func() error {
		held := c.inside(c.name, "cat /var/log/held || :")
		if strings.Contains(held, "became") {
			c.t.Fatalf("its memory has changed: %s", held)
		}
		if n := strings.Count(held, "same"); n < before+2 {
			return errors.New(fmt.Sprint(n, " times until now"))
		}
		return nil
	})
	if guards := c.guards(); len(guards) > 0 {
		c.t.Errorf("guards are left: %v", guards)
	}
}
