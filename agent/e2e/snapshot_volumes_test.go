package e2e

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// countInBoth appends each number to a file of the layer and then to one of the volume, for at most 15 minutes.
const countInBoth = `timeout 900 sh -c 'n=0; while n=$((n + 1)); do echo $n >>/numbers; echo $n >>/srv/numbers; ` +
	`sleep 0.001; done' </dev/null >/dev/null 2>&1 &`

// checkOneInstant checks that the files of countInBoth show one instant, and returns how far it had counted.
func (k *kit) checkOneInstant(name string) (n int) {
	k.t.Helper()
	var inVolume int
	out := k.inside(name, "echo $(wc -l </numbers) $(wc -l </srv/numbers)")
	if _, err := fmt.Sscan(out, &n, &inVolume); err != nil || n == 0 || n != inVolume && n != inVolume+1 {
		k.t.Errorf("%s has %d numbers in the layer and %d in the volume (%v)", name, n, inVolume, err)
	}
	return n
}

func TestSnapshotsAndClonesIncludeVolumes(t *testing.T) {
	k := sharedLab(t)
	k.vz("volume", "create", "tally", "--size", "16M")
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), recoveryTimeout)
		defer cancel()
		for _, name := range []string{"tally", "busy-tally", "past-tally"} {
			if out, err := k.command(ctx, "host1", "volume", "rm", "-y", name).CombinedOutput(); err != nil {
				t.Errorf("volume rm %s: %v: %s", name, err, out)
			}
		}
	})
	k.run("counts", "busybox", "--host", "host1", "--pin", "host1", "--disk", "16M", "--volume", "tally:/srv")
	k.inside("counts", countInBoth+" until test -s /srv/numbers; do sleep 0.01; done")
	k.vz("snapshot", "create", "counts", "one")
	k.destroyAfter("busy")
	k.vz("clone", "counts", "busy", "--start")
	k.destroyAfter("past")
	k.vz("clone", "counts", "past", "--start", "--snapshot", "one")
	then := k.checkOneInstant("past")
	if later := k.checkOneInstant("busy"); later <= then {
		t.Errorf("the clone has %d numbers, and the earlier snapshot has %d", later, then)
	}

	k.run("reader", "busybox", "--volume", "tally:/srv:ro")
	k.mustFail(1, []string{"reader", "--skip-volume tally"}, "snapshot", "switch", "-y", "counts", "one")
	k.vz("destroy", "-y", "-f", "--now", "reader")
	k.vz("volume", "resize", "tally", "32M")
	k.vz("snapshot", "switch", "-y", "counts", "one")
	if now, size := k.checkOneInstant("counts"), k.show("counts").Mounts[0].Size; now != then || size != 16<<20 {
		t.Errorf("after the switch it has %d numbers instead of %d, and a volume of %d bytes", now, then, size)
	}

	k.vz("set", "counts", "--label", "snapshots=often")
	k.vz("snapshot", "schedule", "add", "often", "-l", "snapshots=often", "--every", "1s", "--keep-last", "1")
	defer k.waitFor("the last task of the schedule", recoveryTimeout, func() error {
		if op := k.show("counts").Operation; op != "" {
			return errors.New("operation " + op + " is running")
		}
		return nil
	})
	defer k.vz("snapshot", "schedule", "rm", "often")
	first := ""
	k.waitFor("a scheduled snapshot replaces another one", recoveryTimeout, func() error {
		c := k.show("counts")
		if len(c.Snapshots) > 1 && first == "" {
			first = c.Snapshots[1].Name
		}
		if first == "" || c.Snapshot(first) != nil || c.Snapshot("one") == nil || len(c.Snapshots[1].Volumes) != 1 {
			return fmt.Errorf("it has %+v", c.Snapshots)
		}
		return nil
	})
}

// Another container writes to the volume as fast as it can. The last pass of a copy needs a disk without writes.
func TestSnapshotOfVolumeWithTwoWriters(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "writers", 1)
	k.vz("volume", "create", "both", "--many")
	k.run("one", "busybox", "--pin", "host1", "--volume", "both:/srv")
	k.run("two", "busybox", "--cpus", "1", "--volume", "both:/srv")
	k.inside("two", `timeout 120 sh -c 'while :; do dd if=/dev/urandom of=/srv/f bs=64k count=512 oflag=direct `+
		`conv=notrunc; done' </dev/null >/dev/null 2>&1 & until test -s /srv/f; do sleep 0.01; done`)
	k.inside("one", countInBoth+" until test -s /srv/numbers; do sleep 0.01; done")
	k.vz("snapshot", "create", "one", "s")
	k.inside("two", "true")
	k.vz("clone", "one", "copy", "--snapshot", "s", "--start")
	k.checkOneInstant("copy")
}

// TestSnapshotOfBusyDatabase keeps PostgreSQL's tables in the private layer and its write-ahead log in a volume. The
// database recovers only if a copy shows both at one instant.
func TestSnapshotOfBusyDatabase(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "sdb", 1)
	k.vz("volume", "create", "wal")
	db := k.run("db", workloads, "--ram", "512M", "--cpus", "1", "--volume", "wal:/srv")
	k.waitForSystemd("db")
	k.inside("db", `set -e; systemctl stop postgresql@15-main; cd /var/lib/postgresql/15/main
		mv pg_wal /srv/; ln -s /srv/pg_wal .; cd /etc/postgresql/15/main
		echo "listen_addresses = '*'" >conf.d/load.conf; echo 'host all all 0.0.0.0/0 trust' >>pg_hba.conf
		systemctl start postgresql@15-main
		systemd-run -q -p User=postgres timeout 900 sh -c 'while psql -qc checkpoint; do sleep 0.1; done'
		`+countInBoth)
	k.waitForPort(db, "5432")
	client := k.client(shared.load, "postgres", address(db)+":5432", "4")
	acknowledged := func() int64 { client.waitForProgress(); return client.latest().Last }
	beforeSnapshot := acknowledged()
	k.vz("snapshot", "create", "db", "busy")
	beforeClone := acknowledged()
	k.destroyAfter("copy")
	k.vz("clone", "db", "copy")
	atEnd := acknowledged()
	client.stop()

	check := func(name string, least, most int64) {
		t.Helper()
		k.waitFor("the recovery of "+name, 4*recoveryTimeout, func() error {
			if r := k.try("exec", name, "--", "pg_isready"); r.code != 0 {
				return errors.New(r.String())
			}
			return nil
		})
		var rows, total, highest int64
		out := k.inside(name, `cd /; runuser -u postgres -- psql -AtF ' ' -c 'select (select count(*) from ledger),
			(select sum(total) from account), (select sum(n) from (select max(n) n from ledger group by worker) w)'`)
		if _, err := fmt.Sscan(out, &rows, &total, &highest); err != nil || rows < least || rows > most ||
			total != rows || highest != rows {
			t.Errorf("%s has %d rows, the total %d and the highest numbers %d; want from %d to %d (%v)", name, rows,
				total, highest, least, most, err)
		}
		t.Logf("%s: %d rows after %d commits, and %d numbers", name, rows, least, k.checkOneInstant(name))
		k.inside(name, "cd /; runuser -u postgres -- "+
			"/usr/lib/postgresql/15/bin/pg_amcheck --install-missing --heapallindexed postgres")
	}
	k.vz("snapshot", "switch", "-y", "db", "busy")
	check("db", beforeSnapshot, atEnd-1)
	k.vz("stop", "db")
	k.vz("start", "copy")
	check("copy", beforeClone, atEnd+4) // each connection may have had a commit in progress
}
