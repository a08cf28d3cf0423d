package e2e

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	goruntime "runtime"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/template"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// withBusyboxTree runs a script in a new directory whose subdirectory root holds the files of the busybox template.
func withBusyboxTree(t *testing.T, script string) (dir string) {
	t.Helper()
	archive, err := template.Build(t.Context(), "busybox", template.BuildOptions{})
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("sh", "-ec", `mkdir root; tar xf "$0" -C root; `+script, archive)
	cmd.Dir = t.TempDir()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return cmd.Dir
}

// TestImportDump imports a dump that GNU tar has made with the options of Proxmox, and migrates the container.
func TestImportDump(t *testing.T) {
	k := sharedLab(t)
	testenv.NeedPrograms(t, "lzop")
	dir := withBusyboxTree(t, `mkdir -p tmp/etc/vzdump root/srv; cd root
echo 0123456789abcdef0123456789abcdef >etc/machine-id; echo '192.0.2.1 old' >etc/hosts
head -c 30M /dev/urandom >srv/data; chown 33:34 srv/data; chmod 4750 srv/data; ln srv/data srv/link; touch -d @1000000000 srv/data
truncate -s 5G srv/holes; echo end >>srv/holes; cd ..
printf 'hostname: arrived.example\nmemory: 96\ncpulimit: 0.1\nrootfs: a:b,size=256M\nnet0: name=eth0,ip=203.0.113.9/24\ntty: 2\n' >tmp/etc/vzdump/pct.conf
tar cpf - --one-file-system -p --sparse --numeric-owner --acls --xattrs '--xattrs-include=user.*' --xattrs-include=security.capability \
	--directory=tmp ./etc/vzdump/pct.conf --directory=../root ./ | lzop >dump.tar.lzo`)
	dump := filepath.Join(dir, "dump.tar.lzo")
	k.destroyAfter("arrived")
	k.mustFail(1, []string{"do not fit", "--disk"}, "import", dump, "--disk", "20M")
	k.mustFail(2, []string{"vzcluster import"}, "template", "import", "arrived", dump)

	c := vzJSON[api.Container](k, "import", dump, "--start", "--host", "host2")
	notes := strings.Join(c.Notes, "\n")
	if c.Name != "arrived" || c.State != cluster.Running || c.Limits.RAM != 96<<20 || c.Limits.Disk != 256<<20 ||
		len(c.Addresses) == 0 ||
		!strings.Contains(notes, "tty=2") || !strings.Contains(notes, "203.0.113.9") {
		t.Fatalf("%+v", c)
	}
	k.migrate("arrived", "host1")
	got := k.inside("arrived", `hostname; cat /etc/machine-id /var/backups/vzcluster-import/etc/hosts; stat -c '%u:%g %a %h %Y' /srv/data
tail -c 4 /srv/holes; [ ! -e /etc/vzdump ] && [ -c /dev/null ] && [ $(df -m / | awk 'END {print $3}') -ge 30 ] && echo own`)
	want := "arrived.example\n0123456789abcdef0123456789abcdef\n192.0.2.1 old\n33:34 4750 2 1000000000\nend\nown"
	if strings.TrimSpace(got) != want {
		t.Errorf("the container has:\n%s", got)
	}
	if list := k.vz("template", "ls"); strings.Contains(list, "imported") {
		t.Errorf("the import is offered as a template:\n%s", list)
	}
	k.mustFail(2, []string{"has no files"}, "create", "other", "--template", c.Template)
	k.mustFail(2, []string{"has no files", "--template"}, "reinstall", "arrived", "--yes")
}

// TestImportPloop boots a container from a private area whose images QEMU has written.
func TestImportPloop(t *testing.T) {
	k := sharedLab(t)
	testenv.NeedPrograms(t, "qemu-img", "qemu-io", "fdisk")
	functions, err := filepath.Abs("../../cmd/vzcluster/internal/ploop/testdata/images.sh")
	k.must(err)
	dir := withBusyboxTree(t, `echo x >root/aquota.user; echo x >root/own; chown 33:34 root/own; ln root/own root/link
bash -ec '. "$0"; snapshots root 24' `+functions+`
printf 'HOSTNAME=old.example\nPHYSPAGES=0:96M\nCPULIMIT=10\nDISKSPACE=256M\n' >area/ve.conf`)
	k.destroyAfter("ploop")
	k.vz("vzctl", "import", "ploop", filepath.Join(dir, "area"))
	k.vz("start", "ploop")
	got := k.inside("ploop", "hostname; stat -c '%u:%g %h' /own; [ ! -e /aquota.user ] && cat /state")
	if want := "old.example\n33:34 2\ntop"; strings.TrimSpace(got) != want {
		t.Errorf("the container has:\n%s", got)
	}
}

// TestInterruptedImportStaysMarked tries the commands that would give the container an empty layer.
func TestInterruptedImportStaysMarked(t *testing.T) {
	k := sharedLab(t)
	k.destroyAfter("partial")
	_, err := k.backupClient("host1").api.BeginImport(t.Context(),
		api.CreateRequest{Spec: cluster.Spec{Name: "partial", Template: cluster.ImportedOther}, Host: "host2"})
	k.must(err)
	file := filepath.Join(t.TempDir(), "file")
	k.must(os.WriteFile(file, nil, 0o600))
	refused := func(args ...string) {
		t.Helper()
		if r := k.try(args...); r.code == 0 || !strings.Contains(r.stderr, cluster.IncompleteImport) {
			t.Errorf("%q: %v", args, r)
		}
	}
	refused("mount", "partial")
	refused("cp", file, "partial:/file")
	refused("cp", "partial:/sbin", file+".out")
	refused("backup", "export", "partial", file+".backup")
	refused("snapshot", "create", "partial", "empty")
	refused("clone", "partial", "partial2")
	k.vz("migrate", "partial", "host1")
	refused("start", "partial")
}

// TestRunRemoteImage runs a container from a squashfs image on a simplestreams server.
func TestRunRemoteImage(t *testing.T) {
	k := sharedLab(t)
	testenv.NeedPrograms(t, "gensquashfs", "sqfs2tar")
	root, err := os.ReadFile(
		filepath.Join(withBusyboxTree(t, "echo remote >root/origin; gensquashfs -q -c gzip -D root image"), "image"),
	)
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(http.FileServerFS(fstest.MapFS{
		"streams/v1/index.json": {
			Data: []byte(`{"index": {"images": {"datatype": "image-downloads", "path": "images.json"}}}`),
		},
		"images.json": {Data: fmt.Appendf(nil, `{"products": {"p": {"aliases": "tiny/1", "arch": %q, "versions": {"20250101": {"items":
			{"root.squashfs": {"ftype": "squashfs", "path": "root", "size": %d, "sha256": "%x"}}}}}}}`, goruntime.GOARCH, len(root), sha256.Sum256(root))},
		"root": {Data: root},
	}))
	defer server.Close()
	k.destroyAfter("remote-image")
	cmd := k.command(t.Context(), "host1", "run", "remote-image", "--template", "images:tiny/1", "--ram", "64M",
		"--cpus", "0.1", "--disk", "64M")
	cmd.Env = append(cmd.Environ(), "VZCLUSTER_IMAGE_SERVER="+server.URL)
	if r := k.result(cmd); r.code != 0 {
		t.Fatal(r)
	}
	if got := k.inside("remote-image", "cat /origin"); strings.TrimSpace(got) != "remote" {
		t.Errorf("got %q", got)
	}
}
