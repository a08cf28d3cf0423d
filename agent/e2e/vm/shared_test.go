package vm

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab/vm"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// TestSharedStorage uses the kernel's NFS and RBD clients. The first machine is the NFS server, and Ceph runs outside.
func TestSharedStorage(t *testing.T) {
	testenv.NeedLong(t)
	needMachines(t)
	for name, createPool := range map[string]func(*kit){"nfs": (*kit).createNFSPool, "ceph": (*kit).createCephPool} {
		t.Run(name, func(t *testing.T) {
			keepNames := vm.CPU{KernelArgs: "net.ifnames=0"}
			k := ownLab(t, vm.Options{
				Hosts: 2, Binary: shared.vzcluster, Memory: 1 << 30, NoProfiles: true,
				Packages: []string{"nfs-kernel-server", "xfsprogs", "ceph-common", "udev", "sqlite3"},
				CPUs:     []vm.CPU{keepNames, keepNames},
			})
			createPool(k)
			k.vz("volume", "create", "data", "--size", "32M", "--storage", "common")
			k.run("db", "busybox", "--host", "host1", "--disk", "64M", "--storage", "common", "--volume", "data:/data")
			k.migrateWithoutACopy()
			if name == "nfs" {
				k.outlastTheNFSServer()
			}
			k.failOverWithoutLoss()
		})
	}
}

func (k *kit) createNFSPool() {
	server := k.lab.Machines()[0].Address
	k.on("host1", `truncate -s 2G /var/export && mkfs.xfs -q /var/export && mkdir /export &&
		mount -o loop /var/export /export && echo 0 >/proc/sys/fs/leases-enable && systemctl start nfs-server &&
		exportfs -i -o rw,sync,no_root_squash,no_subtree_check 10.78.0.0/24:/export`)
	for _, m := range k.lab.Machines() {
		k.on(m.Name, "modprobe nfs recover_lost_locks=1 && mount -t nfs -o vers=4.2,hard "+server+":/export /mnt")
	}
	k.vz("storage", "create", "common", "--dir", "/mnt", "--shared", "--host", "host1", "--host", "host2")
}

func (k *kit) createCephPool() {
	testenv.NeedPrograms(k.t, "ceph-mon", "ceph-osd", "ceph-mgr")
	dir := k.t.TempDir()
	// The servers end with their PID namespace, after the test has destroyed its containers.
	servers := exec.Command("unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "sh",
		"-c", `sh ../../lab/ceph/server.sh "$@" >&2 && echo ready && exec sleep infinity`, "sh", dir, vm.Gateway, "4G")
	servers.Stderr = os.Stderr
	out, err := servers.StdoutPipe()
	testenv.Must(k.t, err, k.lab.OnLAN(servers.Start))
	k.t.Cleanup(func() {
		testenv.Must(k.t, servers.Process.Kill())
		_ = servers.Wait() // it was killed
	})
	_, err = bufio.NewReader(out).ReadString('\n')
	testenv.Must(k.t, err)
	for from, to := range map[string]string{"ceph.conf": "ceph.conf", "keyring": "ceph.client.vzcluster.keyring"} {
		text, err := os.ReadFile(filepath.Join(dir, "client", from))
		testenv.Must(k.t, err)
		for _, m := range k.lab.Machines() {
			k.on(m.Name, fmt.Sprintf("cat >/etc/ceph/%s <<'END'\n%s\nEND", to, text))
		}
	}
	k.waitFor("the storage pool", func() error {
		_, err := k.try(nil, "storage", "create", "common", "--ceph", "vzcluster@rbd", "--host", "host1", "--host",
			"host2")
		return err
	})
}

func (k *kit) migrateWithoutACopy() {
	const checksum = "md5sum /large"
	k.inside("db", "dd if=/dev/urandom of=/large bs=1M count=24 conv=fsync")
	want := k.inside("db", checksum)
	db := k.openDatabases("db")
	if r := k.migrate("db"); r.Bytes > 20<<20 {
		k.t.Errorf("the migration has sent %d bytes", r.Bytes)
	}
	db.Check("a live migration")
	if got := k.inside("db", checksum); got != want {
		k.t.Errorf("the file has the checksum %s, want %s", got, want)
	}
}

// outlastTheNFSServer stops the server for longer than a lease, while the container waits for a synced write.
func (k *kit) outlastTheNFSServer() {
	k.vz("set", "db", "--ha")
	k.waitForContainer("db", func(c api.Container) bool { return c.HA.Ready })
	k.inside("db", `setsid sh -c 'while :; do date | dd of=/clock conv=fsync 2>/dev/null || touch /dev/shm/failed
		sleep 1; done' </dev/null >/dev/null 2>&1 &`)
	k.on("host1", "rpc.nfsd 0")
	k.waitFor("the fault of the storage pool", func() error {
		if out := k.vz("storage", "show", "common"); !strings.Contains(out, "answer") {
			return errors.New(out)
		}
		return nil
	})
	k.on("host1", "rpc.nfsd --grace-time 10 8")
	k.inside("db", "date | dd of=/after conv=fsync && test ! -e /dev/shm/failed && pidof sh")
	k.waitForContainer("db", func(c api.Container) bool {
		return c.Host == "host2" && c.Restarted == 0 && c.HA.Attempts == 0
	})
}

// failOverWithoutLoss cuts the power of the second machine while the container writes to both of its disks.
func (k *kit) failOverWithoutLoss() {
	k.vz("set", "db", "--ha")
	k.waitForContainer("db", func(c api.Container) bool { return c.HA.Ready })
	k.inside("db", `setsid sh -c 'n=0; while :; do n=$((n + 1)); for f in /numbers /data/numbers; do
		echo $n | dd of=$f oflag=append conv=notrunc,fsync 2>/dev/null; done; sleep 0.3; done' </dev/null >/dev/null 2>&1 &`)
	last := func(file string) int {
		n, _ := strconv.Atoi(k.inside("db", "tail -1 "+file+" 2>/dev/null || true"))
		return n
	}
	confirmed := 0
	k.waitFor("some writes", func() error {
		if confirmed = last("/numbers") - 1; confirmed < 5 {
			return fmt.Errorf("it has written %d numbers", confirmed)
		}
		return nil
	})

	owner := k.lab.Machines()[1]
	testenv.Must(k.t, errors.Join(owner.Pause(k.t.Context()), owner.CutPower(k.t.Context())))
	began := time.Now()
	k.waitForContainer("db", func(c api.Container) bool { return c.Host == "host1" && c.State == cluster.Running })
	layer, volume := last("/numbers"), last("/data/numbers")
	k.t.Logf("it runs again after %.0f s with %d and %d of %d", time.Since(began).Seconds(), layer, volume, confirmed)
	oneInstant := layer == volume || layer == volume+1
	if volume < confirmed || !oneInstant {
		k.t.Error("synced writes are lost")
	}
	k.vz("stop", "db")
	k.on("host1", "cd /var/lib/vzcluster/containers && e2fsck -fn [0-9]*/layer.img && e2fsck -fn volumes/*/volume.img")
	testenv.Must(k.t, errors.Join(owner.Unpause(k.t.Context()), owner.Reconnect(k.t.Context(), k.lab)))
	k.waitForCluster()
}
