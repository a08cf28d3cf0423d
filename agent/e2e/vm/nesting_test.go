package vm

import (
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// On cgroup v2, podman runs containers with limits of their own.
func TestPodmanOnCgroupV2(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	k.vz("template", "build", "podman", "--suite", debian, // as in the other end-to-end tests, so the build is cached
		"--include", "aardvark-dns,busybox-static,crun,iptables,netavark,nginx,podman,redis-tools,slirp4netns,uidmap")
	k.run("outer", "podman", "--feature", "nesting", "--ram", "512M", "--cpus", "1", "--wait", "--timeout", "8m")
	k.vz("runscript", "outer", "../testdata/podman.sh")
}

// The supervisor of an application migrates between kernels, and on cgroup v2.
func TestApplicationMigrates(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	k.run("app", "busybox", "--user=1000", "--command=sh", "--command=-c",
		"--command=until [ -e /tmp/go ]; do sleep 1; done; echo moved >/dev/stdout; exit 3", "--restart=no")
	k.migrate("app")
	_, _ = k.try(nil, "exec", "app", "touch", "/tmp/go") // it may end with the container
	if log := k.vz("logs", "-f", "app"); log != "moved\n" {
		t.Errorf("the log is %q", log)
	}
}
