package e2e

import (
	"errors"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Scripts that make a checkpoint fail although the preflight passes.
const (
	// breakDump gives a process a packet socket that has joined one group twice.
	breakDump = "rm -f /tmp/ready; setsid /bin/holder twice /tmp/ready </dev/null >/dev/null 2>&1 &"
	// breakRestore gives a process a file in /proc that does not exist any more.
	breakRestore = "rm -f /tmp/ready; setsid /bin/holder stale-fdinfo /tmp/ready </dev/null >/dev/null 2>&1 &"
)

func (k *kit) breakCheckpoint(name, script string) {
	k.t.Helper()
	k.inside(name, script)
	k.waitFor("the holder is ready", recoveryTimeout, func() error {
		if got := k.inside(name, "cat /tmp/ready || true"); got != "ready" {
			return errors.New(got)
		}
		return nil
	})
	k.vz("migrate", name, "--check-only")
}

func TestAFailedCheckpointIsRemembered(t *testing.T) {
	k := sharedLab(t)
	c := k.run("fails", "busybox")
	k.startProgram(c, testProgram(t, "holder"), "nothing", "/tmp/other")
	hasFailed := func(what string) {
		t.Helper()
		if list := k.vz("ls", "-o", "wide"); !strings.Contains(list, "no: on the last attempt, the "+what+" failed") {
			t.Errorf("MOVABLE does not report the failed %s:\n%s", what, list)
		}
		if r := k.try("migrate", c.Name, "--check-only"); r.code != 7 || !strings.Contains(r.stdout, what+" failed") {
			t.Errorf("the check does not report the failed %s: %v", what, r)
		}
	}
	isMovable := func(after string) {
		t.Helper()
		if failures := k.show(c.Name).Preflight.Failures(); len(failures) > 0 {
			t.Fatalf("after %s: %v", after, failures)
		}
	}
	restartsIn := func(args ...string) {
		t.Helper()
		from := k.show(c.Name).Host
		k.vz(args...)
		if now := k.show(c.Name); now.Host == from || now.State != cluster.Running ||
			k.inside(c.Name, "pidof holder; true") != "" {
			t.Fatalf("%v did not restart the container on another host: it is %s on %s", args, now.State, now.Host)
		}
		isMovable(strings.Join(args, " "))
	}

	k.breakCheckpoint(c.Name, breakRestore)
	k.mustFail(1, []string{"the restore failed"}, "migrate", c.Name)
	hasFailed("restore")
	k.mustFail(exitRefused, []string{"trial restore", "fdinfo"}, "suspend", c.Name)
	k.inside(c.Name, "killall holder")
	k.migrate(c.Name)
	isMovable("a live migration")

	k.breakCheckpoint(c.Name, breakDump)
	k.mustFail(1, []string{"the dump failed"}, "suspend", c.Name)
	hasFailed("dump")
	k.vz("restart", c.Name)
	isMovable("a restart")

	k.breakCheckpoint(c.Name, breakDump)
	restartsIn("migrate", c.Name, "--mode", api.ModeAuto)

	k.breakCheckpoint(c.Name, breakDump)
	host := k.show(c.Name).Host
	k.activateAfterTest(host)
	restartsIn("host", "drain", host, "--offline", "-y")
}

func TestAMessageQueueIsRefused(t *testing.T) {
	k := sharedLab(t)
	c := k.run("queue", "busybox")
	k.inside(c.Name, "touch /dev/mqueue/jobs")
	k.mustFail(7, []string{"POSIX message queue /jobs"}, "migrate", c.Name)
	k.inside(c.Name, "rm /dev/mqueue/jobs")
	k.migrate(c.Name)
}
