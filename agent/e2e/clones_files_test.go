package e2e

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// A clone has the same files, whether it gets a nameless template or a copy of the layer.
func TestClonesHaveTheSameFilesEitherWay(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "alike", 1)
	one := k.run("one", "busybox", "--disk", "200M", "--ram", "64M")
	k.inside("one", "mkdir -p /var/log/journal/id; echo entry >/var/log/journal/id/system.journal")
	k.vz("snapshot", "create", "one", "small")
	k.inside("one", "head -c 40000000 /dev/urandom >/var/large")
	k.vz("snapshot", "create", "one", "large")
	const list = "find /var -type f ! -name boot.log | sort | xargs md5sum" // each boot writes that log
	files := func(name string) string { return k.inside(name, list) }
	want := files("one")
	check := func(name, want string, template bool) {
		t.Helper()
		if got := files(name); got != want {
			t.Errorf("%s has the files\n%s\nwant\n%s", name, got, want)
		}
		if has := k.show(name).Digest != one.Digest; has != template {
			t.Errorf("%s has a template of its own: %t, want %t", name, has, template)
		}
	}

	// The snapshot decides, not the current layer.
	k.vz("clone", "one", "small", "--count", "2", "--snapshot", "small", "--start")
	check("small-2", k.inside("one", list+" | grep -v large"), false)
	k.inside("one", "rm /var/large; sync")
	late := k.try("clone", "one", "large", "--count", "2", "--snapshot", "large", "--start", "--label", "set=large",
		"--timeout", "1ms")
	if late.code == 0 || !strings.Contains(late.stderr, "the operation continues") {
		t.Errorf("after its timeout: %v", late)
	}
	k.waitFor("the clones", 2*recoveryTimeout, func() error {
		if r := k.try("ls", "-l", "set=large"); strings.Count(r.stdout, string(cluster.Running)) != 2 {
			return errors.New(r.String())
		}
		return nil
	})
	check("large-2", want, true)

	for _, name := range []string{"large-1", "large-2"} {
		k.inside(name, "rm /var/large; touch /var/new")
	}
	k.vz("reinstall", "-y", "-l", "set=large")
	check("large-1", want, true)
	check("large-2", want, true)

	// A backup outlasts the nameless template.
	k.inside("large-1", "touch /var/new")
	changed := files("large-1")
	backup := filepath.Join(t.TempDir(), "large.vzbackup")
	k.vz("backup", "export", "large-1", backup)
	k.vz("destroy", "-y", "-f", "--now", "-l", "set=large")
	k.vz("backup", "import", backup, "--name", "back")
	k.vz("start", "back", "--wait")
	check("back", changed, true)
	if all := vzJSON[[]api.Template](k, "template", "ls"); len(all) != 1 {
		t.Errorf("the restore has given the template a name: %+v", all)
	}

	// cloud-init was installed and has run in the layer.
	k.inside("back", "mkdir -p /var/lib/cloud/data; echo id >/var/lib/cloud/data/instance-id; cp /var/large /var/more")
	made := vzJSON[[]api.Created](k, "clone", "back", "cloud", "--count", "2", "--start")
	if files("cloud-2") != files("back") || !strings.Contains(made[0].Why, "/var/lib/cloud/data") {
		t.Errorf("the clone (%s) has the files\n%s", made[0].Why, files("cloud-2"))
	}

	// The original's template is not one of the default project, so a copy of the layer is of no use.
	k.vz("project", "create", "a")
	k.vz("project", "create", "b")
	k.vz("template", "create", "a/own", "--from", "one")
	k.vz("run", "a/web", "--template", "own", "--disk", "64M", "--ram", "64M")
	k.vz("clone", "a/web", "first", "--to-project", "b")
	k.inside("a/web", "mkdir -p /var/lib/cloud/data")
	if r := k.try("clone", "a/web", "second", "--to-project", "b"); !strings.Contains(r.stderr, "restore a backup") {
		t.Errorf("a clone that would lose files: %v", r)
	}
}
