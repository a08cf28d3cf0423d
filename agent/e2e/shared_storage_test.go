package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/fault"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func withSharedStorage(o *lab.Options) { o.SharedStorage = true }

// storageLab has a highly available container with a volume and a snapshot, all in one shared storage pool. The
// container writes each number of a sequence to its layer and then to its volume, with a sync after each. It ends at
// the first failure, because a fence reaches the disks at slightly different times.
type storageLab struct {
	*haLab
	pool string
	sum  string // of the file /large
}

const (
	largeBytes    = 24 << 20
	numbersWriter = `n=$(tail -1 /numbers); while :; do n=$((n + 1))
		for f in /numbers /srv/numbers; do echo $n | dd of=$f oflag=append conv=notrunc,fsync || exit; done
		sleep 0.05; done`
)

func newStorageLab(t *testing.T, name, pool string) storageLab {
	t.Helper()
	k := ownLab(t, name, 3, func(o *lab.Options) {
		o.SharedStorage = pool == lab.SharedPool
		o.Ceph = pool == lab.CephPool
	})
	k.vz("project", "set", "default", "--storage", pool)
	s := storageLab{haLab: k.runHA("busybox", "--ram", "128M", "--disk", "100M"), pool: pool}
	s.sum = s.inside("ha",
		fmt.Sprintf("head -c %d /dev/urandom >/large; echo old >/srv/note; md5sum /large", largeBytes))
	s.vz("snapshot", "create", "ha", "old")
	s.inside("ha", "echo new >/srv/note; echo 0 | tee /numbers >/srv/numbers; sync")
	s.startWriter()
	return s
}

func (s storageLab) startWriter() {
	s.inside("ha", "setsid sh -c '"+numbersWriter+"' </dev/null >/dev/null 2>&1 &")
}

// numbers returns the last numbers in the layer and in the volume. It checks that none is missing before them.
func (s storageLab) numbers() (layer, volume int) {
	s.t.Helper()
	var last [2]int
	for i, file := range []string{"/numbers", "/srv/numbers"} {
		for want, word := range strings.Fields(s.inside("ha", "cat "+file)) {
			if last[i], _ = strconv.Atoi(word); last[i] != want {
				s.t.Fatalf("%s has %q in line %d", file, word, want)
			}
		}
	}
	return last[0], last[1]
}

// confirmed waits until the container has written more, and returns a number that it has synced to both disks.
func (s storageLab) confirmed() int {
	s.t.Helper()
	before, _ := s.numbers()
	s.waitFor("more numbers", recoveryTimeout, func() error {
		if now, _ := s.numbers(); now < before+3 {
			return fmt.Errorf("it has reached %d", now)
		}
		return nil
	})
	layer, _ := s.numbers()
	return layer - 1
}

// move migrates the container, which must send none of its files.
func (s storageLab) move(to string) {
	s.t.Helper()
	r := vzJSON[cluster.MoveResult](s.kit, "migrate", "ha", to)
	if r.Restarted || r.Bytes > largeBytes/2 {
		s.t.Errorf("the migration has sent %d bytes; restarted: %v", r.Bytes, r.Restarted)
	}
	s.waitProtected()
	s.confirmed()
}

// failOver causes a fault of the owner, and checks that the new one has the confirmed writes, at one instant.
func (s storageLab) failOver(cause func(host string)) {
	s.t.Helper()
	s.waitProtected()
	confirmed := s.confirmed()
	old, before := s.ct, s.observer.reset()
	s.entry = old.HA.Standby
	cause(old.Host)
	s.waitForBoot(before)
	s.t.Logf("the container was silent for %.1f s", s.observer.now().gap.Seconds())
	s.waitFor("the boot", recoveryTimeout, func() error {
		if r := s.try("exec", "ha", "--", "true"); r.code != 0 {
			return errors.New(r.String())
		}
		return nil
	})
	layer, volume := s.numbers()
	oneInstant := layer == volume || layer == volume+1
	if volume < confirmed || !oneInstant {
		s.t.Errorf("%d was confirmed; the layer has %d and the volume %d", confirmed, layer, volume)
	}
	s.inside("ha", "cp /numbers /srv/numbers; sync")
	s.repair()
	s.waitProtected()
	s.startWriter()
}

// checkSnapshot switches to the snapshot.
func (s storageLab) checkSnapshot() {
	s.t.Helper()
	if got := s.inside("ha", "md5sum /large"); got != s.sum {
		s.t.Errorf("the file has the checksum %s, want %s", got, s.sum)
	}
	s.vz("snapshot", "switch", "-y", "ha", "old")
	got := s.inside("ha", "md5sum /large; cat /srv/note")
	if strings.TrimSpace(got) != strings.TrimSpace(s.sum)+"\nold" {
		s.t.Errorf("the snapshot has %q", got)
	}
}

// disks returns the names of the disks in the storage pool.
func (s storageLab) disks() []string {
	list := "ls " + lab.SharedDir + "/vzcluster | grep -v json || true"
	if s.pool == lab.CephPool {
		list = "for list in ls 'trash ls --all'; do rbd --id vzcluster $list rbd; done | grep -o 'vz-.*' | " +
			"grep -v marker || true"
	}
	return strings.Fields(s.mustOn(s.entryHost(), list))
}

// waitForDisks waits until the storage pool has at most a number of disks.
func (s storageLab) waitForDisks(most int) {
	s.t.Helper()
	s.waitFor("the deletion of the former disks", 3*recoveryTimeout, func() error {
		if disks := s.disks(); len(disks) > most {
			return fmt.Errorf("the storage pool has %v", disks)
		}
		return nil
	})
}

// empty destroys everything, and removes the storage pool.
func (s storageLab) empty() {
	s.t.Helper()
	s.vz("destroy", "--yes", "--now", "--force", "--all")
	s.vz("volume", "rm", "-y", "data")
	for _, o := range vzJSON[[]api.Orphan](s.kit, "orphan", "ls") {
		s.vz("orphan", "rm", "-y", o.ID)
	}
	s.waitForDisks(0)
	s.vz("project", "set", "default", "--storage", "")
	s.vz("storage", "rm", s.pool)
}

func TestSharedStorage(t *testing.T) {
	s := newStorageLab(t, "nas", lab.SharedPool)
	s.move(s.third())
	s.move(s.ct.HA.Standby)
	s.waitForDisks(4)
	if r := s.try("snapshot", "create", "ha", "brief"); !strings.Contains(r.String(), "caused a pause of") {
		t.Errorf("the snapshot reports no pause: %s", r)
	}
	s.vz("snapshot", "rm", "ha", "brief")
	s.failOver(s.powerOff)
	s.checkSnapshot()
}

func TestFaultsOfSharedStorage(t *testing.T) {
	s := newStorageLab(t, "nasfaults", lab.SharedPool)

	// An outage of the storage is no fault of the host.
	owner := s.ct.Host
	s.mustOn(owner, "fsfreeze --freeze "+lab.SharedDir)
	s.hold(longerThanALease)
	during := s.show("ha")
	s.mustOn(owner, "fsfreeze --unfreeze "+lab.SharedDir)
	if s.confirmed(); during.HA.Attempts != 0 || during.State != cluster.Running || s.show("ha").Restarted != 0 {
		t.Errorf("during the outage, it is %s with %+v", during.State, during.HA)
	}

	// Without its agent, the old copy is cut off from the network, but goes on writing to its disks, without a gap.
	for _, file := range []string{"/busy", "/srv/busy"} {
		s.inside("ha", "setsid sh -c 'while dd if=/dev/zero of="+file+" bs=4k count=200 oflag=direct conv=notrunc; "+
			"do :; done' </dev/null >/dev/null 2>&1 &")
	}
	s.failOver(s.crashAgent)
	s.failOver(func(string) { s.vz("failover", "-y", "ha") })
	s.checkSnapshot()
	s.empty()
}

func TestSharedStorageWithoutAStandby(t *testing.T) {
	k := ownLab(t, "nasalone", 4, withSharedStorage)
	for _, name := range []string{"stopped", "running"} {
		k.run(name, "busybox", "--host", "host4", "--disk", "64M")
		k.inside(name, "echo "+name+" >/note; setsid sleep 9999 </dev/null >/dev/null 2>&1 &")
		k.vz("snapshot", "create", name, "s")
		k.vz("migrate", name, "--storage", lab.SharedPool)
		k.inside(name, "pidof sleep; echo later >>/note; sync")
	}
	k.vz("volume", "create", "spare", "--size", "32M", "--storage", lab.SharedPool)
	k.run("brief", "busybox", "--host", "host4", "--disk", "64M", "--volume", "spare:/srv")
	k.inside("brief", "echo kept >/srv/note")
	k.vz("destroy", "--yes", "--now", "--force", "brief")
	k.vz("stop", "stopped")
	testenv.Must(t, k.lab.PowerOff(t.Context(), "host4"))

	k.vz("start", "stopped")
	if r := k.try("start", "running"); r.code == 0 || k.show("running").Host != "host4" {
		t.Errorf("a container that may still run has left its host: %s", r)
	}
	k.vz("host", "leave", "--force", "--yes", "host4")
	for _, name := range []string{"stopped", "running"} {
		k.vz("start", name)
		if got := strings.Fields(k.inside(name, "cat /note")); !slices.Equal(got, []string{name, "later"}) {
			t.Errorf("%s has the note %q", name, got)
		}
		k.vz("snapshot", "switch", "-y", name, "s")
	}

	// Of the removed host's disks, only the unused volume is still wanted.
	storageLab{haLab: &haLab{kit: k}, pool: lab.SharedPool}.waitForDisks(6)
	k.waitFor("the orphan", recoveryTimeout, func() error {
		if found := vzJSON[[]api.Orphan](k, "orphan", "ls"); len(found) != 1 {
			return fmt.Errorf("the orphans are %+v", found)
		}
		return nil
	})
	k.vz("orphan", "adopt", "spare")
	k.run("heir", "busybox", "--disk", "64M", "--volume", "spare:/srv")
	k.inside("heir", "grep kept /srv/note")
}

// startKeeper starts a process whose only state is in memory, and returns a function that reads that state.
func (k *kit) startKeeper(name string) (want string, read func() string) {
	const show = "cat /proc/$(pidof sleep)/environ /dev/shm/note"
	k.inside(name, "echo $RANDOM >/dev/shm/note; N=$RANDOM setsid sleep 9999 </dev/null >/dev/null 2>&1 &")
	k.waitFor("the process", recoveryTimeout, func() error {
		if r := k.try("exec", name, "--", "pidof", "sleep"); r.code != 0 {
			return errors.New(r.String())
		}
		return nil
	})
	return k.inside(name, show), func() string { return k.inside(name, show+" || true") }
}

func TestSavedMemoryOnSharedStorage(t *testing.T) {
	k := ownLab(t, "nasmemory", 3, withSharedStorage)
	s := storageLab{haLab: &haLab{kit: k}, pool: lab.SharedPool}
	want := map[string]string{}
	read := map[string]func() string{}
	for _, name := range []string{"suspended", "sleeping", "protected", "woken"} {
		pool := lab.SharedPool
		if name == "woken" {
			pool = cluster.LocalStorage
		}
		k.run(name, "busybox", "--host", "host3", "--disk", "64M", "--ram", "64M", "--storage", pool)
		want[name], read[name] = k.startKeeper(name)
	}
	k.vz("snapshot", "create", "woken", "warm", "--memory")
	k.vz("migrate", "woken", "--storage", lab.SharedPool)
	k.vz("snapshot", "create", "suspended", "warm", "--memory")
	k.vz("set", "protected", "--ha")
	k.waitFor("the standby", recoveryTimeout, func() error {
		if ha := k.show("protected").HA; !ha.Ready {
			return fmt.Errorf("%+v", ha)
		}
		return nil
	})
	k.vz("suspend", "suspended")
	for _, name := range []string{"sleeping", "protected", "woken"} {
		k.vz("sleep", name)
	}
	k.inside("woken", "echo later >/note; sync")
	s.waitForDisks(11) // 4 layers, 2 snapshots, 5 with memory
	testenv.Must(t, k.lab.PowerOff(t.Context(), "host3"))

	for _, name := range []string{"suspended", "sleeping", "protected"} {
		k.waitFor(name+" on another host", recoveryTimeout, func() error {
			if name != "protected" {
				k.try("start", name)
			}
			if c := k.show(name); c.Host == "host3" {
				return fmt.Errorf("it is %s", c.State)
			}
			return nil
		})
		k.vz("start", name)
		if got := read[name](); got != want[name] || k.show(name).Restarted != 0 {
			t.Errorf("%s has the memory %q, want %q", name, got, want[name])
		}
	}

	// Memory from before a wake does not match the disk.
	if r := k.try("start", "woken"); r.code == 0 || k.show("woken").Host != "host3" {
		t.Errorf("a container that has woken has left its host: %s", r)
	}
	k.vz("host", "leave", "--force", "--yes", "host3")
	k.vz("start", "woken")
	if got := k.inside("woken", "cat /note; pidof sleep || true"); strings.TrimSpace(got) != "later" {
		t.Errorf("it has not booted from its latest disk: %q", got)
	}

	s.waitForDisks(8) // those of the removed host are gone
	k.vz("migrate", "suspended")
	k.vz("migrate", "woken", "--storage", cluster.LocalStorage)
	k.vz("migrate", "woken")
	for _, name := range []string{"suspended", "woken"} {
		k.inside(name, "echo changed >/dev/shm/note")
		k.vz("snapshot", "switch", "-y", name, "warm")
		if got := read[name](); got != want[name] {
			t.Errorf("the snapshot of %s has the memory %q, want %q", name, got, want[name])
		}
	}
	k.vz("destroy", "--yes", "--now", "--force", "--all")
	s.waitForDisks(0)
}

func TestCrashesOnSharedStorage(t *testing.T) {
	c := newCrashLabOf(t, "nascrash", 3, "busybox", withSharedStorage)
	for _, at := range []injection{
		{"target", "target.disks", 1, fault.Kill},
		{"source", "source.assert", 1, fault.Kill},
		{"target", "target.committed", 1, fault.Kill},
	} {
		crash := crashCase{scenario: scenario{name: "live"}, injection: at}
		if outcome := c.runCase(crash, stableTime); outcome != "continued" {
			t.Errorf("%s: the outcome is %s", crash, outcome)
		}
	}
	storageLab{haLab: &haLab{kit: c.kit}, pool: lab.SharedPool}.waitForDisks(2)
}

// TestCeph uses real servers, and a stand-in for the kernel's client.
func TestCeph(t *testing.T) {
	testenv.NeedLong(t)
	testenv.NeedPrograms(t, "ceph-mon", "ceph-osd", "ceph-mgr", "qemu-storage-daemon")
	s := newStorageLab(t, "ceph", lab.CephPool)
	binary := filepath.Join(filepath.Dir(s.lab.Log("host1")), "ceph.test")
	compile := exec.Command("go", "test", "-c", "-o", binary, "../../runtime/disk/pool/ceph")
	compile.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := compile.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	s.move(s.third())
	s.move(s.ct.HA.Standby)
	s.vz("stop", "ha")
	s.vz("set", "ha", "--disk", "200M")
	s.vz("start", "ha")
	s.inside("ha", "cp /numbers /srv/numbers; dd if=/dev/zero of=/more bs=1M count=110 conv=fsync; rm /more")
	s.startWriter()
	s.failOver(s.powerOff)
	s.failOver(s.crashAgent)
	s.checkSnapshot()
	s.empty()

	var out strings.Builder
	suite := []string{"/run/lab/ceph.test", "-ceph.source=vzcluster@rbd", "-test.v"}
	if code, err := s.lab.Exec(t.Context(), "host1", suite, nil, &out, &out); err != nil || code != 0 {
		t.Errorf("the tests of the storage pool have failed (%v):\n%s", err, &out)
	}
	t.Log(&out)
}
