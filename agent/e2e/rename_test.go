package e2e

import (
	"archive/tar"
	"bytes"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/template/templatetest"
)

// TestRenamedDirectories renames a directory of the template, and follows it through all that copies or reads a layer.
func TestRenamedDirectories(t *testing.T) {
	k := sharedLab(t)
	k.run("seed", "busybox", "--disk", "32M")
	k.copyProgram(k.show("seed"), testProgram(t, "watcher"), "/bin/watcher")
	files := k.vz("exec", "seed", "--", "sh", "-ec", `mkdir -p /srv /opt/app/work; cd /opt/app; printf content >open
		for i in 1 2 3; do mkdir dir$i; touch file$i; done; cd /; tar -c bin sbin etc opt root srv usr var`)
	if r := k.at("host1", strings.NewReader(files), "template", "import", "renames", "-"); r.code != 0 {
		t.Fatal(r)
	}
	k.removeTemplateAfter("renames")
	k.run("renamer", "renames", "--disk", "32M")
	rename := func(name, from, to string) { // mv would hide EXDEV by copying
		t.Helper()
		k.inside(name, fmt.Sprintf(`n=$(stat -c %%i %s); mv %[1]s %s; [ $n = $(stat -c %%i %[2]s) ]`, from, to))
	}
	watch := func(name, dir string) {
		t.Helper()
		k.inside(name,
			"rm -f /events; cd "+dir+"/work; setsid watcher ../open . .. ../dir? ../file? </dev/null >/dev/null 2>&1 &")
		k.waitInside(name, "test -e /events")
	}
	// Each round uses files that only the template has until then.
	checkWatches := func(name string, round int) {
		t.Helper()
		k.inside(name, fmt.Sprintf("cd /srv/app; touch dir%d/new file%[1]d", round))
		k.waitInside(name,
			fmt.Sprintf("for f in dir file; do grep -x \"../${f}%d /srv/app/work content\" /events || exit 1; done",
				round))
	}
	onHost := func(c api.Container, script string) {
		t.Helper()
		if out, code := k.on(c.Host,
			fmt.Sprintf("cd /var/lib/vzcluster/containers/%d && %s", c.ID, script)); code != 0 {
			t.Fatal(out)
		}
	}
	migrate := func(name string) {
		t.Helper()
		c := k.show(name) // a remount drops the root's cached names, as memory pressure does
		onHost(c, "mount --options-mode ignore -o remount,nodev root")
		k.migrate(name, k.otherHost(c.Host), "--mode", "live")
	}
	const list, want = "cat srv/app/open; ls opt; ls srv/app | wc -l", "content8"
	checkFiles := func(name, when string) {
		t.Helper()
		if got := k.inside(name, "cd /; "+list); got != want {
			t.Errorf("%s, %s has %q", when, name, got)
		}
	}

	rename("renamer", "/opt/app", "/opt/next")
	watch("renamer", "/opt/next")
	rename("renamer", "/opt/next", "/srv/app")
	migrate("renamer")
	checkWatches("renamer", 1)
	k.vz("suspend", "renamer")
	k.vz("resume", "renamer")
	checkWatches("renamer", 2)
	const nodev = `awk '$2 == "/" || $2 == "/dev" { print $2, $4 ~ /nodev/ }' /proc/mounts; : >/dev/null`
	if got := k.inside("renamer", nodev); got != "/ 1\n/dev 0" {
		t.Errorf("nodev after a restore: %q", got)
	}

	k.vz("snapshot", "create", "renamer", "renamed")
	k.destroyAfter("twin")
	k.vz("clone", "renamer", "twin", "--snapshot", "renamed", "--start")
	checkFiles("twin", "after a clone")
	at := strings.TrimSpace(k.vz("snapshot", "mount", "renamer", "renamed"))
	if got, _ := k.on(k.show("renamer").Host, "cd "+at+"; "+list); strings.TrimSpace(got) != want {
		t.Errorf("the mounted snapshot has %q", got)
	}
	k.vz("snapshot", "umount", "renamer", "renamed")

	// A restored layer has no index, on which the file handles of watches rely. Only a host's root can make the device.
	onHost(k.show("renamer"), "mknod layer/upper/null c 1 3")
	k.inside("renamer", "test -c /null && ! cat /null 2>/dev/null")
	file := filepath.Join(t.TempDir(), "backup")
	k.vz("backup", "export", "renamer", file)
	k.destroyAfter("restored")
	if r := k.try("backup", "import", file, "--name", "restored", "--start"); r.code != 0 ||
		!strings.Contains(r.stderr, `"/null"`) {
		t.Fatalf("the import does not report the device: %v", r)
	}
	checkFiles("restored", "after a restore")
	watch("restored", "/srv/app")
	migrate("restored")
	checkWatches("restored", 3)

	k.vz("reinstall", "-y", "renamer", "--template", "busybox", "--keep", "/srv")
	k.inside("renamer", "mkdir -p /opt")
	checkFiles("renamer", "after a reinstall")
	device := templatetest.Tar(templatetest.Device("null", tar.TypeChar, 1, 3))
	if r := k.at("host1", bytes.NewReader(device), "cp", "-", "renamer:/srv"); r.code != 0 ||
		!strings.Contains(r.stderr, `"/srv/null"`) {
		t.Errorf("cp does not report a device: %v", r)
	}
}
