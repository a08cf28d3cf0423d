package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate"
	"github.com/vzcluster/vzcluster/runtime/sys/fault"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// useSmallDisk moves a host's data directory to a separate small file system that a test can fill.
func (k *kit) useSmallDisk(host, size string) {
	k.t.Helper()
	k.useFileSystem(host, size, "mkfs.ext4 -q -m 0")
}

// useFileSystem moves a host's data directory to a file system that the command mkfs creates.
func (k *kit) useFileSystem(host, size, mkfs string) {
	k.t.Helper()
	if err := k.lab.Kill(k.t.Context(), host, true); err != nil {
		k.t.Fatal(err)
	}
	// All labs share /var/tmp. The loop device keeps the deleted image until the host is removed.
	out, code := k.on(host, `set -e; data=/var/lib/vzcluster; disk=$(mktemp -p /var/tmp); trap 'rm $disk' EXIT
truncate -s `+size+` $disk; `+mkfs+` $disk; mkdir -p /run/disk
mount -o loop $disk /run/disk; cp -a $data/. /run/disk; mount --move /run/disk $data`)
	if code != 0 {
		k.t.Fatalf("a small disk for %s: %s", host, out)
	}
	if err := k.lab.Start(k.t.Context(), host); err != nil {
		k.t.Fatal(err)
	}
	k.waitForMembers(k.lab.Hosts())
}

// fill fills a host's disk and returns a function that frees the space again.
func (c *crashLab) fill(host string) (free func()) { return c.fillExcept(host, 0) }

// fillExcept is like fill, but leaves some bytes free.
func (c *crashLab) fillExcept(host string, left int) (free func()) {
	c.t.Helper()
	c.on(host,
		fmt.Sprintf("cd /var/lib/vzcluster; cat /dev/zero > ballast; sync; cat /dev/zero >> ballast; "+
			"truncate -s -%d ballast; sync", left))
	return func() {
		c.t.Helper()
		if out, code := c.on(host, "rm -f /var/lib/vzcluster/ballast; sync"); code != 0 {
			c.t.Fatal(out)
		}
		c.waitForSpace(host)
	}
}

// waitForSpace waits until a host no longer reports a full disk.
func (k *kit) waitForSpace(host string) {
	k.t.Helper()
	k.waitFor(host+" is healthy", recoveryTimeout, func() error {
		if h := k.host(host); !h.Healthy {
			return errors.New(h.Unhealthy)
		}
		return nil
	})
}

// checkFull checks that a command has named a full disk. Once the host has reported it, the scheduler refuses first.
func (c *crashLab) checkFull(r result, host, what string) {
	c.t.Helper()
	if isRefused := r.code != 0 && strings.Contains(r.stderr, "out of disk space"); !isRefused {
		c.checkFailure(r, 1, []string{"no space is left", host}, what)
	}
}

// failsWhenFull runs a command that must fail because a host's disk is full, and checks that the container is
// undamaged. It then frees the space, and the command must succeed.
func (c *crashLab) failsWhenFull(host, name string, args ...string) {
	c.t.Helper()
	free := c.fill(host)
	run := func() result {
		if args[len(args)-1] == "-" {
			return c.at(host, bytes.NewReader(busyboxTar(c.t)), args...)
		}
		return c.try(args...)
	}
	what := strings.Join(args, " ")
	c.checkFull(run(), host, what)
	if name != "" {
		c.checkUndamaged(name, what)
	}
	free()
	if r := run(); r.code != 0 {
		c.t.Errorf("%s, with free disk space: %v", what, r)
	}
}

// A large file in a container, and its size.
const (
	bigFile = "/root/big"
	bigSize = 5000000
)

// checkUndamaged checks that a container still has its file and its process, and no incomplete files.
func (c *crashLab) checkUndamaged(name, what string) {
	c.t.Helper()
	if err := c.checkNoLeftovers(c.show(name)); err != nil {
		c.t.Errorf("%s: %v", what, err)
	}
	if got := c.inside(name,
		"ls -A /root; stat -c %s "+bigFile+"; kill -0 $(cat /run/pid) 2>&1"); got != fmt.Sprintf("big\n%d", bigSize) {
		c.t.Errorf("%s: the container has %q", what, got)
	}
}

// commandsWhenFull runs the commands that need disk space on a running container, which must keep running.
func (c *crashLab) commandsWhenFull(name string) {
	c.t.Helper()
	host, other := c.show(name).Host, filepath.Join(c.t.TempDir(), "other")
	if err := os.WriteFile(other, make([]byte, bigSize), 0o600); err != nil {
		c.t.Fatal(err)
	}
	c.inside(name, "sleep 1000000 > /dev/null 2>&1 & echo $! > /run/pid")
	c.failsWhenFull(host, name, "snapshot", "create", name, "whole", "--memory")
	c.failsWhenFull(host, name, "snapshot", "switch", "-y", name, "whole")
	free := c.fill(host)
	c.vz("cp", other, name+":"+bigFile) // the layer has reserved its space
	c.inside(name, "sync")
	free()
	c.failsWhenFull(host, name, "suspend", name)
	free = c.fill(host)
	r := c.try("resume", name)
	free()
	if r.code != 0 { // it may succeed without free space
		c.checkFull(r, host, "resume")
		c.vz("resume", name)
	}
	c.checkUndamaged(name, "resume")
	c.failsWhenFull(host, name, "reinstall", "-y", name, "--keep", bigFile)
}

// TestFullDisk runs commands that need disk space on a full host. Its long form runs all of them, and also fills the
// disk at single steps of commands.
func TestFullDisk(t *testing.T) {
	c := newCrashLabOf(t, "full", 2, "busybox", func(o *lab.Options) { o.Reserve = true })
	if now, err := c.container(); err != nil || now.Host != "host1" {
		c.vz("migrate", c.name, "host1")
	}
	c.useSmallDisk("host2", "400M")
	const small = "small"
	runSmall := strings.Fields("run " + small + " --template busybox --ram 64M --disk 24M --cpus 0.1 --host host2")
	c.subtest(func() {
		defer c.fill("host2")()
		c.checkFull(c.try(runSmall...), "host2", "run")
		if left := c.leftTemplates("host2"); len(left) > 0 {
			c.t.Errorf("a template that did not fit left %v", left)
		}
	})
	c.subtest(func() {
		if c.try("show", small).code != 0 { // the scheduler has refused it
			c.vz(runSmall...)
		}
		c.vz("start", small)
		c.inside(small, fmt.Sprintf("head -c %d /dev/urandom > %s; sync", bigSize, bigFile))
		c.failsWhenFull("host2", "", "snapshot", "create", small, "kept")
		c.failsWhenFull("host2", "", "clone", small, copied)
		c.vz("stop", small)
		free := c.fill("host2")
		r := c.try("start", small)
		free()
		if r.code != 0 { // it may succeed without free space
			c.checkFull(r, "host2", "start")
			c.vz("start", small)
		}
		if got := c.inside(small, "stat -c %s "+bigFile); got != fmt.Sprint(bigSize) {
			c.t.Errorf("the file has %s bytes", got)
		}
	})
	if testenv.Long() {
		c.subtest(func() { c.commandsWhenFull(small) })
	}
	c.subtest(func() {
		c.failsWhenFull("host2", "", "template", "import", "another", "-")
		if left := c.leftTemplates("host2"); len(left) > 0 {
			c.t.Errorf("left over: %v", left)
		}
	})
	for _, args := range [][]string{
		{"destroy", "-y", "-f", "--now", small},
		{"destroy", "-y", "-f", "--now", copied},
		{"template", "rm", "another"},
	} {
		c.vz(args...)
	}
	if !testenv.Long() {
		c.subtest(c.migrateToFull)
		return
	}
	c.fillDiskDuringCommands("host2")
	c.subtest(c.migrateToFull)
	c.subtest(c.returnToFull)
}

// leftTemplates lists the files that interrupted imports have left.
func (c *crashLab) leftTemplates(host string) (left []string) {
	for _, path := range c.templateFiles(host) {
		if strings.Contains(path, "/templates/.") {
			left = append(left, path)
		}
	}
	return left
}

// TestFullDiskOfTheOnlyHost lets a container fill the disk of the only voter, until it fails. Commands that free space
// must still work.
func TestFullDiskOfTheOnlyHost(t *testing.T) {
	k := ownLab(t, "only", 1)
	k.useSmallDisk("host1", "300M")
	k.run("greedy", "busybox", "--cpus", "0.2")
	k.run("modest", "busybox")
	k.inside("modest", "head -c 5000000 /dev/urandom > /root/big")
	k.vz("snapshot", "create", "modest", "old")
	k.waitFor("greedy has failed", time.Minute, func() error {
		k.try("exec", "greedy", "--", "sh", "-c", "cat /dev/zero >> /big; sync")
		if c := k.show("greedy"); c.State != cluster.Failed || !strings.Contains(c.Detail, "the host's disk is full") {
			return fmt.Errorf("it is %s: %s", c.State, c.Detail)
		}
		return nil
	})
	k.killAgent("host1")
	k.waitForMembers(k.lab.Hosts())
	k.mustFail(1, []string{"no space is left", "host1"}, "snapshot", "create", "modest", "new")
	k.vz("snapshot", "rm", "modest", "old")
	k.vz("stop", "--force", "modest")
	k.vz("destroy", "-y", "-f", "--now", "greedy")
	k.vz("start", "modest")
	k.waitForSpace("host1")
	k.run("another", "busybox")
}

func TestDrainOfTheOnlyVoterWithAFullDisk(t *testing.T) {
	k := ownLab(t, "leave-full", 2)
	k.moveDataDirectory("host1")
	k.run("web", "busybox", "--host", "host1", "--disk", "32M")
	k.inside("web", "touch /dev/shm/mark")
	k.fillOwnDisk("host1")
	k.waitForText("host1 is unhealthy: its disk is full", "status")
	k.fillOwnDisk("host1")
	k.vz("host", "drain", "-y", "host1")
	k.inside("web", "cat /dev/shm/mark")
}

// migrateToFull migrates a container to a host whose disk is full from the start, or becomes full at a failpoint. It
// tests one failpoint, or all in a long run.
func (c *crashLab) migrateToFull() {
	free := c.fill("host2")
	c.checkFailure(c.try("migrate", c.name, "host2"), 7, []string{"host2"}, "migrate to a full host")
	free()
	points := []migrate.Failpoint{migrate.FailpointTargetCopy}
	if testenv.Long() {
		points = slices.DeleteFunc(migrate.Failpoints(),
			func(p migrate.Failpoint) bool { return !strings.HasPrefix(string(p), "target.") })
	}
	for _, point := range points {
		hostOf, h := roles{"source": "host1", "target": "host2"},
			injection{role: "target", point: string(point), action: fault.Hold}
		what, began := "the disk is full from "+h.point+" on", time.Now()
		c.arm(hostOf, h)
		ended := make(chan result, 1)
		go func() { ended <- c.try("migrate", c.name, "host2") }()
		c.awaitHold(hostOf, h, ended)
		free := c.fill("host2")
		c.release(hostOf, h)
		r := <-ended
		free()
		if outcome := c.waitForOutcome(what, stableTime); outcome != "continued" {
			c.t.Errorf("%s: the outcome is %s", what, outcome)
		}
		c.t.Logf("%s: %d, %q, %.1f s", what, r.code, r.stderr, time.Since(began).Seconds())
		if r.code == 0 { // it needed no more space
			c.vz("migrate", c.name, "host1")
			continue
		}
		c.checkFailure(r, 1, []string{"no space is left", "host2"}, what)
	}
	c.vz("migrate", c.name, "host2")
	c.client.waitForProgress()
}

// returnToFull migrates a container away from a nearly full host and back. The cache for its return must not block
// the return.
func (c *crashLab) returnToFull() {
	c.vz("set", c.name, "--ram", "256M")
	c.inside(c.name,
		"head -c 60000000 /dev/urandom > /root/large; sync; mkfifo /run/in; dd if=/dev/urandom bs=30M count=1 "+
			"iflag=fullblock 1<>/run/in 2>/dev/null </dev/null & head -c 1 /run/in >/dev/null")
	defer c.fillExcept("host2", 55<<20)()
	c.vz("migrate", c.name, "host1")
	c.vz("migrate", c.name, "host2")
	c.client.waitForProgress()
}
