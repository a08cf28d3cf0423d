package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// breakFileSystem makes the ext4 on a directory read-only as an error of its disk would, also while it is in use.
func (k *kit) breakFileSystem(host, dir string) {
	k.t.Helper()
	k.mustOn(host, `device=$(findmnt -n -t ext4 -o SOURCE --mountpoint `+dir+` | tail -1)
		case $device in /dev/loop*) ;; *) exit 1;; esac
		mount -o remount,errors=remount-ro `+dir+`; echo test >/sys/fs/ext4/${device#/dev/}/trigger_fs_error`)
}

// waitForOutput waits until the output of a command has a text, or no longer has it.
func (k *kit) waitForOutput(text string, has bool, args ...string) {
	k.t.Helper()
	k.waitFor(fmt.Sprintf("%v has %q: %t", args, text, has), recoveryTimeout, func() error {
		if r := k.try(args...); strings.Contains(r.String(), text) != has {
			return fmt.Errorf("%s", r)
		}
		return nil
	})
}

func (k *kit) waitUntilRunning(name, host string) {
	k.t.Helper()
	k.waitFor(name+" runs on "+host, recoveryTimeout, func() error {
		if c := k.show(name); c.State != cluster.Running || c.Host != host {
			return fmt.Errorf("it is %s on %s: %s", c.State, c.Host, c.Detail)
		}
		return nil
	})
}

func (k *kit) mustRefuse(text string, args ...string) {
	k.t.Helper()
	if r := k.try(args...); r.code == 0 || !strings.Contains(r.String(), text) {
		k.t.Errorf("%v should fail with %q: %s", args, text, r)
	}
}

func TestContainersLeaveAReadOnlyPool(t *testing.T) {
	testenv.NeedLong(t)
	k := poolLab(t, "pool-ro")
	k.vz("snapshot", "create", "db", "first")
	k.inside("db", "echo two >/file; echo two >/data/file; sync -f /; sync -f /data")
	others := []string{"stopped", "failed", "moved", "drained"}
	for _, name := range others {
		k.run(name, "busybox", "--host", "host1", "--disk", "16M", "--storage", "fast")
		k.inside(name, "echo kept >/file; sync -f /")
	}
	k.vz("snapshot", "create", "moved", "first")
	k.vz("stop", "stopped")
	k.breakFileSystem("host1", poolDir)
	k.waitForOutput("storage pool fast has a fault", true, "status")
	if c := k.run("new", "busybox", "--disk", "16M", "--storage", "fast"); c.Host != "host2" {
		t.Errorf("a new container is on %s", c.Host)
	}
	k.try("exec", "failed", "--", "sh", "-c", "echo lost >/other; sync -f /")
	k.waitForOutput("its disk has failed", true, "show", "failed")

	k.mustRefuse("storage pool fast is read-only", "migrate", "db", "host2", "--mode", "live")
	k.vz("migrate", "db", "host2")
	k.expectFiles("db", "two")
	k.vz("snapshot", "switch", "-y", "db", "first")
	k.expectFiles("db", "one")
	k.vz("migrate", "stopped", "host2")
	k.vz("start", "stopped")
	k.vz("migrate", "failed", "host2")
	k.vz("migrate", "moved", "--storage", "local")
	k.waitUntilRunning("moved", "host1")
	k.vz("snapshot", "switch", "-y", "moved", "first")
	k.vz("host", "drain", "host1")
	for _, name := range others {
		k.waitUntilRunning(name, "host2")
		if got := k.inside(name, "cat /file"); got != "kept" {
			t.Errorf("%s has %q", name, got)
		}
	}

	k.waitFor("the disks are released", recoveryTimeout, func() error {
		if out, code := k.on("host1", "umount "+poolDir); code != 0 {
			return fmt.Errorf("%s", out)
		}
		return nil
	})
	k.mustOn("host1", "mount -o loop /var/lib/vzcluster/pool.disk "+poolDir)
	k.waitForOutput("has a fault", false, "status")
}

func TestContainersLeaveAReadOnlyLocalPool(t *testing.T) {
	testenv.NeedLong(t)
	const dir = "/var/lib/vzcluster/containers"
	k := ownLab(t, "local-ro", 2)
	k.mustOn("host1", "cd /var/lib/vzcluster; truncate -s 1G local.disk; mkfs.ext4 -q local.disk; mkdir -p "+dir+
		"; mount -o loop local.disk "+dir)
	k.restartAgent("host1")
	k.run("web", "busybox", "--host", "host1", "--disk", "16M")
	k.inside("web", "echo kept >/file; sync -f /")
	k.breakFileSystem("host1", dir)
	k.waitForOutput("storage pool local has a fault", true, "status")
	k.waitForOutput("fault on host1", true, "storage", "ls")
	k.mustRefuse("storage pool local", "run", "new", "--template", "busybox", "--host", "host1")
	k.vz("migrate", "web", "host2")
	if got := k.inside("web", "cat /file"); got != "kept" {
		t.Errorf("web has %q", got)
	}
}

func TestDisksOfALostPoolBecomeOrphans(t *testing.T) {
	testenv.NeedLong(t)
	k := poolLab(t, "pool-lost")
	k.vz("stop", "db")
	k.mustOn("host1", "umount -l "+poolDir)
	k.vz("destroy", "--yes", "--now", "db")
	k.vz("volume", "rm", "-y", "data")
	k.mustRefuse("--force", "storage", "rm", "fast")
	k.vz("storage", "rm", "fast", "--force")
	k.mustOn("host1", "mount -t tmpfs new "+poolDir)
	k.vz("storage", "create", "fast", "--dir", poolDir)

	k.mustOn("host1", "mount -o loop /var/lib/vzcluster/pool.disk "+poolDir)
	k.waitFor("the layer and the volume are orphans", recoveryTimeout, func() error {
		if found := vzJSON[[]any](k, "orphan", "ls"); len(found) != 2 {
			return fmt.Errorf("the orphans are %+v", found)
		}
		return nil
	})
	if n := k.expectDisks("host1"); n != 2 {
		t.Errorf("host1 has %d disks", n)
	}
}

func TestNearlyFullPoolRefusesWhatNeedsSpace(t *testing.T) {
	testenv.NeedLong(t)
	backups := sharedDir(t)
	k := poolLab(t, "pool-full")
	k.run("thin", "busybox", "--host", "host1", "--disk", "0", "--storage", "fast")
	k.run("away", "busybox", "--host", "host2", "--disk", "16M", "--storage", "fast")
	k.run("home", "busybox", "--host", "host1", "--disk", "16M")
	k.vz("snapshot", "create", "db", "first")
	k.vz("backup", "target", "add", "nas", backups+"/nas")
	backup := k.backUp("db")
	k.mustOn("host1", "cd "+poolDir+"; fallocate -l $(($(df -B1 --output=avail . | tail -1) - 150000000)) filler")
	k.waitForOutput("warning on host1", true, "storage", "ls")

	for _, args := range [][]string{
		{"run", "new", "--template", "busybox", "--disk", "0", "--storage", "fast", "--host", "host1"},
		{"set", "db", "--disk", "40M"},
		{"volume", "resize", "data", "20M"},
		{"snapshot", "create", "db", "second"},
		{"clone", "db", "copy", "--host", "host1"},
		{"backup", "create", "thin"},
		{"backup", "restore", backup, "--name", "restored", "--host", "host1"},
		{"migrate", "away", "host1"},
		{"migrate", "home", "--storage", "fast"},
	} {
		k.mustRefuse("storage pool fast", args...)
	}
	k.inside("thin", "dd if=/dev/zero of=/file bs=1M count=20 conv=fsync")

	k.vz("restart", "db")
	k.vz("snapshot", "rm", "-y", "db", "first")
	k.migrate("db", "host2")
	k.vz("migrate", "thin", "--storage", "local")
	k.mustOn("host1", "rm "+poolDir+"/filler")
	k.waitForOutput("warning on host1", false, "storage", "ls")
	k.migrate("away", "host1")
}
