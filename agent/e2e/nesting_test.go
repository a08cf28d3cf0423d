package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// TestNestedStorage does with BusyBox what Docker does: it mounts an overlay in /var/lib/docker and joins a cgroup.
func TestNestedStorage(t *testing.T) {
	k := sharedLab(t)
	k.run("nest", "busybox", "--disk", "32M", "--cpus", "1")
	k.inside("nest", "mkdir -p /var/lib/docker; cd /var/lib/docker; mkdir -p lower/dir upper work; "+
		"touch lower/deleted lower/dir/old")
	k.vz("set", "nest", "--feature", "nesting")
	k.vz("restart", "nest")
	inOverlay := func(name, script string) string {
		t.Helper()
		return k.inside(name, "mkdir -p /mnt; cd /var/lib/docker; unshare -m sh -ec 'mount -t overlay overlay "+
			"-o userxattr,lowerdir=lower,upperdir=upper,workdir=work /mnt; cd /mnt; "+script+"'")
	}
	check := func(name, when string) {
		t.Helper()
		if got := inOverlay(name, "find . -type f"); got != "./dir/new" {
			t.Errorf("%s, the overlay has the files %q", when, got)
		}
	}
	inOverlay("nest", "rm -r deleted dir; mkdir dir; echo new >dir/new")
	check("nest", "at first")
	k.inside("nest", `cd /sys/fs/cgroup; [ -e cgroup.controllers ] || cd devices
		mkdir docker && echo $$ >docker/cgroup.procs && ! echo a >docker/devices.allow`)
	k.inside("nest", "cd /var/lib/containerd; ! head -c 40000000 /dev/zero >large && rm large") // --disk applies

	k.migrate("nest")
	check("nest", "after a live migration")
	k.inside("nest", "cd /sys/fs/cgroup; [ -e cgroup.controllers ] || cd devices; echo $$ >docker/cgroup.procs")

	file := filepath.Join(t.TempDir(), "nest.vzbackup")
	k.vz("backup", "export", "nest", file)
	k.destroyAfter("nestcopy")
	if r := k.try("backup", "import", file, "--name", "nestcopy", "--start"); r.code != 0 ||
		strings.Contains(r.stdout+r.stderr, "dropped") {
		t.Fatalf("the import: %v", r)
	}
	check("nestcopy", "after an export and an import")
	k.vz("reinstall", "-y", "nestcopy", "--keep", "/var/lib/docker/upper", "--keep", "/var/lib/docker/lower", "--keep",
		"/var/lib/docker/work")
	check("nestcopy", "after a reinstall that keeps directories in it")
	k.vz("reinstall", "-y", "nestcopy", "--keep", "/var")
	check("nestcopy", "after a reinstall that keeps /var")

	k.vz("set", "nest", "--feature", "nesting=off")
	k.vz("stop", "nest")
	k.vz("cp", "nest:/var/lib/docker/upper/dir/new", file)
	if b, err := os.ReadFile(file); string(b) != "new\n" {
		t.Errorf("the copy from the stopped container: %q, %v", b, err)
	}
	k.vz("start", "nest")
	check("nest", "without the feature")
}

// dockerPackages are those of the templates for Docker, by distribution.
var dockerPackages = map[string]string{
	debian:   "busybox-static,docker-compose,docker.io",
	debian13: "busybox-static,docker-buildx,docker-cli,docker-compose,docker.io",
}

// runDockerHost starts a Debian container in which Docker runs the web server of testdata/docker.sh.
func (k *kit) runDockerHost(name, suite string, flags ...string) {
	k.t.Helper()
	template := "docker-" + suite
	k.vz("template", "build", template, "--suite", suite, "--include", dockerPackages[suite])
	k.run(name, template,
		append([]string{"--ram", "1G", "--cpus", "2", "--disk", "1G", "--feature", "nesting", "--wait"}, flags...)...)
	k.vz("runscript", name, "testdata/docker.sh")
}

// checkDocker checks the storage driver, and the image and the volume of the web server.
func (k *kit) checkDocker(name, when string) {
	k.t.Helper()
	k.vz("start", "--wait", name)
	const script = `docker info --format '{{.Driver}}'
		docker exec $(docker ps -q) sh -c 'ls /www /www/replaced; cat /data/file'`
	if got := strings.Join(strings.Fields(k.inside(name, script)), " "); got !=
		"overlay2 /www: replaced /www/replaced: new kept" {
		k.t.Errorf("%s, %s has %q", when, name, got)
	}
}

func TestGuestRunsDocker(t *testing.T) {
	testenv.NeedLong(t)
	for suite := range dockerPackages {
		t.Run(suite, func(t *testing.T) {
			k := ownLab(t, "docker", 2)
			k.runDockerHost("outer", suite, "--host", "host1", "--publish", "8080:8080")
			k.run("caller", "busybox", "--host", "host2", "--cpus", "1")
			get := "wget -qO- http://" + address(k.show("outer")) + ":8080/replaced/new"
			if got := k.inside("caller", get); got != "built" {
				t.Errorf("the published port answers %q", got)
			}

			// The downtime of a restart includes the boot, so the web server runs when the migration ends.
			k.vz("migrate", "outer", "--mode", "near-live")
			if got := k.inside("outer", "docker ps -q | wc -l"); got != "1" {
				t.Errorf("after the restart, Docker runs %s containers", got)
			}
			r := k.show("outer").LastMove
			if r.Mode != cluster.ModeNearLive || r.Restart == nil || !r.Restart.Booted {
				t.Errorf("the migration reports %+v", r)
			}
			t.Logf("downtime %.0f ms: %+v", r.DowntimeMS, r.Restart)
			k.checkDocker("outer", "after a restart")

			k.moveDockerLive("outer", func() { k.inside("caller", get) })
			k.checkDocker("outer", "after a live migration")

			k.inside("outer", `cp /usr/bin/docker-init /dev/; `+ // as the guide says
				`echo '{"init-path": "/dev/docker-init"}' >/etc/docker/daemon.json; systemctl restart docker`)
			k.inside("outer", "docker run --rm --init --memory 64m box ls")
		})
	}
}

// moveDockerLive takes a container of runDockerHost through each kind of checkpoint. Visit asks its published port.
func (k *kit) moveDockerLive(name string, visit func()) {
	const started = "docker inspect -f '{{.State.Pid}} {{.State.StartedAt}}' $(docker ps -q)"
	for i, commands := range [][]string{
		{"migrate NAME --mode live"},
		{"migrate NAME --mode post-copy"},
		{"sleep NAME"},
		{"suspend NAME", "migrate NAME", "resume NAME"},
		{"snapshot create NAME saved --memory", "snapshot switch -y NAME saved"},
	} {
		before := k.inside(name, started)
		for _, command := range commands {
			k.vz(strings.Fields(strings.Replace(command, "NAME", name, 1))...)
		}
		visit()
		if now := k.inside(name, started); now != before {
			k.t.Errorf("after %q, the nested container is %s instead of %s", commands, now, before)
		}
		k.vz("runscript", name, "testdata/docker-works.sh", []string{"stop", "crash"}[i%2])
	}
	if r := k.try("clone", name, "twin", "--memory"); r.code == 0 || !strings.Contains(r.stderr, "nested containers") {
		k.t.Errorf("a clone with memory must be refused: %v", r)
	}
}

func TestGuestDockerDataIsCopied(t *testing.T) {
	testenv.NeedLong(t)
	dir := sharedDir(t)
	k := ownLab(t, "dockerdata", 3)
	k.runDockerHost("outer", debian)
	const remove = "cd /root/site; docker-compose down -v --rmi all"

	k.vz("snapshot", "create", "outer", "one")
	k.inside("outer", remove)
	k.vz("snapshot", "switch", "-y", "outer", "one")
	k.checkDocker("outer", "after a switch to a snapshot")

	k.destroyAfter("twin")
	k.vz("clone", "outer", "twin")
	k.checkDocker("twin", "after a clone")
	k.vz("stop", "twin")

	k.vz("backup", "target", "add", "nas", dir+"/nas")
	k.backUp("outer")
	k.inside("outer", "echo second >/var/lib/docker/note")
	id := k.backUp("outer") // it skips the unchanged files
	k.inside("outer", "rm /var/lib/docker/note; "+remove)
	k.vz("backup", "restore", id, "--path", "/var/lib/docker/note", "-y")
	if got := k.inside("outer", "cat /var/lib/docker/note"); got != "second" {
		t.Errorf("the restored file has %q", got)
	}
	k.vz("backup", "restore", id, "-y")
	k.checkDocker("outer", "after a restore")

	for _, feature := range []string{"nesting=off", "nesting"} {
		k.vz("set", "outer", "--feature", feature)
		k.vz("restart", "outer")
	}
	k.checkDocker("outer", "after the feature was off")

	k.vz("set", "outer", "--ha")
	before := k.show("outer")
	k.waitFor("a failover", 2*recoveryTimeout, func() error {
		if r := k.try("failover", "-y", "outer"); r.code != 0 {
			return fmt.Errorf("%v", r)
		}
		return nil
	})
	if now := k.show("outer"); now.Host == before.Host {
		t.Errorf("it is still on %s", now.Host)
	}
	k.checkDocker("outer", "on the standby")
}
