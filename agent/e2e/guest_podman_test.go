package e2e

import (
	"context"
	"path/filepath"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// runPodmanHost starts a Debian container that has podman.
func (k *kit) runPodmanHost(name string, flags ...string) {
	k.t.Helper()
	if k.try("template", "show", "podman").code != 0 {
		k.vz("template", "build", "podman", "--suite", debian,
			"--include",
			"aardvark-dns,busybox-static,crun,iptables,netavark,nginx,podman,redis-tools,slirp4netns,uidmap")
	}
	k.run(name, "podman", append([]string{"--ram", "1G", "--cpus", "2", "--wait"}, flags...)...)
}

func TestGuestRunsPodman(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	const driver = "podman info --format {{.Store.GraphDriverName}}"
	k.runPodmanHost("outer")
	if r := k.try("runscript", "outer", "testdata/podman.sh"); r.code == 0 {
		t.Errorf("podman works without the feature: %v", r)
	}
	k.vz("set", "outer", "--feature", "nesting")
	k.vz("restart", "outer")
	k.vz("start", "--wait", "outer")
	k.vz("runscript", "outer", "testdata/podman.sh")
	k.runApplication("caller", "podman", "--", "curl", "-sS", address(k.show("outer"))+":8080")
	k.waitForLog("caller", "built\n")

	k.migrate("outer", "--mode", "live")
	if got := k.inside("outer", "podman exec web cat /index.html"); got != "built" {
		t.Errorf("after a live migration: %q", got)
	}
	k.vz("migrate", "outer", "--offline")
	k.vz("start", "--wait", "outer")
	if got := k.inside("outer", "podman start web >/dev/null && podman exec web cat /index.html"); got != "built" {
		t.Errorf("after an offline migration: %q", got)
	}
	const rootless = `useradd -m u && echo u:10000:50000 | tee /etc/subuid >/etc/subgid && cd / &&
		podman save -q web | su - u -c 'podman load -q >/dev/null && podman run --rm web cat /index.html'`
	if got := k.inside("outer", rootless); got != "built" {
		t.Errorf("rootless: %q", got)
	}

	k.vz("volume", "create", "podman", "--size", "1G")
	t.Cleanup(func() { _ = k.command(context.Background(), "host1", "volume", "rm", "-y", "podman").Run() })
	k.runPodmanHost("fast", "--feature", "nesting", "--volume", "podman:/var/lib/containers")
	k.vz("runscript", "fast", "testdata/podman.sh")
	if got := k.inside("outer", driver) + " " + k.inside("fast", driver); got != "overlay overlay" {
		t.Errorf("the storage drivers without and with a volume are %s", got)
	}
}

// TestGuestApplications runs Redis and nginx from images that podman has built, and migrates them.
func TestGuestApplications(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	k.runPodmanHost("builder", "--feature", "nesting")
	k.vz("runscript", "builder", "testdata/images.sh")
	for _, image := range []string{"redis", "nginx"} {
		file := filepath.Join(t.TempDir(), "image.tar")
		k.vz("cp", "builder:/root/"+image+".tar", file)
		k.vz("template", "import", image+"-image", file)
	}

	k.runApplication("cache", "redis-image", "-e", "REDISCLI_AUTH=secret", "--", "--requirepass", "secret", "--save",
		"3600", "1")
	k.waitForLog("cache", "Ready to accept connections")
	k.vz("exec", "cache", "redis-cli", "set", "key", "in memory")
	k.migrate("cache", "--mode", "live")
	k.vz("suspend", "cache")
	k.vz("resume", "cache")
	if got := k.vz("exec", "cache", "redis-cli", "get", "key"); got != "in memory\n" {
		t.Errorf("Redis has %q", got)
	}
	k.try("exec", "cache", "redis-cli", "shutdown") // it ends with the container
	k.waitForExit("cache", cluster.Stopped, "exited with status 0")
	k.waitForLog("cache", "DB saved on disk")

	k.runApplication("front", "nginx-image")
	k.waitForLog("front", "start worker process")
	for _, path := range []string{"/before", "/after"} {
		if got := k.inside("builder", "curl -sS "+address(k.show("front"))+path); got != "served" {
			t.Errorf("nginx answers %q", got)
		}
		k.waitForLog("front", "GET "+path)
		k.migrate("front", "--mode", "live")
	}
	k.vz("stop", "front")
	k.waitForLog("front", "(SIGQUIT) received")
}
