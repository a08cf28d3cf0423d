package e2e

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// protect gives the container of a poolLab a standby on host2.
func (k *kit) protect() {
	k.vz("set", "db", "--ha")
	k.waitFor("the standby is ready", failoverTimeout, func() error {
		if c := k.show("db"); !c.HA.Ready {
			return fmt.Errorf("it has %+v", c.HA)
		}
		return nil
	})
}

// backUpPool copies the images in the storage pool of a host, and returns a function that writes them back in place.
func (k *kit) backUpPool(host string) (restore func()) {
	k.mustOn(host, "cp -a --sparse=always "+poolDir+"/vzcluster /var/lib/vzcluster/pool.backup")
	return func() { k.mustOn(host, "cp -a /var/lib/vzcluster/pool.backup/*.img "+poolDir+"/vzcluster") }
}

func (k *kit) waitForMismatch() {
	k.waitFor("the event", recoveryTimeout, func() error {
		if events := k.vz("events", "db"); !strings.Contains(events, string(cluster.TypeStorageMismatch)) {
			return fmt.Errorf("the events are\n%s", events)
		}
		return nil
	})
}

// The backup is of the running container, and the agent runs throughout.
func TestCopyOfTheStandbyOutlastsARestoredPool(t *testing.T) {
	testenv.NeedLong(t)
	k := poolLab(t, "restored")
	k.protect()
	k.inside("db", "sync -f /file /data/file")
	restore := k.backUpPool("host1")
	k.inside("db", "echo two >/file; echo two >/data/file")
	k.vz("stop", "db")
	k.waitFor("the final sync", recoveryTimeout, func() error {
		if out, code := k.on("host2", "grep final /var/lib/vzcluster/containers/standbys/*/state.json"); code != 0 {
			return fmt.Errorf("it is not recorded: %s", out)
		}
		return nil
	})
	restore()
	if r := k.try("migrate", "db", "--storage", "local"); r.code == 0 {
		t.Fatalf("the restored disks were moved: %v", r)
	}
	k.try("start", "db") // it fails on the owner
	k.waitFor("it runs on its standby", failoverTimeout, func() error {
		if c := k.show("db"); c.Host != "host2" || c.State != cluster.Running {
			return fmt.Errorf("it is %s on %s: %s", c.State, c.Host, c.Detail)
		}
		return nil
	})
	k.expectFiles("db", "two")
}

func TestCopyOfTheStandbyIsRepairedAfterARestore(t *testing.T) {
	testenv.NeedLong(t)
	k := poolLab(t, "repaired")
	k.protect()
	restore := k.backUpPool("host2")
	k.inside("db", "echo two >/file; echo two >/data/file")
	k.vz("snapshot", "create", "db", "two")
	k.inside("db", "echo three >/file; echo three >/data/file")
	k.vz("snapshot", "switch", "-y", "db", "two") // this step back is no rollback
	k.expectFiles("db", "two")
	k.vz("stop", "db")
	restore()
	k.vz("failover", "-y", "db")
	k.vz("start", "db")
	k.expectFiles("db", "two")
	k.waitForMismatch()
}

// A write below the host's file system changes no time of the image, so only the sample can find it.
func TestCopyOfAMigrationIsComparedAfterSilentDamage(t *testing.T) {
	testenv.NeedLong(t)
	k := poolLab(t, "damaged")
	k.inside("db", "yes precious | head -c 28000000 >/large")
	want := k.inside("db", "md5sum /large")
	k.migrate("db", "host2")
	k.waitFor("the copy is cached", recoveryTimeout, func() error {
		if !k.hasCachedLayer("host1", k.show("db").ID) {
			return errors.New("host1 has none")
		}
		return nil
	})
	k.mustOn("host1", `cd /var/lib/vzcluster; image=$(readlink containers/.parked-*.img); sync -f $image
		filefrag -b4096 -e $image | tr -d . | tr -d : | awk '$1 ~ /^[0-9]+$/ && $6 > 256 { print $4 + 64, $6 - 64 }' |
		while read at count; do dd if=/dev/zero of=pool.disk bs=4k seek=$at count=$count conv=notrunc,fsync; done
		dd if=$image iflag=nocache count=0`)
	k.migrate("db", "host1")
	if got := k.inside("db", "md5sum /large"); got != want {
		t.Errorf("the file has the sum %s, not %s", got, want)
	}
	k.waitForMismatch()
}
