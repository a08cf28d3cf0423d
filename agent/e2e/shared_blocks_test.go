package e2e

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// usedMiB returns the space in use on the file system of a host's data directory.
func (k *kit) usedMiB(host string) int {
	k.t.Helper()
	out, _ := k.on(host, "sync -f /var/lib/vzcluster; df -m --output=used /var/lib/vzcluster | tail -1")
	n, err := strconv.Atoi(strings.TrimSpace(out))
	if err != nil {
		k.t.Fatal(err)
	}
	return n
}

// A container with a reserved disk and five snapshots on XFS is cloned, migrated, overwritten on a full host, and
// switched back.
func TestSharedBlocks(t *testing.T) {
	testenv.NeedLong(t)
	testenv.NeedPrograms(t, "mkfs.xfs")
	k := ownLab(t, "shared-blocks", 2, func(o *lab.Options) { o.Reserve = true })
	for _, host := range k.lab.Hosts() {
		k.useFileSystem(host, "2G", "mkfs.xfs -q")
	}
	separated := func() error {
		if out := k.at("host1", nil, "doctor").stdout; strings.Contains(out, "share blocks with") ||
			!strings.Contains(out, "instant on XFS") {
			return errors.New(out)
		}
		return nil
	}
	const sum = "md5sum </data"
	k.run("db", "busybox", "--host", "host1", "--disk", "256M")
	k.inside("db", "dd if=/dev/urandom of=/data bs=1M count=100 2>&1")
	before, sums := k.usedMiB("host1"), []string{}
	for i := range 5 {
		k.inside("db", fmt.Sprintf("dd if=/dev/urandom of=/data bs=1M count=1 seek=%d conv=notrunc 2>&1", i))
		sums = append(sums, k.inside("db", sum))
		k.vz("snapshot", "create", "db", fmt.Sprint("s", i))
	}
	if err := k.lab.Kill(t.Context(), "host1", false); err != nil { // the next agent finishes the separations
		t.Fatal(err)
	}
	k.waitFor("the snapshots share only each other's blocks", recoveryTimeout, func() error {
		if used := k.usedMiB("host1") - before; used > 160 {
			return fmt.Errorf("they take %d MiB", used)
		}
		return separated()
	})
	k.waitForMembers(k.lab.Hosts())
	k.vz("clone", "db", "copy", "--snapshot", "s1", "--start")
	if got := k.inside("copy", sum); got != sums[1] {
		t.Errorf("the clone has %s, want %s", got, sums[1])
	}
	k.waitFor("the clone has its own blocks", recoveryTimeout, separated)

	k.on("host1", "cat /dev/zero >/var/lib/vzcluster/filler")
	for _, name := range []string{"db", "copy"} {
		k.inside(name, "dd if=/dev/zero of=/data bs=1M count=240 conv=notrunc,fsync 2>&1")
	}
	k.on("host1", "rm /var/lib/vzcluster/filler")
	k.waitFor("the switch is accepted", recoveryTimeout, func() error {
		if r := k.try("snapshot", "switch", "-y", "db", "s4"); r.code != 0 {
			return errors.New(r.String())
		}
		return nil
	})

	before = k.usedMiB("host2")
	move := k.migrate("db", "host2")
	if used := k.usedMiB("host2") - before; move.Bytes > 160<<20 || used > 280+160 {
		t.Errorf("the migration sent %d MiB and stored %d MiB", move.Bytes>>20, used)
	}
	for _, i := range []int{0, 3} {
		if k.vz("snapshot", "switch", "-y", "db", fmt.Sprint("s", i)); k.inside("db", sum) != sums[i] {
			t.Errorf("after the migration, snapshot %d has other data", i)
		}
	}
}
