package vm

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab/vm"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// TestZFS puts the data directory and the storage pool "tank" of the second machine on OpenZFS with its default
// settings. On the first machine, both are on ext4. The container has its private layer in one, and a volume in
// the other.
func TestZFS(t *testing.T) {
	runAlone(t)
	k := storageLab(t)
	k.installZFS()
	k.on("host1", "mkdir -p /tank/pool")
	k.vz("storage", "create", "tank", "--dir", "/tank/pool")
	k.vz("volume", "create", "data", "--size", "64M", "--storage", "tank")
	k.run("db", "busybox", "--host", "host2", "--disk", "64M", "--volume", "data:/data")
	t.Log(k.on("host2", "vzcluster doctor | grep -i -e storage -e snapshots -e data"))
	k.inside("db", "for f in /kept /data/kept; do dd if=/dev/urandom of=$f bs=1M count=5 conv=fsync; done; "+
		"md5sum /kept /data/kept >/sums; sync")
	step := func(name string, do func(*kit)) { t.Run(name, func(t *testing.T) { do(&kit{t, k.lab}) }) }
	step("snapshot", (*kit).cloneBlocks)
	step("template", (*kit).keepACLsOfTemplate)
	step("migration", (*kit).migrateOffZFSAndBack)
	step("failover", (*kit).failOverOffZFSAndBack)
	step("quota", (*kit).fillDatasets)
}

// installZFS builds the modules unless they are cached, which takes about 20 minutes of CPU time.
func (k *kit) installZFS() {
	cache := filepath.Join(filepath.Dir(vm.DefaultCache), "zfs")
	kernel := k.on("host2", "uname -r")
	build := exec.CommandContext(k.t.Context(), "sh", "testdata/zfs.sh", cache, kernel)
	if out, err := build.CombinedOutput(); err != nil {
		k.t.Fatalf("failed to build ZFS: %v: %s", err, out)
	}
	archive, err := os.Open(filepath.Join(cache, kernel+".tar"))
	testenv.Must(k.t, err)
	defer archive.Close()
	_, err = k.lab.Machines()[1].Run(k.t.Context(), "tar -x --keep-directory-symlink -C /", archive)
	testenv.Must(k.t, err)
	k.t.Log(k.on("host2", `set -e; insmod /opt/zfs/spl.ko; insmod /opt/zfs/zfs.ko; zfs version
		truncate -s 3G /var/vdev; zpool create -o ashift=12 tank /var/vdev; zfs create tank/pool; zfs create tank/data
		systemctl stop vzcluster; cp -ax /var/lib/vzcluster/. /tank/data
		zfs set mountpoint=/var/lib/vzcluster tank/data; systemctl start vzcluster`))
	k.waitForCluster()
}

// zfsBytes returns the number that a command of ZFS prints once all writes are counted.
func (k *kit) zfsBytes(command string) int64 {
	n, err := strconv.ParseInt(k.on("host2", "zpool sync && "+command), 10, 64)
	testenv.Must(k.t, err)
	return n
}

func (k *kit) cloneBlocks() {
	const saved = "zpool get -Hp -o value bclonesaved tank"
	k.vz("snapshot", "create", "db", "s")
	snapshots := vzJSON[[]api.Snapshot](k, "snapshot", "ls", "db")
	afterSnapshot := k.zfsBytes(saved)
	if size := snapshots[0].Bytes; size < 10<<20 || size > 30<<20 || afterSnapshot < 9<<20 {
		k.t.Errorf("the snapshot of 10 MiB has %d bytes, and shares %d", size, afterSnapshot)
	}
	k.inside("db", "rm /kept /data/kept")
	k.vz("snapshot", "switch", "-y", "db", "s")
	k.inside("db", "md5sum -c /sums")

	before := k.zfsBytes(saved)
	k.vz("clone", "db", "copy")
	k.vzAfterTest("volume", "rm", "-y", "copy-data")
	k.vzAfterTest("destroy", "-y", "-f", "--now", "copy")
	if shares := k.zfsBytes(saved) - before; shares < 9<<20 {
		k.t.Errorf("the clone shares %d bytes", shares)
	}
	k.vz("start", "copy", "--timeout", "4m")
	k.inside("copy", "md5sum -c /sums")
}

// keepACLsOfTemplate lets the second machine unpack an ACL, which ZFS refuses by default.
func (k *kit) keepACLsOfTemplate() {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	acl := map[string]string{"SCHILY.acl.access": "user::rw-,user:4242:r--,group::---,mask::r--,other::---"}
	testenv.Must(k.t, w.WriteHeader(&tar.Header{Name: "bin/sh", Mode: 0o755}),
		w.WriteHeader(&tar.Header{Name: "sbin/init", Mode: 0o755}),
		w.WriteHeader(&tar.Header{Name: "secret", Mode: 0o640, PAXRecords: acl}), w.Close())
	const script = `cat >/tmp/acl.tar && vzcluster template import acl /tmp/acl.tar &&
		for image in /var/lib/vzcluster/templates/*/rootfs.img; do debugfs -R 'ea_list /rootfs/secret' $image; done`
	out, err := k.lab.Machines()[1].Run(k.t.Context(), script, &archive)
	if err != nil || !strings.Contains(out, "system.posix_acl_access") {
		k.t.Errorf("the template lacks the ACL: %v: %s", err, out)
	}
}

func (k *kit) migrateOffZFSAndBack() {
	k.writeNumbers()
	for range 2 {
		k.migrate("db")
		k.inside("db", "md5sum -c /sums")
	}
	confirmed := k.waitForNumber(k.lastNumber("/numbers") + 2)
	k.vz("stop", "db", "--force")
	k.vz("start", "db", "--timeout", "4m")
	if lines := k.inside("db", "seq "+fmt.Sprint(confirmed)+" | grep -cvxFf /data/numbers || true"); lines != "0" {
		k.t.Errorf("%s of %d numbers are lost", lines, confirmed)
	}
}

func (k *kit) failOverOffZFSAndBack() {
	for _, to := range []string{"host1", "host2"} {
		k.protect("db")
		k.inside("db", "echo "+to+" | tee /note >/data/note; sync")
		k.vz("failover", "-y", "db")
		k.waitUntilRunning("db", to)
		if notes := k.inside("db", "md5sum -cs /sums && cat /note /data/note"); notes != to+"\n"+to {
			k.t.Errorf("on %s, the notes are %q", to, notes)
		}
	}
	k.vz("set", "db", "--ha=false")
}

// fillDatasets sets quotas, which ZFS reports with EDQUOT.
func (k *kit) fillDatasets() {
	fill := func(dataset string) {
		k.on("host2", fmt.Sprintf(`zpool sync; zfs set quota=$(($(zfs get -Hp -o value used %s) + 2000000)) %[1]s
			cd $(zfs get -H -o value mountpoint %[1]s)
			dd if=/dev/urandom of=filler bs=128k count=100 conv=fsync; :`, dataset))
	}
	fill("tank/pool")
	_, err := k.try(nil, "snapshot", "create", "db", "refused")
	k.t.Log(err)
	if err == nil || !regexp.MustCompile("no space|full").MatchString(err.Error()) {
		k.t.Error("a snapshot does not say that the storage pool is full")
	}
	k.on("host2", "zfs set quota=none tank/pool")

	k.vz("run", "large", "--template", "busybox", "--ram", "128M", "--cpus", "0", "--host", "host2", "--disk", "128M")
	k.inside("large", "dd if=/dev/urandom of=/large bs=1M count=60 conv=fsync")
	fill("tank/data")
	k.vz("project", "create", "noted") // the second machine must store that entry of the log
	k.waitForFullDisk(true)
	// ZFS writes so slowly near a quota that a command may end before it takes effect.
	k.waitFor("the stop", func() error { _, err := k.try(nil, "stop", "db"); return err })
	_, _ = k.try(nil, "destroy", "large", "-y", "-f", "--now")
	k.waitForFullDisk(false)
	k.on("host2", "zfs set quota=none tank/data")
	k.vz("start", "db", "--timeout", "4m") // it replays the journal, whose blocks the full dataset has refused
	k.vz("snapshot", "create", "db", "after")
	k.inside("db", "md5sum -c /sums")
	k.checkDisks("db")

	k.t.Log("a snapshot of the dataset holds the reserve, so only a larger quota helps")
	k.on("host2", "rm /var/lib/vzcluster/filler; zfs snapshot tank/data@held")
	fill("tank/data")
	k.vz("project", "create", "noted-again")
	k.waitForFullDisk(true)
	k.on("host2", "zfs set quota=2G tank/data")
	k.waitForFullDisk(false)
	k.vz("start", "db", "--timeout", "4m")
	k.inside("db", "md5sum -c /sums")
}

// waitForFullDisk waits until the status names a full disk, or until it names none.
func (k *kit) waitForFullDisk(full bool) {
	k.t.Helper()
	k.waitFor(fmt.Sprint("a disk is full: ", full), func() error {
		status, _ := k.try(nil, "status")
		if status == "" || strings.Contains(status, "its disk is full") != full {
			time.Sleep(pollInterval)
			return errors.New(status)
		}
		return nil
	})
}
