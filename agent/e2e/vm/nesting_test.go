package vm

import (
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// On cgroup v2, podman runs containers with limits of their own.
func TestPodmanOnCgroupV2(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	k.run("outer", "podman", "--feature", "nesting", "--ram", "512M", "--cpus", "1", "--wait", "--timeout", "8m")
	k.vz("runscript", "outer", "../testdata/podman.sh")
}

// On cgroup v2, Docker uses overlay2 and runs containers with limits of their own. The downtime of the restart on
// another host must not depend on that host's clock, which is 20 minutes ahead or behind.
func TestDockerOnCgroupV2(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	k.run("outer", "docker", "--feature", "nesting", "--ram", "512M", "--cpus", "1", "--wait", "--timeout", "8m")
	k.vz("runscript", "outer", "../testdata/docker.sh")

	began := time.Now()
	r := vzJSON[cluster.MoveResult](k, "migrate", "outer", "--mode", "near-live")
	if took := time.Since(began); r.Restart == nil || r.DowntimeMS < r.Restart.BootMS ||
		r.DowntimeMS > float64(took.Milliseconds()) {
		t.Errorf("the migration took %s and reports %+v", took, r)
	}
	k.vz("start", "--wait", "--timeout", "8m", "outer")
	if got := k.inside("outer", "docker exec $(docker ps -q) ls /www"); got != "replaced" {
		t.Errorf("after the migration, the image has %q", got)
	}
}

// Docker migrates between kernels on cgroup v2, with an open SQLite database in a volume.
func TestDockerMigratesLive(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	k.run("live", "docker", "--feature", "nesting", "--ram", "768M", "--wait", "--timeout", "8m")
	k.vz("runscript", "live", "../testdata/docker.sh")
	k.vz("runscript", "live", "../testdata/docker-sqlite.sh")

	k.inside("live", "docker pause db")
	out, err := k.try(nil, "migrate", "live")
	if err == nil || !strings.Contains(out+err.Error(), "db): it is paused") {
		t.Errorf("a paused nested container must be refused by name: %s: %v", out, err)
	}
	k.inside("live", "docker unpause db")

	const limits = "docker exec db cat /proc/1/cgroup /sys/fs/cgroup/memory.max"
	want := k.inside("live", limits)
	k.migrate("live")
	if got := k.inside("live", limits); got != want {
		t.Errorf("the nested container has %q instead of %q", got, want)
	}
	if got := k.inside("live", "docker exec db sh -c 'echo >/data/go'; docker wait db; docker logs db"); got != "0" {
		t.Errorf("the check of the database has ended with %s", got)
	}
	k.vz("runscript", "live", "../testdata/docker-works.sh")
}

// The supervisor of an application migrates between kernels, and on cgroup v2.
func TestApplicationMigrates(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	k.run("app", "busybox", "--user=1000", "--command=sh", "--command=-c",
		"--command=until [ -e /tmp/go ]; do sleep 1; done; echo moved >/dev/stdout; exit 3", "--restart=no")
	k.migrate("app")
	if _, err := k.try(nil, "exec", "app", "touch", "/tmp/go"); err != nil {
		t.Log(err) // the command may end with the container
	}
	if log := k.vz("logs", "-f", "app"); log != "moved\n" {
		t.Errorf("the log is %q", log)
	}
}
