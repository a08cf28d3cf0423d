package vm

import (
	"bufio"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lib/pq"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab/vm"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// storageServer stops and continues the server of a shared storage pool.
type storageServer struct{ stop, resume func() }

// storageLab boots two machines with the programs for NFS and Ceph.
func storageLab(t *testing.T) *kit {
	keepNames := vm.CPU{KernelArgs: "net.ifnames=0"}
	return ownLab(t, vm.Options{
		Hosts: 2, Binary: shared.vzcluster, Memory: 1536 << 20, NoProfiles: true,
		Packages: []string{"nfs-kernel-server", "xfsprogs", "ceph-common", "udev", "sqlite3"},
		CPUs:     []vm.CPU{keepNames, keepNames},
	})
}

// TestSharedStorage uses the kernel's NFS and RBD clients. The first machine is the NFS server, and Ceph runs outside.
// That machine also leads, so all faults hit the second one.
func TestSharedStorage(t *testing.T) {
	runAlone(t)
	pools := map[string]func(*kit) storageServer{"nfs": (*kit).createNFSPool, "ceph": (*kit).createCephPool}
	for name, createPool := range pools {
		t.Run(name, func(t *testing.T) {
			k := storageLab(t)
			k.on("host2", `mkdir -p /etc/systemd/system/vzcluster.service.d && printf '%s\n' '[Service]' ExecStart= \
				"ExecStart=$(command -v vzcluster) agent --fault-dir /run/faults" \
				>/etc/systemd/system/vzcluster.service.d/faults.conf
				sync && systemctl daemon-reload && systemctl restart vzcluster`)
			k.waitForCluster()
			server := createPool(k)
			k.vz("volume", "create", "data", "--size", "32M", "--storage", "common")
			k.run("db", "busybox", "--host", "host1", "--disk", "64M", "--storage", "common", "--volume", "data:/data")
			step := func(name string, do func(*kit)) {
				if !t.Run(name, func(t *testing.T) { do(&kit{t, k.lab}) }) {
					t.FailNow()
				}
			}
			step("SQLite", func(k *kit) { k.migrateWithoutACopy(name == "ceph") })
			step("outage", func(k *kit) { k.outlastTheServer(server) })
			step("partition", (*kit).failOverInAPartition)
			step("commit", (*kit).cutPowerAtTheCommit)
			k.vz("stop", "db")
			step("PostgreSQL", (*kit).moveAndFailOverPostgreSQL)
		})
	}
}

func (k *kit) createNFSPool() storageServer {
	server := k.lab.Machines()[0].Address
	k.on("host1", `truncate -s 3G /var/export && mkfs.xfs -q /var/export && mkdir /export &&
		mount -o loop /var/export /export && echo 0 >/proc/sys/fs/leases-enable && systemctl start nfs-server &&
		exportfs -i -o rw,sync,no_root_squash,no_subtree_check 10.78.0.0/24:/export`)
	for _, m := range k.lab.Machines() {
		k.on(m.Name, `echo 'options nfs recover_lost_locks=1' >/etc/modprobe.d/nfs-locks.conf &&
			echo '`+server+`:/export /mnt nfs vers=4.2,hard,bg,_netdev 0 0' >>/etc/fstab && sync && mount /mnt`)
	}
	k.vz("storage", "create", "common", "--dir", "/mnt", "--shared", "--host", "host1", "--host", "host2")
	return storageServer{
		stop:   func() { k.on("host1", "rpc.nfsd 0") },
		resume: func() { k.on("host1", "rpc.nfsd --grace-time 10 8") },
	}
}

func (k *kit) createCephPool() storageServer {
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
			k.on(m.Name, fmt.Sprintf("cat >/etc/ceph/%s <<'END'\n%s\nEND\nsync", to, text))
		}
	}
	k.waitFor("the storage pool", func() error {
		_, err := k.try(nil, "storage", "create", "common", "--ceph", "vzcluster@rbd", "--host", "host1", "--host",
			"host2")
		return err
	})
	signal := func(name string) {
		pid, err := os.ReadFile(filepath.Join(dir, "osd.0.pid"))
		testenv.Must(k.t, err)
		namespace := fmt.Sprintf("--pid=/proc/%d/ns/pid_for_children", servers.Process.Pid)
		kill := fmt.Sprint("kill -", name, " ", strings.TrimSpace(string(pid)))
		testenv.Must(k.t, exec.Command("nsenter", namespace, "sh", "-c", kill).Run())
	}
	return storageServer{stop: func() { signal("STOP") }, resume: func() { signal("CONT") }}
}

// migrateWithoutACopy ends on the second machine. On Ceph, the chain of clones is flattened below the mapped disks.
func (k *kit) migrateWithoutACopy(chained bool) {
	k.inside("db", "dd if=/dev/urandom of=/large bs=1M count=24 conv=fsync")
	want := k.inside("db", "md5sum /large")
	db := k.openDatabases("db")
	move := func(times int) {
		for range times {
			if r := k.migrate("db"); r.Bytes > 20<<20 {
				k.t.Errorf("the migration has sent %d bytes", r.Bytes)
			}
		}
	}
	check := func(after string) {
		db.Check(after)
		k.on("host2", "echo 1 >/proc/sys/vm/drop_caches")
		if got := k.inside("db", "md5sum /large"); got != want {
			k.t.Errorf("after %s, the file has the checksum %s, want %s", after, got, want)
		}
	}
	if chained { // each real clone of a long chain would take a minute here
		k.on("host1", "rbd --id vzcluster ls | xargs -I % rbd --id vzcluster image-meta set % vzcluster.depth 8")
	}
	move(1)
	check("a live migration")
	if !chained {
		return
	}
	waitForNo := func(suffix string) {
		k.on("host1", "while rbd --id vzcluster ls | grep -q "+suffix+"$; do sleep 5; done")
	}
	waitForNo(".base")
	k.on("host1", "rbd --id vzcluster ls | grep -q .pin$")
	check("the flattening")
	move(2)
	waitForNo(".pin")
	check("the deletion of the former chain")
}

// outlastTheServer stops the server for longer than a lease, while the container waits for a synced write.
func (k *kit) outlastTheServer(server storageServer) {
	k.protect("db")
	confirmed := k.writeNumbers()
	server.stop()
	longEnough := time.Now().Add(30 * time.Second) // also if the slow machine has had a fault before
	k.waitFor("the fault of the storage pool", func() error {
		if p := vzJSON[api.StoragePool](k, "storage", "show", "common"); p.Hosts[1].Fault == "" ||
			time.Now().Before(longEnough) {
			time.Sleep(pollInterval)
			return errors.New("it has none")
		}
		return nil
	})
	server.resume()
	k.waitForNumber(max(confirmed, k.lastNumber("/numbers")) + 3)
	if c := vzJSON[api.Container](k, "show", "db"); c.Restarted != 0 || c.HA.Attempts != 0 {
		k.t.Errorf("the outage has caused a restart or a failover: %+v", c)
	}
}

func (k *kit) protect(name string) {
	k.vz("set", name, "--ha")
	k.waitForContainer(name, func(c api.Container) bool { return c.HA.Ready })
}

// writeNumbers makes the container append each number to both of its disks, until a write fails. It returns a number
// that is synced to both.
func (k *kit) writeNumbers() int {
	first := k.lastNumber("/numbers")
	k.inside("db", `setsid sh -c 'n=`+strconv.Itoa(first)+`; while :; do n=$((n + 1)); for f in /numbers /data/numbers; do
		echo $n | dd of=$f oflag=append conv=notrunc,fsync || exit; done; sleep 0.3; done' </dev/null >/dev/null 2>&1 &`)
	return k.waitForNumber(first + 5)
}

func (k *kit) lastNumber(file string) int {
	n, _ := strconv.Atoi(k.inside("db", "tail -1 "+file+" 2>/dev/null || true"))
	return n
}

func (k *kit) waitForNumber(least int) (confirmed int) {
	k.waitFor("some writes", func() error {
		if confirmed = k.lastNumber("/numbers") - 1; confirmed < least {
			return fmt.Errorf("it has written %d numbers", confirmed)
		}
		return nil
	})
	return confirmed
}

// checkNumbers checks the disks of the container after it has booted from them.
func (k *kit) checkNumbers(confirmed int) {
	layer, volume := k.lastNumber("/numbers"), k.lastNumber("/data/numbers")
	oneInstant := layer == volume || layer == volume+1
	if volume < confirmed || !oneInstant {
		k.t.Errorf("%d was confirmed; the layer has %d and the volume %d", confirmed, layer, volume)
	}
	k.inside("db", "cp /numbers /data/numbers")
	k.checkDisks("db")
	k.vz("start", "db")
}

// checkDisks stops a container, and checks the file systems of its layer and volumes.
func (k *kit) checkDisks(name string) {
	k.vz("stop", name, "--timeout", "4m")
	c := vzJSON[api.Container](k, "show", name)
	check := fmt.Sprintf("cd /var/lib/vzcluster/containers && e2fsck -fn %d/layer.img", c.ID)
	if name == "db" {
		check += " && e2fsck -fn volumes/*/volume.img"
	}
	k.on(c.Host, check)
}

func (k *kit) waitUntilRunning(name, host string) {
	began := time.Now()
	k.waitForContainer(name, func(c api.Container) bool { return c.Host == host && c.State == cluster.Running })
	k.t.Logf("%s runs on %s after %.0f s", name, host, time.Since(began).Seconds())
}

// failOverInAPartition cuts the second agent off from the first. Its machine still reaches the storage.
func (k *kit) failOverInAPartition() {
	confirmed := k.waitForNumber(0)
	k.on("host2", `nft 'add table inet cut; add chain inet cut out { type filter hook output priority 0; };
		add rule inet cut out ip daddr `+k.lab.Machines()[0].Address+` th dport != 2049 drop'`)
	k.waitUntilRunning("db", "host1")
	k.on("host2", "nft delete table inet cut")
	k.waitForCluster()
	k.waitFor("the orphans of the former owner", func() error {
		if found := vzJSON[[]api.Orphan](k, "orphan", "ls"); len(found) < 2 {
			return fmt.Errorf("there are %d", len(found))
		}
		return nil
	})
	k.checkNumbers(confirmed)
	k.vz("set", "db", "--ha=false")
}

// cutPower cuts the power of the second machine, and returns the function that boots it again.
func (k *kit) cutPower() (boot func()) {
	m := k.lab.Machines()[1]
	testenv.Must(k.t, m.Pause(k.t.Context()), m.CutPower(k.t.Context()))
	return func() {
		testenv.Must(k.t, m.Unpause(k.t.Context()), m.Reconnect(k.t.Context(), k.lab))
		k.waitForCluster()
	}
}

// cutPowerAtTheCommit lets the target of a migration lose its power before the commit, and then after it.
func (k *kit) cutPowerAtTheCommit() {
	cutAt := func(point migrate.Failpoint) (boot func()) {
		file := "/run/faults/" + string(point)
		k.on("host2", "echo hold >"+file)
		k.waitFor("the migration begins", func() error {
			c, err := k.lab.Machines()[0].Client()
			if err == nil {
				defer c.Close()
				_, err = c.Migrate(k.t.Context(), "db", api.MigrateRequest{To: "host2", Mode: cluster.ModeLive})
			}
			return err
		})
		k.on("host2", "timeout 300 sh -c 'until [ -e "+file+".reached ]; do sleep 0.2; done'")
		return k.cutPower()
	}
	k.writeNumbers()
	boot := cutAt(migrate.FailpointTargetCommit)
	k.waitUntilRunning("db", "host1")
	k.waitForNumber(k.lastNumber("/numbers") + 3) // its processes continue
	boot()

	confirmed := k.waitForNumber(0)
	cutAt(migrate.FailpointTargetCommitted)()
	k.waitForContainer("db", func(c api.Container) bool { return c.Operation == "" && c.State == cluster.Running })
	k.checkNumbers(confirmed)
}

// moveAndFailOverPostgreSQL counts the commits that a client outside has seen.
func (k *kit) moveAndFailOverPostgreSQL() {
	c := k.run("pg", "postgresql", "--host", "host1", "--disk", "1G", "--ram", "384M", "--storage", "common")
	k.inside("pg", `cd /etc/postgresql/*/main && echo "listen_addresses = '*'" >conf.d/test.conf &&
		echo 'host all all 0.0.0.0/0 trust' >>pg_hba.conf && sync; systemctl is-system-running --wait
		systemctl disable --now nginx redis-server cron; systemctl restart postgresql@15-main; sync`)
	conn := k.connectToPostgreSQL(c)
	_, err := conn.ExecContext(k.t.Context(), "create table ledger (n int primary key)")
	testenv.Must(k.t, err)
	var confirmed atomic.Int64
	var failed atomic.Bool
	go func() {
		for ; !failed.Load(); time.Sleep(4 * requestInterval) {
			_, err := conn.ExecContext(k.t.Context(), "insert into ledger values ($1)", confirmed.Load()+1)
			if failed.Store(err != nil); err == nil {
				confirmed.Add(1)
			}
		}
	}()
	progress := func() {
		before := confirmed.Load()
		k.waitFor("more commits", func() error {
			if failed.Load() {
				k.t.Fatal("the connection to PostgreSQL has failed")
			}
			if confirmed.Load() < before+10 {
				return errors.New("the client waits")
			}
			return nil
		})
	}
	progress()
	k.migrate("pg")
	k.protect("pg")
	progress()

	boot := k.cutPower()
	k.waitUntilRunning("pg", "host1")
	var stored int64
	row := k.connectToPostgreSQL(c).QueryRowContext(k.t.Context(), "select count(*) from ledger")
	testenv.Must(k.t, row.Scan(&stored))
	k.t.Logf("PostgreSQL has %d of %d confirmed commits", stored, confirmed.Load())
	if stored < confirmed.Load() {
		k.t.Error("confirmed commits are lost")
	}
	k.checkDisks("pg")
	boot()
}

// lanDialer connects to the machines' network.
type lanDialer struct{ *kit }

func (d lanDialer) Dial(_, address string) (net.Conn, error) {
	return d.lab.Dial(d.t.Context(), address)
}

func (d lanDialer) DialTimeout(network, address string, _ time.Duration) (net.Conn, error) {
	return d.Dial(network, address)
}

// connectToPostgreSQL returns one connection, which is never replaced. It ends with the lab.
func (k *kit) connectToPostgreSQL(c api.Container) (conn *sql.Conn) {
	connector, err := pq.NewConnector("postgres://postgres@" + address(c) + "/postgres?sslmode=disable")
	testenv.Must(k.t, err)
	connector.Dialer(lanDialer{k})
	k.waitFor("PostgreSQL", func() error {
		conn, err = sql.OpenDB(connector).Conn(k.t.Context())
		return err
	})
	return conn
}
