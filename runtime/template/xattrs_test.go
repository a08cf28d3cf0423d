package template

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/storage"
	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
	"github.com/vzcluster/vzcluster/runtime/template/templatetest"
)

func with(e templatetest.Entry, x tarfile.Xattrs) templatetest.Entry {
	x.AddTo(&e.Header)
	return e
}

func xattrsOf(t *testing.T, file string) tarfile.Xattrs {
	e, err := fstree.Open(file, file)
	must(t, err)
	defer e.Close()
	h, err := e.Header(portable)
	must(t, err)
	return tarfile.HeaderXattrs(h)
}

// importers are the ways in which an archive becomes files. Each returns the tree and what it has reported.
func importers() map[string]func(t *testing.T, archive []byte) (tree, notes string, err error) {
	template := func(t *testing.T, archive []byte) (string, string, error) {
		s := open(t)
		info, err := s.Import(t.Context(), bytes.NewReader(archive), ImportOptions{})
		if err != nil {
			return "", "", err
		}
		tree, err := s.Path(info.Digest)
		return tree, strings.Join(info.Prepared, "\n"), err
	}
	return map[string]func(*testing.T, []byte) (string, string, error){
		"template": template,
		"OCI": func(t *testing.T, archive []byte) (tree, notes string, err error) {
			lower := templatetest.Tar(with(templatetest.Dir("dir"), tarfile.Xattrs{"user.replaced": "x"}))
			r, err := flatten(t.Context(), layersOf(t, lower, archive), OpenOptions{
				TempDir: t.TempDir(), MaxBytes: 1 << 30,
				Notef: func(format string, args ...any) { notes += fmt.Sprintf(format, args...) },
			})
			if err != nil {
				return "", "", err
			}
			defer r.Close()
			var flat bytes.Buffer
			if _, err = flat.ReadFrom(r); err == nil {
				tree, _, err = template(t, flat.Bytes())
			}
			return tree, notes, err
		},
		"container": func(t *testing.T, archive []byte) (string, string, error) {
			disks, at, image := storage.Images{Thin: true}, t.TempDir(), filepath.Join(t.TempDir(), "layer.img")
			tree := filepath.Join(at, "upper")
			must(t, disks.Create(image, runtime.Space{Bytes: 32 << 20}))
			must(t, errors.Join(disks.Mount(image, at, 0, runtime.Space{}), os.Mkdir(tree, 0o755)))
			t.Cleanup(func() { must(t, disks.Unmount(at)) })
			info, err := UnpackRoot(t.Context(), bytes.NewReader(archive), tree)
			return tree, strings.Join(info.Prepared, "\n"), err
		},
	}
}

func TestImportsKeepLargeAttributesAndReportDrops(t *testing.T) {
	needRoot(t)
	large := tarfile.Xattrs{"user.stream": strings.Repeat("s", 6000), "user.largest": strings.Repeat("\xff", 64<<10)}
	many := tarfile.Xattrs{}
	for i := range 70 {
		many[fmt.Sprint("user.", i)] = "small"
	}
	archive := templatetest.Tiny(
		templatetest.File("sbin/init", "x"), with(templatetest.File("photo.jpg", "x"), large),
		templatetest.Hardlink("link.jpg", "photo.jpg"),
		with(templatetest.Dir("dir"), large), with(templatetest.File("many", "x"), many),
		with(templatetest.File("replaced", "x"), large), templatetest.File("replaced", "y"),
		with(templatetest.Dir("marked"), tarfile.Xattrs{tarfile.OpaqueXattr: "y", spoolXattr: "0"}),
		templatetest.Device("disk", tar.TypeBlock, 7, 0), templatetest.Hardlink("disk2", "disk"),
	)
	for name, importer := range importers() {
		t.Run(name, func(t *testing.T) {
			tree, notes, err := importer(t, archive)
			must(t, err)
			for file, want := range map[string]tarfile.Xattrs{
				"photo.jpg": large, "link.jpg": large, "dir": large, "many": many, "replaced": nil, "marked": nil,
			} {
				if got := xattrsOf(t, filepath.Join(tree, file)); !maps.Equal(got, want) {
					t.Errorf("%s has the attributes %q", file, slices.Sorted(maps.Keys(got)))
				}
			}
			if _, err := os.Lstat(filepath.Join(tree, "disk")); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("the device: %v", err)
			}
			for _, want := range []string{`"/disk", "/disk2"`, tarfile.OpaqueXattr, `"/marked"`} {
				if !strings.Contains(notes, want) {
					t.Errorf("the notes lack %s:\n%s", want, notes)
				}
			}
		})
	}
}

func TestImportsNameAFileWhoseAttributesDoNotFit(t *testing.T) {
	needRoot(t)
	names := tarfile.Xattrs{} // ext4 has one block for them
	for i := range 30 {
		names[fmt.Sprint("user.", strings.Repeat("n", 200), i)] = "x"
	}
	archive := templatetest.Tiny(templatetest.File("sbin/init", "x"), with(templatetest.File("photo.jpg", "x"), names))
	for name, importer := range importers() {
		_, _, err := importer(t, archive)
		if !errors.Is(err, tarfile.ErrXattr) || runtime.IsDiskFull(err) || !strings.Contains(err.Error(), "photo.jpg") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestPackerHasNoPrivileges(t *testing.T) {
	needRoot(t)
	source := t.TempDir()
	private := filepath.Join(source, "private")
	must(t, errors.Join(os.WriteFile(private, []byte("content\n"), 0), os.Chown(private, 33, 34)))
	image, err := os.OpenFile(filepath.Join(t.TempDir(), "image"), os.O_CREATE|os.O_RDWR, 0o600)
	must(t, err)
	defer image.Close()
	// A directory of the host that only its root may read, and that the program can reach.
	host, err := os.MkdirTemp("/var/tmp", "vzimage")
	must(t, err)
	defer os.Remove(host)

	out, err := runUnprivileged(exec.Command("sh", "-c", `stat -c %u:%g $0/private; cat $0/private; echo written >$1
		exec 2>/dev/null; touch $0/new && echo changed the tree; ls $2 && echo read the host; grep -c : /proc/self/net/dev`,
		packerSource, packerImage, host), source, image)
	must(t, err)
	if string(out) != "33:34\ncontent\n1\n" {
		t.Errorf("the program printed %q", out)
	}
	var st unix.Stat_t
	if must(t, unix.Fstat(int(image.Fd()), &st)); st.Uid != 0 || st.Size == 0 {
		t.Errorf("the image has the owner %d and %d bytes", st.Uid, st.Size)
	}
}
