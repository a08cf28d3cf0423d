package backup

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/files/restic/tree"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
)

// checkDropped restores a backup with the device /disk, and with a directory /marked that has trusted.note.
func (c *container) checkDropped(from source, more ...string) {
	var p progress
	must(c.t, c.restore(c.t.Context(), from, c.spec, map[string]string{"data": c.spec.Mounts[0].Source}, &p))
	c.mount()
	upper, err := c.Runtime.Layers.Layer(c.spec.ID)
	must(c.t, err)
	if _, err := os.Lstat(filepath.Join(upper, "disk")); !errors.Is(err, fs.ErrNotExist) {
		c.t.Errorf("the device: %v", err)
	}
	got := strings.Replace(c.xattrs(filepath.Join(upper, "marked")), tarfile.OpaqueXattr, "", 1)
	if got += c.xattrs(filepath.Join(c.root, "srv/data/marked")); strings.Contains(got, "trusted.") {
		c.t.Errorf("the directories have %s", got)
	}
	notes := strings.Join(p.notes, "\n")
	for _, want := range append(more, `"/disk"`, "trusted.note", `"/marked"`, "data/marked") {
		if !strings.Contains(notes, want) {
			c.t.Errorf("the notes lack %s:\n%s", want, notes)
		}
	}
}

func TestRestoreDropsWhatNoContainerCanMake(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	c := h.newContainer()
	plain := c.export()
	entry := func(kind byte, name string, x tarfile.Xattrs) *tar.Header {
		h := &tar.Header{Name: name, Typeflag: kind, Mode: 0o755}
		x.AddTo(h)
		return h
	}
	open := func(content []byte) *file {
		f, err := openFile(bytes.NewReader(content), h.Repositories)
		must(t, err)
		t.Cleanup(f.plain.Close)
		return f
	}
	details := func(h *tar.Header, content []byte) []byte {
		if h.Name != tree.Details {
			return content
		}
		return []byte(
			`{"path": "layer/upper/marked", "attributes": {"mode": 16877, "xattrs": {"trusted.detail": "eA=="}}}`,
		)
	}
	h.container(102, c.manifest).checkDropped(open(rewrite(t, plain, details,
		&tar.Header{Name: "layer/upper/disk", Typeflag: tar.TypeChar, Devmajor: 1, Devminor: 3},
		entry(tar.TypeDir, "layer/upper/marked/",
			tarfile.Xattrs{"trusted.note": "x", tarfile.RedirectXattr: "not/valid"}),
		entry(tar.TypeDir, "volumes/data.101/data/marked/", tarfile.Xattrs{tarfile.OpaqueXattr: "y"}),
	)), "trusted.detail", tarfile.RedirectXattr, tarfile.OpaqueXattr)

	huge := entry(tar.TypeDir, "layer/upper/photos/", tarfile.Xattrs{"user.huge": strings.Repeat("x", 65<<10)})
	err := h.container(103, c.manifest).importFile(rewrite(t, plain, nil, huge,
		entry(tar.TypeReg, "layer/upper/next", nil)))
	if got := fmt.Sprint(err); !strings.Contains(got, `"/photos"`) || !strings.Contains(got, "user.huge") ||
		runtime.IsDiskFull(err) {
		t.Errorf("an attribute that is too large: %v", err)
	}

	// A backup has everything that the host's root has put on the disks.
	c.sh("mkdir marked srv/data/marked")
	for _, dir := range []string{"marked", "srv/data/marked"} {
		must(t, unix.Setxattr(filepath.Join(c.root, dir), "trusted.note", []byte("x"), 0))
	}
	must(t, unix.Mknod(filepath.Join(c.root, "../layer/upper/disk"), unix.S_IFBLK, int(unix.Mkdev(7, 0))))
	must(t, os.Link(filepath.Join(c.root, "../layer/upper/disk"), filepath.Join(c.root, "../layer/upper/disk2")))
	h.container(105, c.manifest).checkDropped(open(c.export()), `"/disk2"`)
	target := c.newTarget()
	id, _ := c.backUp(target)
	h.container(104, c.manifest).checkDropped(stored{h.Repositories, target, id}, `"/disk2"`)
}

// The host mounts the data directories of nested containers by their paths.
func TestRestoreAdmitsOnlyDataDirectoriesInNested(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	c := h.newContainer()
	restored := h.container(102, c.manifest)
	must(t, restored.importFile(rewrite(t, c.export(), nil,
		&tar.Header{Name: "layer/nested/", Typeflag: tar.TypeDir, Mode: 0o755},
		&tar.Header{Name: "layer/nested/other/", Typeflag: tar.TypeDir, Mode: 0o755},
		&tar.Header{Name: "layer/nested/containerd", Typeflag: tar.TypeSymlink, Linkname: "other"},
		&tar.Header{Name: "layer/nested/docker/", Typeflag: tar.TypeDir, Mode: 0o755},
		&tar.Header{Name: "layer/nested/docker/null", Typeflag: tar.TypeChar, Devmajor: 1, Devminor: 3},
		&tar.Header{Name: "layer/nested/docker/whiteout", Typeflag: tar.TypeChar},
	)))
	restored.mount()
	top := filepath.Join(restored.root, "../layer/nested")
	found, _ := fs.Glob(os.DirFS(top), "*")
	inner, _ := fs.Glob(os.DirFS(top), "*/*")
	if got := strings.Join(append(found, inner...), " "); got != "docker docker/whiteout" {
		t.Errorf("it has %s", got)
	}
}
