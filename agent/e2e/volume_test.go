package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
)

// TestVolumeTakesTheCoveredDirectory runs a service that has its own user on a new volume.
func TestVolumeTakesTheCoveredDirectory(t *testing.T) {
	k := debianLab(t)
	k.vz("volume", "create", "store", "--size", "32M")
	k.vz("volume", "create", "lib", "--size", "256M")
	k.runDebian("store", "--volume", "store:/var/lib/redis", "--volume", "lib:/var/lib") // the inner one comes first
	const save = `redis-cli incr n; redis-cli save; stat -c '%U %a' /var/lib/redis; mountpoint /var/lib/redis
		dpkg-query -W -f '${Package}' redis-server; ls /var/lib/misc 2>/dev/null || echo " gone"`
	if got := k.inside("store",
		"rmdir /var/lib/misc; "+save); got != "1\nOK\nredis 750\n/var/lib/redis is a mountpoint\nredis-server gone" {
		t.Errorf("at the first start: %q", got)
	}
	k.inside("store", "systemd-run -q -u bound -p Type=exec -p BindPaths=/var/lib/redis:/srv "+
		"-p BindReadOnlyPaths=/var/lib/dpkg:/opt -p ReadOnlyPaths=/var/lib sleep infinity")
	k.migrate("store")
	k.inside("store", `cd /proc/$(systemctl show -P MainPID bound)/root && test srv -ef /var/lib/redis &&
		test opt -ef /var/lib/dpkg && touch srv/new && ! touch opt/new && ! touch var/lib/new`)
	k.vz("restart", "store")
	k.waitForSystemd("store")
	if got := k.inside("store", save); got != "2\nOK\nredis 750\n/var/lib/redis is a mountpoint\nredis-server gone" {
		t.Errorf("after a migration and a restart: %q", got)
	}
	k.vz("destroy", "-y", "-f", "--now", "store")
	k.vz("volume", "rm", "-y", "store")
	k.vz("volume", "rm", "-y", "lib")
}

// TestVolumeMigrates migrates a container that writes to a volume. Every acknowledged write must be in the volume.
func TestVolumeMigrates(t *testing.T) {
	k := sharedLab(t)
	source := vzJSON[api.Volume](k, "volume", "create", "travels").Source
	c := k.run("writer", "busybox", "--volume", "travels:/srv")
	k.inside("writer", `dd if=/dev/urandom of=/srv/big bs=1M count=24 2>/dev/null; chown 7:8 /srv/big; sha256sum /srv/big > /srv/sum
setsid sh -c 'i=0; while :; do i=$((i+1)); echo $i >> /srv/log; done' </dev/null >/dev/null 2>&1 &`)
	k.copyProgram(c, shared.traffic, "/bin/traffic")
	k.inside("writer", "setsid /bin/traffic serve :"+port+" /srv/counter </dev/null >/dev/null 2>&1 &")
	k.waitForPort(c, port)
	client := k.count(address(c) + ":" + port)
	client.waitForProgress()

	there := k.otherHost(c.Host)
	k.mustFail(1, []string{"migrates with", "--pin"}, "create", "reader", "--template", "busybox", "--volume",
		"travels:/srv:ro")
	first := k.migrate("writer", there)
	client.waitForProgress()
	back := k.migrate("writer", c.Host)
	client.waitForProgress()
	if t.Logf("%d bytes there, %d back", first.Bytes, back.Bytes); first.Bytes < 24<<20 || back.Bytes > first.Bytes/3 {
		t.Errorf("the first migration sent %d bytes, the return %d", first.Bytes, back.Bytes)
	}
	last := client.stop().Last
	if got := k.inside("writer",
		"tail -n 1 /srv/counter; awk '$1 != NR' /srv/counter | wc -l; "+
			"sha256sum -c /srv/sum; stat -c %u:%g /srv/big"); got != fmt.Sprintf("%d\n0\n/srv/big: OK\n7:8", last) {
		t.Errorf("the client has seen %d, in the volume there is %q", last, got)
	}
	k.migrate("writer", there, "--mode", "near-live")
	lines := strings.Fields(k.inside("writer",
		"awk '$1 != NR' /srv/log | wc -l; wc -l < /srv/log; tail -n 1 /srv/counter"))
	if n, err := strconv.Atoi(lines[1]); err != nil || lines[0] != "0" || n < 100 || lines[2] != fmt.Sprint(last) {
		t.Errorf("after it was started again there: %v", lines)
	}

	k.vz("destroy", "-y", "--now", "writer")
	next := k.run("next", "busybox", "--volume", "travels:/data")
	if got := k.inside("next", "cd /data && tail -n 1 counter"); next.Host != there || got != fmt.Sprint(last) {
		t.Errorf("the next container is on %s, with %q in its volume", next.Host, got)
	}
	k.vz("migrate", "next", c.Host, "--offline")
	k.vz("destroy", "-y", "--now", "next")
	k.vz("volume", "rm", "-y", "travels")
	k.waitFor("the files are deleted", 2*recoveryTimeout, func() error {
		for _, h := range k.lab.Hosts() {
			if _, err := os.Stat(k.hostPath(h,
				filepath.Join("/var/lib/vzcluster/containers/volumes", source))); !errors.Is(err, os.ErrNotExist) {
				return fmt.Errorf("on %s: %v", h, err)
			}
		}
		return nil
	})
}

// TestClonesOfASnapshotCopyAReadOnlyVolume uses a volume that no snapshot holds.
func TestClonesOfASnapshotCopyAReadOnlyVolume(t *testing.T) {
	k := sharedLab(t)
	k.createVolumes("atlas")
	c := k.run("library", "busybox", "--volume", "atlas:/srv")
	k.inside("library", "echo maps >/srv/file")
	k.vz("set", "library", "--unbind", "/srv")
	k.vz("set", "library", "--volume", "atlas:/srv:ro")
	k.inside("library", "echo then >/note; setsid sleep 1000 </srv/file >/dev/null 2>&1 &")
	k.vz("snapshot", "create", "library", "old", "--memory")
	k.inside("library", "echo now >/note")

	for _, how := range []string{"--start", "--memory"} {
		k.vz("clone", "library", "branch", "--snapshot", "old", "--host", k.otherHost(c.Host), how)
		if got := k.inside("branch", "cat /note /srv/file"); got != "then\nmaps" {
			t.Errorf("with %s, the clone has %q", how, got)
		}
		k.vz("destroy", "-y", "-f", "--now", "--volumes", "branch")
	}
	if left := k.show("library").Snapshots; len(left) != 1 {
		t.Errorf("the original has the snapshots %v", left)
	}
}

// TestCopyBesideTheVolumeOfAStoppedContainer refuses only the files that the volume would hide.
func TestCopyBesideTheVolumeOfAStoppedContainer(t *testing.T) {
	k := sharedLab(t)
	k.createVolumes("beside")
	k.run("resting", "busybox", "--volume", "beside:/srv/data")
	k.vz("stop", "--force", "resting")
	dir := filepath.Join(t.TempDir(), "srv")
	k.must(os.Mkdir(dir, 0o755))
	for _, to := range []string{"/", "/srv/data", "/srv/data/new", "/srv/data/a/b/"} {
		k.mustFail(1, []string{"/srv/data is mounted only while"}, "cp", dir, "resting:"+to)
	}
	k.vz("cp", "/etc/passwd", "resting:/")
	k.vz("cp", dir, "resting:/srv")
	k.vz("start", "resting")
	k.inside("resting", "test -s /passwd && test -d /srv/srv")
}
