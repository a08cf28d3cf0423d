package vm

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/e2e/identitytest"
	"github.com/vzcluster/vzcluster/agent/lab/vm"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// The physical volume and the disk of the host's own ext4 are loop devices, which count their requests.
const (
	attachPV  = "losetup --direct-io=on /dev/loop7 /var/pv"
	createLVM = "truncate -s 3G /var/pv && " + attachPV + ` && vgcreate vg /dev/loop7 &&
		lvcreate --yes --type thin-pool --size 1G --name thin vg`
)

// TestLVM uses the kernels, the LVM and the udev of Debian 13 and 12.
func TestLVM(t *testing.T) {
	runAlone(t)
	keepNames := vm.CPU{KernelArgs: "net.ifnames=0"}
	k := ownLab(t, vm.Options{
		Hosts: 2, Binary: shared.vzcluster, Memory: 900 << 20, NoProfiles: true, Suites: map[int]string{1: "bookworm"},
		Packages: []string{"lvm2", "thin-provisioning-tools", "udev", "sqlite3"}, CPUs: []vm.CPU{keepNames, keepNames},
	})
	run := func(name string, test func(*kit)) { t.Run(name, func(t *testing.T) { test(&kit{t, k.lab}) }) }
	run("package", (*kit).testLVMPackage)
	for _, m := range k.lab.Machines() {
		k.on(m.Name, createLVM)
	}
	k.vz("storage", "create", "plain", "--lvm", "vg")
	k.vz("storage", "create", "thin", "--lvm", "vg/thin")
	run("appends", (*kit).countSyncedAppends)
	run("plain", func(k *kit) { k.liveInLVM("plain") })
	run("thin", func(k *kit) { k.liveInLVM("thin") })
	run("restored", (*kit).restoreLogicalVolume)
	run("health", (*kit).fillThinPool)
	run("directory", (*kit).moveBetweenLVMAndDirectory)
}

// testLVMPackage runs the tests of the storage pool itself, with the conformance suite, on each machine.
func (k *kit) testLVMPackage() {
	path := filepath.Join(k.t.TempDir(), "lvm.test")
	compile := exec.Command("go", "test", "-c", "-o", path, "../../../runtime/disk/pool/lvm")
	compile.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := compile.CombinedOutput(); err != nil {
		k.t.Fatalf("%v: %s", err, out)
	}
	var machines sync.WaitGroup
	defer machines.Wait()
	for _, m := range k.lab.Machines() {
		binary, err := os.ReadFile(path)
		testenv.Must(k.t, err)
		machines.Go(func() {
			out, err := m.Run(k.t.Context(), `install /dev/stdin /var/tmp/lvm.test && GOMEMLIMIT=200MiB \
				VZCLUSTER_TEST_LONG=1 TMPDIR=/var/tmp /var/tmp/lvm.test -test.v`, bytes.NewReader(binary))
			if err != nil || strings.Contains(out, "--- SKIP") {
				k.t.Errorf("on %s: %v\n%s", m.Name, err, out)
			}
		})
	}
}

// requests counts what a disk was asked to write. Writes include empty flushes.
type requests struct{ writes, sectors, flushes float64 }

// countRequests returns what a disk of host1 gets during a call.
func (k *kit) countRequests(disk string, do func()) requests {
	read := func() (r requests) {
		fields := k.on("host1", "sync; awk '{print $5, $7, $16}' /sys/block/"+disk+"/stat")
		_, err := fmt.Sscan(fields, &r.writes, &r.sectors, &r.flushes)
		testenv.Must(k.t, err)
		return r
	}
	before := read()
	do()
	after := read()
	return requests{after.writes - before.writes, after.sectors - before.sectors, after.flushes - before.flushes}
}

// countSyncedAppends compares a container with the host's own ext4. Without the device mapper, that has fewer flushes;
// see findings/linux-device-mapper-flushes-twice.sh.
func (k *kit) countSyncedAppends() {
	const appends = `i=0; while [ $((i += 1)) -le 100 ]; do
		dd if=/dev/zero of=%s/log bs=4k count=1 seek=$i conv=notrunc,fsync 2>/dev/null; done`
	onHost := func(device, disk string) requests {
		k.on("host1", "mkfs.ext4 -q -b 4096 -E lazy_itable_init=0,lazy_journal_init=0 "+device+
			" && mount "+device+" /mnt")
		defer k.on("host1", "umount /mnt")
		return k.countRequests(disk, func() { k.on("host1", "busybox sh -c '"+fmt.Sprintf(appends, "/mnt")+"'") })
	}
	k.on("host1", `truncate -s 200M /var/own && losetup --direct-io=on /dev/loop6 /var/own &&
		lvcreate --yes --size 200M --name own vg`)
	bare := onHost("/dev/loop6", "loop6")
	mapped := onHost("/dev/vg/own", "loop7")
	k.vz("volume", "create", "log", "--size", "64M", "--storage", "plain")
	k.vzAfterTest("volume", "rm", "-y", "log")
	k.run("log", "busybox", "--host", "host1", "--disk", "64M", "--storage", "plain", "--volume", "log:/data")
	for _, dir := range []string{"/data", "/root"} {
		got := k.countRequests("loop7", func() { k.inside("log", fmt.Sprintf(appends, dir)) })
		k.t.Logf("100 appends: %+v in %s; the host has %+v on LVM and %+v without", got, dir, mapped, bare)
		tooMany := got.writes > 1.1*mapped.writes || got.flushes > 1.1*mapped.flushes || got.sectors > 1.1*bare.sectors
		if tooMany || got.flushes < 100 {
			k.t.Errorf("the requests of %s are out of range", dir)
		}
	}
}

// openDatabases starts SQLite in a container with a volume on /data.
func (k *kit) openDatabases(name string) *identitytest.Subject {
	return identitytest.Start(k.t, func(stdin io.Reader, script string) string {
		k.t.Helper()
		out, err := k.try(stdin, "exec", name, "--", "sh", "-c", script)
		testenv.Must(k.t, err)
		return strings.TrimSpace(out)
	})
}

// readFromVolumes returns the bytes that all machines have read from their logical volumes.
func (k *kit) readFromVolumes() (total int64) {
	for _, m := range k.lab.Machines() {
		var sectors int64
		_, err := fmt.Sscan(k.on(m.Name, `for d in /sys/block/dm-*; do grep -q ^vg-vz $d/dm/name && cat $d/stat; done |
			awk '{n += $3} END {print n + 0}'`), &sectors)
		testenv.Must(k.t, err)
		total += sectors * 512
	}
	return total
}

func (k *kit) liveInLVM(storage string) {
	name := "in-" + storage
	k.vz("volume", "create", name, "--size", "32M", "--storage", storage)
	k.vzAfterTest("volume", "rm", "-y", name)
	c := k.run(name, "busybox", "--host", "host2", "--disk", "112M", "--storage", storage, "--volume", name+":/data",
		"--write-rate", "50M")
	if loops := k.on("host2", "losetup --list | grep -v templates | grep /var/lib/vzcluster || true"); loops != "" {
		k.t.Errorf("the container has loop devices: %s", loops)
	}
	device := k.inside(name, `awk '$5 == "/data" {print $3}' /proc/self/mountinfo`)
	if limits := k.on("host2", fmt.Sprintf("cat /sys/fs/cgroup/vz/%d/io.max", c.ID)); !strings.Contains(limits,
		device+" rbps=max wbps=52428800") {
		k.t.Errorf("the volume is on %s, and the limits are %q", device, limits)
	}
	k.inside(name, "echo before >/data/note; dd if=/dev/urandom of=/kept bs=1M count=72 conv=fsync")
	k.vz("snapshot", "create", name, "s")
	k.inside(name, "echo after >/data/note")
	k.vz("set", name, "--disk", "176M")
	k.inside(name, "dd if=/dev/zero of=/large bs=1M count=80 conv=fsync && rm /large")

	db := k.openDatabases(name)
	k.migrate(name)
	db.Check("a live migration")
	before := k.readFromVolumes()
	back := k.migrate(name)
	read := k.readFromVolumes() - before
	k.t.Logf("the return read %d KiB and sent %d KiB", read>>10, back.Bytes>>10)
	// The hosts compare the regions that have changed or are mostly free. That is less than one reading of /kept.
	if read >= 72<<20 || back.Bytes > 20<<20 {
		k.t.Error("the return has read or sent data that has not changed")
	}
	db.Check("the return")
	k.vz("suspend", name)
	testenv.Must(k.t, k.lab.Machines()[1].Reboot(k.t.Context(), k.lab))
	k.waitForCluster()
	if _, err := k.try(nil, "resume", name); err == nil {
		k.t.Error("the container has resumed without its volume group")
	}
	k.on("host2", attachPV)
	k.waitFor("the resume", func() error { _, err := k.try(nil, "resume", name); return err })
	db.Check("a reboot of the host")

	k.vz("snapshot", "switch", "-y", name, "s")
	k.vz("stop", name)
	k.vz("set", name, "--disk", "96M")
	k.vz("start", name)
	if note := k.inside(name, "cat /data/note"); note != "before" {
		k.t.Errorf("the snapshot has the note %q", note)
	}
}

// moveBetweenLVMAndDirectory changes the major device number of a volume, which only an open database prevents.
func (k *kit) moveBetweenLVMAndDirectory() {
	k.vz("volume", "create", "moving", "--size", "32M")
	k.vzAfterTest("volume", "rm", "-y", "moving")
	k.run("moving", "busybox", "--host", "host1", "--disk", "64M", "--volume", "moving:/data")
	k.openDatabases("moving")
	if _, err := k.try(nil, "migrate", "moving", "host2", "--storage", "plain"); err == nil ||
		!strings.Contains(err.Error(), "major device number") {
		k.t.Errorf("a migration with an open database: %v", err)
	}
	k.inside("moving", "killall sqlite3; echo kept >/data/note; setsid sleep 9999 </data/note >/dev/null 2>&1 &")
	for _, to := range [][2]string{{"host2", "plain"}, {"host2", "thin"}, {"host1", "local"}} {
		k.vz("migrate", "moving", to[0], "--storage", to[1])
		c := vzJSON[api.Container](k, "show", "moving")
		if note := k.inside("moving", "cat /proc/$(pidof sleep)/fd/0"); note != "kept" || c.Restarted != 0 {
			k.t.Errorf("after a migration to %v, the note is %q, with %d restarts", to, note, c.Restarted)
		}
	}
}

// restoreLogicalVolume writes a backup over the disk of a highly available container. A device has no times that would
// show it.
func (k *kit) restoreLogicalVolume() {
	c := k.run("restored", "busybox", "--host", "host1", "--disk", "32M", "--storage", "plain", "--ha")
	layer := fmt.Sprintf("/var/lib/vzcluster/containers/%d/layer.img", c.ID)
	stopWith := func(day string) {
		k.inside("restored", "echo "+day+" >/day; sync")
		k.vz("stop", "restored")
		standby := fmt.Sprintf("/var/lib/vzcluster/containers/standbys/%d", c.ID)
		k.waitFor("the last sync", func() error {
			_, err := k.lab.Machines()[1].Run(k.t.Context(), "cd "+standby+
				" && grep final state.json && debugfs -D -R 'cat /upper/day' layer.img | grep "+day, nil)
			return err
		})
	}
	stopWith("monday")
	k.on("host1", "dd iflag=direct bs=1M of=/var/backup if="+layer)
	k.vz("start", "restored")
	stopWith("friday")
	k.on("host1", "dd oflag=direct conv=nocreat bs=1M if=/var/backup of="+layer)

	_, _ = k.try(nil, "start", "restored") // it fails on the owner
	k.waitFor("the failover", func() error { _, err := k.try(nil, "exec", "restored", "--", "true"); return err })
	if day := k.inside("restored", "cat /day"); day != "friday" {
		k.t.Errorf("it runs with the files of %s", day)
	}
}

// fillThinPool lets another program take nearly all of a thin pool.
func (k *kit) fillThinPool() {
	k.on("host1", `lvcreate --yes --type thin-pool --size 128M --name small vg &&
		lvcreate --yes --thin --virtualsize 128M --name other vg/small`)
	k.vz("storage", "create", "small", "--lvm", "vg/small", "--host", "host1")
	k.on("host1", "dd if=/dev/zero of=/dev/vg/other bs=1M count=126 oflag=direct")
	_, err := k.try(nil, "run", "late", "--template", "busybox", "--ram", "32M", "--disk", "32M", "--storage", "small")
	if err == nil || !strings.Contains(err.Error(), "pool small") {
		k.t.Errorf("a container in a nearly full thin pool: %v", err)
	}
	k.t.Log(err)
}
