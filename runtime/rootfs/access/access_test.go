package access

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
	"github.com/vzcluster/vzcluster/runtime/testenv/mounttest"
)

const base = 100000

func TestMain(m *testing.M) { os.Exit(mounttest.Run(m.Run)) }

// newRoot creates a container's root next to a file that no container may touch.
func newRoot(t *testing.T) (r *Root, dir string) {
	t.Helper()
	testenv.NeedRoot(t)
	top := t.TempDir()
	dir = filepath.Join(top, "root")
	for name, content := range map[string]string{"root/etc/hosts": "one", "outside/secret": "whole"} {
		file := filepath.Join(top, name)
		must(t, os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(content), 0o644))
	}
	r, err := Open(dir, base)
	must(t, err)
	t.Cleanup(func() { r.Close() })
	return r, dir
}

var must = testenv.Must

func TestPackStaysOutOfKernelFileSystems(t *testing.T) {
	r, dir := newRoot(t)
	mount := func(source, name, kind string, flags uintptr) {
		must(t, unix.Mount(source, filepath.Join(dir, name), kind, flags, ""))
		t.Cleanup(func() { _ = unix.Unmount(filepath.Join(dir, name), unix.MNT_DETACH) })
	}
	for _, kind := range []string{"proc", "sysfs", "devpts", "tmpfs"} {
		must(t, os.Mkdir(filepath.Join(dir, kind), 0o755))
		mount(kind, kind, kind, 0)
	}
	must(t, os.WriteFile(filepath.Join(dir, "tmpfs/kept"), nil, 0o644))
	mount("/proc/self/ns/net", "etc/hosts", "", unix.MS_BIND)

	var out bytes.Buffer
	must(t, r.Pack("/", &out))
	var names []string
	archive := tar.NewReader(&out)
	for h, err := archive.Next(); err == nil; h, err = archive.Next() {
		names = append(names, h.Name)
	}
	slices.Sort(names)
	if got := strings.Join(names, " "); got != "./ devpts/ etc/ proc/ sysfs/ tmpfs/ tmpfs/kept" {
		t.Errorf("the archive has %s", got)
	}
	for _, name := range []string{"/proc/sys", "/proc/meminfo"} {
		if r.Pack(name, io.Discard) == nil {
			t.Errorf("%s was packed", name)
		}
	}
}

type entry struct {
	name, content string
	kind          byte
	mode          int64
	uid           int
}

func pack(t *testing.T, entries ...entry) io.Reader {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, e := range entries {
		h := &tar.Header{Name: e.name, Typeflag: e.kind, Mode: e.mode, Uid: e.uid, Gid: e.uid}
		if e.kind == 0 {
			h.Typeflag, h.Size = tar.TypeReg, int64(len(e.content))
		} else {
			h.Linkname = e.content
		}
		must(t, w.WriteHeader(h))
		if e.kind == 0 {
			_, err := io.WriteString(w, e.content)
			must(t, err)
		}
	}
	must(t, w.Close())
	return &b
}

func content(t *testing.T, file string) string {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		return "none"
	}
	return string(b)
}

func TestUnpackAndPack(t *testing.T) {
	r, dir := newRoot(t)
	must(t, os.Symlink("/usr/lib", filepath.Join(dir, "lib")), os.MkdirAll(filepath.Join(dir, "usr/lib"), 0o755))
	must(t, r.Unpack("/", pack(
		t, entry{"lib/", "", tar.TypeDir, 0o755, 0}, entry{"lib/a", "inside", 0, 0o4755, 33},
		entry{"lib/link", "/etc/hosts", tar.TypeSymlink, 0o777, 5},
		entry{"lib/hard", "lib/a", tar.TypeLink, 0o755, 33},
	), runtime.UnpackOptions{}))
	st, err := os.Lstat(filepath.Join(dir, "usr/lib/a")) // an absolute link means what it means inside
	must(t, err)
	if st.Mode() != 0o755|fs.ModeSetuid || content(t, filepath.Join(dir, "usr/lib/hard")) != "inside" {
		t.Errorf("it has mode %v, and its other name %q", st.Mode(), content(t, filepath.Join(dir, "usr/lib/hard")))
	}
	var us unix.Stat_t
	must(t, unix.Lstat(filepath.Join(dir, "usr/lib/a"), &us))
	if us.Uid != base+33 {
		t.Errorf("it belongs to %d", us.Uid)
	}
	var out bytes.Buffer
	must(t, r.Pack("/usr/lib", &out))
	var names []string
	for tr := tar.NewReader(&out); ; {
		h, err := tr.Next()
		if err == io.EOF {
			break
		}
		must(t, err)
		if h.Name == "lib/a" && h.Uid != 33 {
			t.Errorf("packed it belongs to %d", h.Uid)
		}
		names = append(names, h.Name)
	}
	slices.Sort(names)
	if got := strings.Join(names, " "); got != "lib/ lib/a lib/hard lib/link" {
		t.Errorf("packed are %q", got)
	}
	// A name that does not exist yet, and one whose directory does not exist.
	must(t, r.Unpack("/etc/new", pack(t, entry{"old", "x", 0, 0o600, 1000}),
		runtime.UnpackOptions{Rename: true, AsRoot: true}))
	must(t, unix.Lstat(filepath.Join(dir, "etc/new"), &us))
	if us.Uid != base || content(t, filepath.Join(dir, "etc/new")) != "x" {
		t.Errorf("it is %q and belongs to %d", content(t, filepath.Join(dir, "etc/new")), us.Uid)
	}
	for name, rename := range map[string]bool{"/no/such": true, "/none": false, "/none/": true} {
		if err := r.Unpack(name, pack(t, entry{"a", "x", 0, 0o600, 0}),
			runtime.UnpackOptions{Rename: rename}); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("into %s: %v", name, err)
		}
	}
	if err := r.Find("/etc/nothing"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("nothing is found: %v", err)
	}
	var notes string
	must(t, r.Unpack("/etc", pack(t, entry{"disk", "", tar.TypeBlock, 0o600, 0}),
		runtime.UnpackOptions{Dropped: func(note string) { notes += note }}))
	if err := r.Find("/etc/disk"); !errors.Is(err, fs.ErrNotExist) || !strings.Contains(notes, "/etc/disk") {
		t.Errorf("a device gives %v and the notes %q", err, notes)
	}
}

// An archive that ends in the middle of a file, as on a full disk, keeps the old file and leaves nothing else.
func TestInterruptedCopy(t *testing.T) {
	r, dir := newRoot(t)
	long := strings.Repeat("n", unix.NAME_MAX)
	for _, name := range []string{"hosts", long} {
		file := filepath.Join(dir, "etc", name)
		must(t, os.WriteFile(file, []byte("one"), 0o644))
		whole, err := io.ReadAll(pack(t, entry{name, strings.Repeat("two", 1000), 0, 0o600, 0}))
		must(t, err)
		if err := r.Unpack("/etc", bytes.NewReader(whole[:2000]), runtime.UnpackOptions{}); err == nil {
			t.Error("half of an archive is not refused")
		}
		if entries, err := os.ReadDir(filepath.Dir(file)); err != nil || len(entries) != 1 ||
			content(t, file) != "one" {
			t.Errorf("there are %v, and the file has %.10q", entries, content(t, file))
		}
		must(t, r.Unpack("/etc", bytes.NewReader(whole), runtime.UnpackOptions{}),
			r.Unpack("/etc", pack(t, entry{name, name, tar.TypeLink, 0, 0}), runtime.UnpackOptions{}))
		if entries, err := os.ReadDir(filepath.Dir(file)); err != nil || len(entries) != 1 ||
			!strings.HasPrefix(content(t, file), "two") {
			t.Errorf("there are %v, and the file has %.10q", entries, content(t, file))
		}
		must(t, os.Remove(file))
	}
}

// Neither a container nor an archive can cause host files to be read or written.
func TestPathsCannotEscapeRoot(t *testing.T) {
	r, dir := newRoot(t)
	secret := filepath.Join(dir, "../outside/secret")
	for _, target := range []string{
		"../outside", "/../outside", filepath.Dir(secret), "/proc/self/root" + filepath.Dir(secret),
	} {
		link := filepath.Join(dir, "way")
		must(t, os.Symlink(target, link))
		_ = r.Unpack("/way", pack(t, entry{"secret", "broken", 0, 0o600, 0}), runtime.UnpackOptions{})
		_ = r.Unpack("/", pack(t, entry{"way/secret", "broken", 0, 0o600, 0}), runtime.UnpackOptions{})
		_ = r.Unpack("/way/secret", pack(t, entry{"a", "broken", 0, 0o600, 0}), runtime.UnpackOptions{Rename: true})
		_ = r.Unpack("/", pack(t, entry{"w2", target, tar.TypeSymlink, 0, 0}, entry{"w2/secret", "broken", 0, 0o600, 0},
			entry{"h", "w2/secret", tar.TypeLink, 0, 0}), runtime.UnpackOptions{})
		_ = r.Unpack("/", pack(t, entry{"../../outside/secret", "broken", 0, 0o600, 0}), runtime.UnpackOptions{})
		_ = r.replace("/way/secret", []byte("broken"), 0o600, 0, 0)
		if got := content(t, secret); got != "whole" {
			t.Fatalf("by way of %s it is %q", target, got)
		}
		var out bytes.Buffer
		_ = r.Pack("/way/", &out)
		_ = r.Pack("/way/secret", &out)
		if strings.Contains(out.String(), "whole") {
			t.Fatalf("by way of %s it was read", target)
		}
		must(t, os.Remove(link), os.RemoveAll(filepath.Join(dir, "w2")), os.RemoveAll(filepath.Join(dir, "outside")),
			os.RemoveAll(filepath.Join(dir, "h")))
	}
}
