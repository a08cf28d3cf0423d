package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// reservingLab creates a lab whose hosts reserve disk space, as real hosts do.
func reservingLab(t *testing.T, name string, hosts int) *kit {
	t.Helper()
	requireLab(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	o := shared.options(name+"-", hosts)
	o.Reserve = true
	l, err := lab.Up(ctx, o)
	if err != nil {
		t.Fatal(err)
	}
	downAfter(t, l)
	k := &kit{t: t, lab: l}
	k.logAgentsOnFailure()
	return k
}

// TestDiskLimits checks that the limits of a layer and of a volume hold on every host, also after the agent was killed.
func TestDiskLimits(t *testing.T) {
	k := reservingLab(t, "storage", 2)
	k.vz("volume", "create", "files", "--size", "32M")
	k.run("roams", "busybox", "--disk", "64M", "--inodes", "2000", "--host", "host1", "--volume", "files:/srv")
	made := k.inside("roams",
		"mkdir /many; i=0; while [ $i -lt 2100 ] && true > /many/$i; do i=$((i+1)); done 2>/dev/null; rm -r /many; "+
			"echo $i")
	if n, err := strconv.Atoi(made); err != nil || n < 1000 || n > 2000 {
		t.Errorf("a disk of 2000 inodes holds %s files", made)
	}
	fits := func(dir string, size int) bool {
		return k.inside("roams",
			fmt.Sprintf("dd if=/dev/zero of=%[1]s/big bs=1M count=%d conv=fsync 2>/dev/null && echo fits; "+
				"rm -f %[1]s/big; sync", dir, size)) == "fits"
	}
	holds := func(when string) {
		t.Helper()
		df := k.inside("roams", "for d in / /srv; do df -Pm $d | awk 'END { print int($2 / 8 + 0.5) * 8 }'; done")
		if fits("/root", 70) || !fits("/root", 50) || fits("/srv", 40) || !fits("/srv", 24) || df != "64\n32" {
			t.Errorf("%s the limits do not hold; df shows %q", when, df)
		}
	}
	holds("at first")
	k.inside("roams", "dd if=/dev/zero of=/big bs=1M count=90 2>/dev/null; sync")
	k.waitFor("an event says that the disk was full", recoveryTimeout, func() error {
		if output := k.vz("events", "roams"); !strings.Contains(output, "roams's disk was full") {
			return fmt.Errorf("the events are %q", output)
		}
		return nil
	})
	k.mustFail(7, []string{"in use"}, "set", "roams", "--disk", "32M")
	k.vz("migrate", "roams", "host2") // with a full disk
	k.inside("roams", "rm /big; sync; echo a note > /root/note")
	k.killAgent("host2")
	holds("after a migration")
	if k.vz("set", "roams", "--disk", "32M"); fits("/root", 40) {
		t.Error("a smaller limit is not enforced at once")
	}
	k.vz("stop", "roams")
	k.vz("set", "roams", "--disk", "128M", "--unbind", "/srv")
	k.vz("start", "roams")
	if !fits("/root", 100) || fits("/root", 140) {
		t.Error("the limit did not grow at the next start")
	}
	k.checkSnapshotsAndClones("host2")
	if testenv.Long() {
		k.checkSnapshotsAndClones("host1")
	}
}

// checkBindMounts tests containers with bind mounts of host directories. The lab's hosts share this machine's disk.
func (k *kit) checkBindMounts() {
	k.t.Helper()
	dir, err := os.MkdirTemp("/var/tmp", "vzbind")
	if err != nil {
		k.t.Fatal(err)
	}
	k.t.Cleanup(func() { os.RemoveAll(dir) })
	k.run("local", "busybox", "--bind", dir+":/data:ro", "--host", "host1")
	k.run("shared", "busybox", "--bind", dir+":/data:shared", "--host", "host1")
	k.mustFail(2, []string{"directory on one host", "--host"}, "create", "other", "--template", "busybox", "--bind",
		dir+":/data")
	k.mustFail(2, []string{"belongs to the kernel"}, "create", "other", "--template", "busybox", "--bind",
		"/proc/1:/data", "--host", "host1")
	k.inside("shared", "echo one > /data/f; tail -f /data/f > /root/log 2>&1 &")
	k.vz("migrate", "shared", "host2")
	if got := k.inside("shared", "echo two >> /data/f; cat /data/f") + k.inside("local",
		"cat /data/f"); got != "one\ntwoone\ntwo" {
		k.t.Errorf("the shared directory has %q", got)
	}
	k.mustFail(4, []string{"pinned to host1"}, "migrate", "local", "host2")
	k.mustFail(4, []string{"pinned to host1"}, "migrate", "local", "--check-only")
	k.vz("destroy", "-y", "--now", "local")
	k.vz("destroy", "-y", "--now", "shared")
	if b, err := os.ReadFile(filepath.Join(dir, "f")); err != nil || string(b) != "one\ntwo\n" {
		k.t.Errorf("after the containers were destroyed, their directory has %q: %v", b, err)
	}
}

// checkSnapshotsAndClones tests snapshots and clones on a host, with a snapshot that was created there and one that
// migrated there.
func (k *kit) checkSnapshotsAndClones(host string) {
	k.t.Helper()
	if k.show("roams").Host != host {
		k.vz("migrate", "roams", host)
	}
	k.inside("roams", "echo "+host+" > /root/where; ln /root/where /root/same; sync")
	k.vz("snapshot", "create", "roams", host)
	k.inside("roams", "echo later > /root/where; touch /root/more")
	k.vz("clone", "roams", "now", "--start")
	k.vz("clone", "roams", "then", "--start", "--snapshot", host)
	k.vz("snapshot", "switch", "-y", "roams", host)
	const what = "cat /root/where; stat -c %h /root/where; ls /root/more 2>/dev/null; cat /root/note; " +
		"rm -f /root/same /root/where"
	for name, want := range map[string]string{
		"roams": host + "\n2", "then": host + "\n2", "now": "later\n2\n/root/more",
	} {
		if got := k.inside(name, what); got != want+"\na note" {
			k.t.Errorf("on %s %s has %q", host, name, got)
		}
	}
	if host == "host1" {
		k.vz("snapshot", "switch", "-y", "roams", "host2") // this snapshot migrated with the container
		if got := k.inside("roams", "cat /root/where; rm /root/same"); got != "host2" {
			k.t.Errorf("on %s the snapshot of another host has %q", host, got)
		}
	}
	k.vz("clone", "now", "idle")
	if left := k.mounts(host, fmt.Sprintf("/containers/%d/", k.show("idle").ID)); len(left) > 0 {
		k.t.Errorf("on %s a clone that never ran has %v", host, left)
	}
	k.vz("destroy", "-y", "--now", "idle")
	k.vz("reinstall", "-y", "now", "--keep", "/root/more")
	if got := k.inside("now", "ls /root"); got != "more" {
		k.t.Errorf("on %s a reinstalled container has %q", host, got)
	}
	k.vz("destroy", "-y", "--now", "now")
	k.vz("destroy", "-y", "--now", "then")
}

// killAgent kills a host's agent and returns when the next one answers.
func (k *kit) killAgent(host string) {
	k.t.Helper()
	if err := k.lab.Kill(k.t.Context(), host, false); err != nil {
		k.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(k.t.Context(), recoveryTimeout)
	defer cancel()
	if err := k.lab.WaitReady(ctx, host); err != nil {
		k.t.Fatal(err)
	}
}

// TestBindMounts tests a directory that all hosts share, and one that belongs to a single host.
func TestBindMounts(t *testing.T) { sharedLab(t).checkBindMounts() }

// TestDiskRates checks that a direct write to the layer or to a volume waits for the limit.
func TestDiskRates(t *testing.T) {
	k := sharedLab(t)
	k.vz("volume", "create", "slow")
	c := k.run("slow", "busybox", "--disk", "64M", "--write-rate", "1M", "--volume", "slow:/srv")
	k.vz("migrate", "slow", k.otherHost(c.Host))
	for _, file := range []string{"/file", "/srv/file"} {
		began := time.Now()
		k.inside("slow", "dd if=/dev/zero of="+file+" bs=64k count=48 oflag=direct 2>/dev/null")
		if took := time.Since(began); took < 2*time.Second {
			t.Errorf("3 MiB were written to %s in %v, at 1 MiB a second", file, took)
		}
	}

	// A process that always waits for the limit does not block a live migration.
	k.vz("set", "slow", "--read-rate", "8K")
	k.inside("slow", "setsid sh -c 'for i in $(seq 999); do dd if=/file of=/dev/null bs=1M iflag=direct; done' "+
		"</dev/null >/dev/null 2>&1 &")
	k.migrate("slow")
	k.vz("destroy", "-y", "-f", "--now", "slow")
	k.vz("volume", "rm", "-y", "slow")
}
