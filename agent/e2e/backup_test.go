package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// sharedDir returns a new directory that all hosts of a lab see. Call it before the lab is created, so that it
// outlives the lab.
func sharedDir(t *testing.T) string {
	t.Helper()
	requireLab(t)
	dir, err := os.MkdirTemp(shared.dir, "shared-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) }) // the suite removes what is left
	return dir
}

// backUp makes a backup of one container and returns its ID.
func (k *kit) backUp(args ...string) string {
	k.t.Helper()
	return strings.TrimSpace(k.vz(append([]string{"backup", "create", "-o", "name"}, args...)...))
}

// TestBackupCommands follows the user's guide, with the commands on another host than the container's.
func TestBackupCommands(t *testing.T) {
	dir := sharedDir(t)
	k := ownLab(t, "backup", 2)
	k.vz("volume", "create", "data")
	web := k.run("web", "busybox", "--host", "host1", "--volume", "data:/srv", "--cpus", "1")
	k.entry = "host2"
	const list = "cd /; stat -c '%n %a %u:%g %h %y' site site/* srv/db; cat site/page srv/db"
	want := k.inside("web",
		`mkdir /site; cd /site; echo one >page; ln page link; chown 7:8 page; chmod 4750 page; echo two >/srv/db; `+
			list)
	same := func(name string) {
		t.Helper()
		if got := k.inside(name, list); got != want {
			t.Errorf("%s has\n%s\nwant\n%s", name, got, want)
		}
	}

	if target := vzJSON[api.BackupTarget](k, "backup", "target", "add", "nas", dir+"/nas"); target.Password == "" ||
		len(target.Notes) > 0 {
		t.Fatalf("the new target: %+v", target)
	}
	id := k.backUp("web")
	if out := k.vz("show", "web"); !strings.Contains(out, id[:8]+" in nas") {
		t.Errorf("show lacks the last backup:\n%s", out)
	}

	k.inside("web", "rm -r /site")
	k.vz("backup", "restore", id[:8], "--path", "/site", "-y")
	same("web")

	k.inside("web", "rm -r /site; echo later >/srv/db")
	k.mustFail(2, []string{"-y", "--name"}, "backup", "restore", id)
	k.vz("backup", "restore", id, "-y")
	same("web")
	if now := k.show("web"); now.ID == web.ID || address(now) != address(web) {
		t.Errorf("web was %d with %s, and is %d with %s", web.ID, address(web), now.ID, address(now))
	}
	if trash := vzJSON[[]api.Container](k, "trash", "ls"); len(trash) != 1 || trash[0].ID != web.ID {
		t.Errorf("the trash holds %+v, want the original", trash)
	}

	file := filepath.Join(t.TempDir(), "web.vzbackup")
	k.vz("backup", "export", "web", file)
	k.mustFail(2, []string{"vzcluster backup import"}, "import", file)
	k.vz("backup", "import", file, "--name", "copy", "--host", "host2", "--start")
	same("copy")
	if c := k.show("copy"); c.Host != "host2" || c.State != cluster.Running || address(c) == address(web) {
		t.Errorf("the copy is %s on %s with %s", c.State, c.Host, address(c))
	}

	k.vz("volume", "create", "small", "--size", "16M")
	k.run("tight", "busybox", "--volume", "small:/srv", "--disk", "24M")
	large := filepath.Join(t.TempDir(), "large")
	if err := os.WriteFile(large, []byte(strings.Repeat("x", 40<<20)), 0o600); err != nil {
		t.Fatal(err)
	}
	k.mustFail(1, []string{"volume resize small"}, "cp", large, "tight:/srv/")
	k.mustFail(1, []string{"set --disk"}, "cp", large, "tight:/")
	k.inside("tight",
		"cd /root; for i in $(seq 1500); do echo x >$i; done; for f in /srv/filler filler; do cat /dev/urandom >$f; "+
			"sync; cat /dev/urandom >>$f; done 2>/dev/null; true")
	k.vz("backup", "export", "tight", file)
	k.vz("backup", "import", file, "--name", "full", "--start")
	k.inside("full", "rm /root/filler")

	// Over HTTPS through a follower, every file is larger than a JSON request may be.
	remote := k.remoteUser(k.otherHost(k.leader()), "ann", "--role", "operator")
	remote("head -c 3000000 /dev/urandom >big; vz cp big web:/srv/big; vz backup export web file; "+
		"vz backup import file --name far --start -y", "restored far")
	remote("vz backup import - --name far <file 2>&1 || true", "is taken")
	remote("vz backup restore $(vz backup create far -o name) --path /srv/big --to back; cmp big back", "")
}
