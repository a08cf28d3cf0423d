package vm

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/e2e/identitytest"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// Between separate kernels, files keep their device and inode numbers, and SQLite loses nothing.
func TestSQLiteMigrates(t *testing.T) {
	k := sharedLab(t)
	k.vz("volume", "create", "sqlite", "--size", "64M")
	k.vzAfterTest("volume", "rm", "-y", "sqlite")
	k.run("db", "busybox", "--host", "host1", "--volume", "sqlite:/data")
	db := identitytest.Start(t, func(stdin io.Reader, script string) string {
		t.Helper()
		out, err := k.try(stdin, "exec", "db", "--", "sh", "-c", script)
		if err != nil {
			t.Fatal(err)
		}
		return strings.TrimSpace(out)
	})
	const inMemory = "touch /dev/shm/f && stat -c '%n %d %i' /run/answers /run/lock /dev/shm/f"
	before := k.inside("db", inMemory)
	k.migrate("db")
	db.Check("a live migration")
	if after := k.inside("db", inMemory); after != before {
		t.Errorf("the files in memory have the numbers %q, but had %q", after, before)
	}

	minor := k.inside("db", `d=$(stat -c %d /data); echo $(( d & 255 | d >> 12 & 0xfff00 ))`)
	k.on("host1", fmt.Sprintf("truncate -s 1M /other; losetup /dev/loop%s /other", minor))
	_, err := k.try(nil, "migrate", "db")
	k.on("host1", fmt.Sprintf("losetup -d /dev/loop%s; rm /other", minor))
	if err == nil || !strings.Contains(err.Error(), "exit status 7") ||
		!strings.Contains(err.Error(), "minor device number "+minor) {
		t.Errorf("a migration to a host on which the device number is in use: %v", err)
	}
	if !testenv.Long() {
		return
	}
	k.migrateWithMode(cluster.ModePostCopy, "db")
	db.Check("a post-copy migration")
	k.vz("snapshot", "create", "db", "s", "--memory")
	k.migrate("db")
	k.vz("restart", "db")
	k.vz("snapshot", "switch", "-y", "db", "s")
	db.Check("a switch to a snapshot from another host")
	k.vz("suspend", "db")
	if err := k.lab.Machines()[1].Reboot(t.Context(), k.lab); err != nil {
		t.Fatal(err)
	}
	k.waitForCluster()
	k.vz("resume", "db")
	db.Check("a reboot of the host")

	// It sleeps through a reboot, and a connection from outside wakes it.
	k.inside("db", "httpd -p 80")
	to := address(vzJSON[api.Container](k, "sleep", "db")) + ":80"
	k.on("host2", "systemctl start vzcluster-shutdown")
	if err := k.lab.Machines()[1].Reboot(t.Context(), k.lab); err != nil {
		t.Fatal(err)
	}
	k.waitForCluster()
	k.waitForStates(map[string]cluster.ContainerState{"db": cluster.Sleeping}, 0)
	k.waitFor("an answer from "+to, func() error {
		c, err := k.lab.Dial(t.Context(), to)
		if err == nil {
			defer c.Close()
			fmt.Fprint(c, "GET / HTTP/1.0\r\n\r\n")
			_, err = c.Read(make([]byte, 1))
		}
		return err
	})
	k.waitForStates(map[string]cluster.ContainerState{"db": cluster.Running}, 0)
	if woke := vzJSON[api.Container](k, "show", "db").Sleep.Last; !strings.HasPrefix(woke.Cause, "tcp/80") {
		t.Errorf("its last wake is %+v", woke)
	}
	db.Check("a sleep through a reboot")
}
