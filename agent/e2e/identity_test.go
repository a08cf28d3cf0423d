package e2e

import (
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/e2e/identitytest"
)

// SQLite loses nothing in a suspend, also across a reboot of the host, and in a snapshot with memory. The hosts of this
// lab share a kernel, so a migration keeps only the inode numbers.
func TestFilesKeepTheirIdentity(t *testing.T) {
	runAlone(t) // other labs could take the device number while the host is off
	k := ownLab(t, "identity", 2)
	k.vz("volume", "create", "data")
	k.run("db", "busybox", "--host", "host1", "--volume", "data:/data")
	k.inside("db", "echo >> /etc/passwd; echo new > /root/new; echo new > /data/new")
	inodes := k.inside("db", identitytest.Numbers("%i"))
	k.migrate("db", "host2")
	k.migrate("db", "host1")
	k.migrate("db", "host2") // not where it was started, so a resume changes its name servers
	if now := k.inside("db", identitytest.Numbers("%i")); now != inodes {
		t.Errorf("after three migrations the inode numbers are\n%s\nand were\n%s", now, inodes)
	}
	db := identitytest.Start(t, func(stdin io.Reader, script string) string {
		t.Helper()
		r := k.at("host1", stdin, "exec", "db", "--", "sh", "-c", script)
		if r.code != 0 {
			t.Fatal(r)
		}
		return strings.TrimSpace(r.stdout)
	})

	k.vz("suspend", "db")
	k.run("filler", "busybox", "--host", "host2")
	k.vz("resume", "db")
	db.Check("a suspend")

	k.vz("snapshot", "create", "db", "s", "--memory")
	k.vz("restart", "db")
	k.vz("snapshot", "switch", "-y", "db", "s")
	db.Check("a switch to a snapshot")
	// The check has committed to the databases in the volume, so the memory does not match them any more.
	k.mustFail(1, []string{"have changed since", "/data/", "--discard-memory"},
		"snapshot", "switch", "-y", "db", "s", "--skip-volume", "data")
	db.Check("a refused switch")

	k.vz("suspend", "db")
	if err := k.lab.PowerOff(t.Context(), "host2"); err != nil {
		t.Fatal(err)
	}
	if err := k.lab.Start(t.Context(), "host2"); err != nil {
		t.Fatal(err)
	}
	k.waitForMembers(k.lab.Hosts())
	k.waitFor("the filler to start first", time.Minute, func() error {
		if r := k.at("host2", nil, "exec", "filler", "--", "true"); r.code != 0 {
			return errors.New(r.stderr)
		}
		return nil
	})
	k.vz("resume", "db")
	db.Check("a reboot of the host")

	k.inside("db", "echo new >/data/later; echo new >/later")
	k.vz("snapshot", "switch", "-y", "--discard-memory", "db", "s", "--skip-volume", "data")
	k.inside("db", "test -e /data/later && test ! -e /later")
}
