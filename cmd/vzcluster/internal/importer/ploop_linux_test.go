package importer

import (
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// withImages runs a script with the functions that make ploop images, and returns its directory.
func withImages(t *testing.T, script string) string {
	t.Helper()
	testenv.NeedRoot(t)
	testenv.NeedPrograms(t, "qemu-img", "qemu-io", "fdisk", "mke2fs", "debugfs", "e2fsck", "lzop")
	functions, err := filepath.Abs("../ploop/testdata/images.sh")
	testenv.Must(t, err)
	cmd := exec.Command("bash", "-ec", `. "$0"; mkdir -p tree/sbin; echo init >tree/sbin/init; `+script, functions)
	cmd.Dir = t.TempDir()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return cmd.Dir
}

func TestPloopLayouts(t *testing.T) {
	dir := withImages(t, `cd tree; echo x | tee aquota.user aquota.group sbin/aquota.user \
	.balloon-c3a5ae3d-ce7f-43c4-a1ea-c61e2b4504e8; cd ..; snapshots tree
tar czf disk.tar.gz -C area/root.hdd .
cd area; mkdir -p fs scripts disk-1.hdd root.hdd/templates; ln -s root.hdd/templates; ln -s 5 .ve.layout
echo x | tee disk-1.hdd/root.hdd scripts/mount root.hdd/.statfs root.hdd/templates/debian Snapshots.xml
echo HOSTNAME=seven >ve.conf; cd ..
mkdir -p vz/private; cp -a area vz/private/101; tar cSf nested.tar vz
cp -a area six; rm six/ve.conf; mkdir -p six/etc/vzdump; echo HOSTNAME=six >six/etc/vzdump/vps.conf
tar c -C six . | lzop >vzdump-openvz-205.tar.lzo`)
	all := []string{"the ploop snapshots b, a, c:", "/disk-1.hdd/root.hdd: the further disk", "/scripts/mount: action"}
	for _, c := range []struct {
		source, name string
		notes        []string
	}{
		{"area", "seven", all},
		{"nested.tar", "seven", all},
		{"vzdump-openvz-205.tar.lzo", "six", all},
		{"area/root.hdd", "", all[:1]},
		{"disk.tar.gz", "", all[:1]},
	} {
		a := newAgent(t)
		r := a.Run("import", filepath.Join(dir, c.source))
		if r.Code != 0 || a.created.Name != c.name || strings.Count(r.Stderr, notMapped) != len(c.notes) {
			t.Fatalf("%s: %+v created %+v", c.source, r, a.created)
		}
		for _, note := range c.notes {
			if !strings.Contains(r.Stderr, notMapped+note) {
				t.Errorf("%s: no note about %q in %s", c.source, note, r.Stderr)
			}
		}
		want := []string{".", "lost+found", "sbin", "sbin/aquota.user", "sbin/init", "since-middle", "state"}
		if got := slices.Sorted(maps.Keys(a.files)); !slices.Equal(got, want) {
			t.Errorf("%s: uploaded %q", c.source, got)
		}
	}
}

func TestPloopFlagsAreRemedies(t *testing.T) {
	area := withImages(t, "snapshots tree; patch area/root.hdd/top 44 Ynot") + "/area"
	for _, c := range []struct {
		flag, want string
		code       int
	}{
		{"--dry-run", "is in use", 2},
		{"--snapshot=d", "has no snapshot d", 2},
		{"--snapshot=b", "the ploop snapshots a, c:", 0},
		{"--repair", "was not closed", 0},
	} {
		if r := newAgent(t).Run("import", area, c.flag); r.Code != c.code || !strings.Contains(r.Stderr, c.want) {
			t.Errorf("%s: %+v", c.flag, r)
		}
	}
}

func TestPloopIsForAdministratorsOfTheCluster(t *testing.T) {
	for _, user := range []api.Identity{{Role: cluster.RoleOperator}, {Role: cluster.RoleAdmin, Project: "acme"}} {
		a := newAgent(t)
		a.mu.Lock()
		a.user = user
		a.mu.Unlock()
		r := a.Run("import", archive(t, "root.hdd/DiskDescriptor.xml", "x"))
		if r.Code == 0 || !strings.Contains(r.Stderr, "ask an administrator") {
			t.Errorf("%+v: %+v", user, r)
		}
	}
}

// TestImageAmongAContainersFilesIsNotMounted covers a guest that plants an image before its export.
func TestImageAmongAContainersFilesIsNotMounted(t *testing.T) {
	a := newAgent(t)
	r := a.Run("import", archive(t, "root.hdd/DiskDescriptor.xml", "x", "sbin/init", "x"))
	if r.Code != 0 || a.files["root.hdd/DiskDescriptor.xml"] == nil {
		t.Errorf("%+v", r)
	}
}
