package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/lab"
)

// poolDir is where each host mounts a file system of its own.
const poolDir = "/run/fast"

// poolLab returns two hosts with the storage pool "fast", and the container db with a volume in it.
func poolLab(t *testing.T, name string) *kit {
	k := ownLab(t, name, 2, func(o *lab.Options) { o.Reserve = true })
	for _, host := range k.lab.Hosts() {
		k.mustOn(host, `cd /var/lib/vzcluster; truncate -s 2G pool.disk; mkfs.ext4 -q pool.disk
			mkdir `+poolDir+`; mount -o loop pool.disk `+poolDir)
	}
	k.vz("storage", "create", "fast", "--dir", poolDir)
	k.vz("volume", "create", "data", "--size", "16M", "--storage", "fast")
	k.run("db", "busybox", "--host", "host1", "--disk", "32M", "--storage", "fast", "-v", "data:/data")
	k.inside("db", "echo one >/file; echo one >/data/file")
	return k
}

func (k *kit) mustOn(host, script string) string {
	k.t.Helper()
	out, code := k.on(host, "set -e; "+script)
	if code != 0 {
		k.t.Fatalf("on %s, %s: %s", host, script, out)
	}
	return strings.TrimSpace(out)
}

// expectDisks waits until the storage pool of a host has exactly the disks that its entries link to, and the data
// directory has none. It returns their number.
func (k *kit) expectDisks(host string) (count int) {
	k.t.Helper()
	k.waitFor("the disks of "+host+" match their entries", recoveryTimeout, func() error {
		disks := k.mustOn(host, "find "+poolDir+" -name '*.img*' | sort")
		entries := k.mustOn(host, `find /var/lib/vzcluster/containers -xdev -name '*.img' -not -path '*/memory/*' \
			\( -type l -printf '%l\n' -o -size +15M -print \) | sort`)
		if count = len(strings.Fields(disks)); disks != entries {
			return fmt.Errorf("the disks are\n%s\nand the entries\n%s", disks, entries)
		}
		return nil
	})
	return count
}

func (k *kit) expectFiles(name, want string) {
	k.t.Helper()
	if got := k.inside(name, "cat /file /data/file"); got != want+"\n"+want {
		k.t.Fatalf("%s has %q, want %q twice", name, got, want)
	}
}

func TestStoragePool(t *testing.T) {
	k := poolLab(t, "pool")
	k.vz("snapshot", "create", "db", "first")
	k.inside("db", "echo two >/file; echo two >/data/file")
	k.migrate("db", "host2")
	const snapshotDisks = "readlink /var/lib/vzcluster/containers/*/saved/snapshots/first/*.img"
	cached := k.mustOn("host2", snapshotDisks)
	k.migrate("db", "host1")
	k.migrate("db", "host2")
	if now := k.mustOn("host2", snapshotDisks); now != cached {
		t.Errorf("the cached snapshot was sent again: its disks were\n%s\nand are\n%s", cached, now)
	}
	k.expectFiles("db", "two")
	k.vz("snapshot", "switch", "-y", "db", "first")
	k.expectFiles("db", "one")
	if n := k.expectDisks("host2"); n != 4 {
		t.Errorf("host2 has %d disks, want a layer, a volume and their snapshots", n)
	}

	k.vz("stop", "db")
	k.mustOn("host2", "umount -l "+poolDir)
	if r := k.try("start", "db"); r.code == 0 || !strings.Contains(r.String(), "storage pool fast") {
		t.Errorf("a start without the disk of the storage pool: %s", r)
	}
	if files := k.mustOn("host2", "ls -A "+poolDir); files != "" {
		t.Errorf("the empty mount point has got %s", files)
	}
	k.mustOn("host2", "mount -o loop /var/lib/vzcluster/pool.disk "+poolDir)
	k.waitFor("db starts again", recoveryTimeout, func() error {
		if r := k.try("start", "db"); r.code != 0 {
			return fmt.Errorf("%s", r)
		}
		return nil
	})
	k.expectFiles("db", "one")
	k.vz("snapshot", "rm", "-y", "db", "first")
	if n := k.expectDisks("host2"); n != 2 {
		t.Errorf("host2 has %d disks, want a layer and a volume", n)
	}
}
