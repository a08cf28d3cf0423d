package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/fault"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// storageMove is a container with a volume and a snapshot, and a client that counts its confirmed writes.
type storageMove struct {
	*crashLab
	client *counter
}

// secondPool is the directory of the storage pool "second". Each host of a lab has its own.
const secondPool = "/etc/vzcluster/second"

func newStorageMove(t *testing.T, name string, hosts int) storageMove {
	c := newCrashLab(t, name, hosts)
	for _, host := range c.lab.Hosts() {
		c.on(host, "mkdir "+secondPool)
	}
	c.vz("storage", "create", "second", "--dir", secondPool)
	c.vz("volume", "create", "data", "--size", "16M")
	c.vz("run", victim, "--template", "busybox", "--ram", "64M", "--disk", "48M", "--host", "host1",
		"--volume", "data:/data")
	c.inside(victim, "echo old | tee /root/note /data/note")
	c.vz("snapshot", "create", victim, "old")
	c.inside(victim, "echo new | tee /root/note /data/note")
	ct := c.show(victim)
	c.serve(ct, "serve :"+port+" /data/counter")
	return storageMove{c, c.count(address(ct) + ":" + port)}
}

// wantIn waits until the record and all four images of the container are in a storage pool, and nothing else is.
func (m storageMove) wantIn(what, storage string) {
	m.t.Helper()
	m.waitFor(what, recoveryTimeout, func() error {
		ct, err := m.victim()
		if err != nil || ct.Operation != "" || cluster.StorageName(ct.Storage) != storage {
			return fmt.Errorf("its record is %+v: %w", ct, err)
		}
		dir := m.hostPath(ct.Host, "/var/lib/vzcluster/containers")
		var entries []string
		links := 0
		for _, pattern := range []string{fmt.Sprint(ct.ID), fmt.Sprint(ct.ID, "/saved/snapshots/*"), "volumes/data.*"} {
			images, _ := filepath.Glob(filepath.Join(dir, pattern, "*.img*"))
			for _, image := range images {
				if strings.HasSuffix(image, ".mark") {
					continue
				}
				entries = append(entries, strings.TrimPrefix(image, dir))
				if _, err := os.Readlink(image); err == nil {
					links++
				}
			}
		}
		inPool, _ := m.on(ct.Host, "find "+secondPool+" -type f -size +1M | wc -l")
		want := map[string]int{"local": 0, "second": 4}[storage]
		if len(entries) != 4 || links != want || strings.TrimSpace(inPool) != fmt.Sprint(want) {
			return fmt.Errorf("it has %v with %d links, and the storage pool has %s", entries, links, inPool)
		}
		return m.checkNoLeftovers(*ct)
	})
}

// finish checks that the connection, the memory and the file of the server have lasted, and that the snapshot has.
func (m storageMove) finish() {
	m.t.Helper()
	m.client.waitForProgress()
	confirmed := m.client.stop().Last
	if got := m.inside(victim, "wc -l </data/counter"); got != fmt.Sprint(confirmed) {
		m.t.Errorf("the client saw %d writes, and the file has %s", confirmed, got)
	}
	m.vz("snapshot", "switch", "-y", victim, "old")
	if got := m.inside(victim, "sort -u /root/note /data/note"); got != "old" {
		m.t.Errorf("the snapshot has %q", got)
	}
}

func TestMoveToAnotherStoragePool(t *testing.T) {
	m := newStorageMove(t, "repool", 2)
	m.mustFail(1, []string{"already in storage pool local"}, "migrate", victim, "--storage", "local")
	if r := vzJSON[cluster.MoveResult](m.kit, "migrate", victim, "--storage", "second"); r.DowntimeMS <= 0 {
		t.Errorf("the result is %+v", r)
	}
	m.wantIn("the move on its host", "second")
	m.client.waitForProgress()
	m.migrate(victim, "host2", "--storage", "local")
	m.wantIn("the move to another host", "local")
	m.finish()
}

// After a fault at any step, the processes continue, and the record agrees with the disks.
func TestStorageMoveIsAllOrNothing(t *testing.T) {
	testenv.NeedLong(t)
	m := newStorageMove(t, "repool-faults", 1)
	from, to := "local", "second"
	for _, c := range []struct {
		point  string
		action fault.Action
		moves  bool
	}{
		{"roots.save", fault.Fail, false},
		{"roots.save", fault.Kill, false},
		{"cgroup.freeze", fault.Kill, false},
		{"cgroup.remove", fault.Kill, false},
		{"runc.adopt", fault.Kill, false},
		{"roots.exchange", fault.Kill, true},
		{"roots.volumes", fault.Kill, true},
		{"network.open", fault.Kill, true},
	} {
		at := injection{role: localRole, point: c.point, action: c.action}
		m.arm(roles{localRole: "host1"}, at)
		r := m.try("migrate", victim, "--storage", to)
		if !m.reached(roles{localRole: "host1"}, at) {
			t.Errorf("%v was not reached: %v", at, r)
		}
		m.disarm()
		if c.moves {
			from, to = to, from
		}
		m.wantIn(at.String(), from)
		m.client.waitForProgress()
	}
	m.finish()
}
