package rootfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
)

// save copies the layer of container 101 to a new image and returns its name.
func save(t *testing.T, r *Roots, volatile ...runtime.Dir) string {
	t.Helper()
	image := entry.Layer(t.TempDir())
	c, err := NewLayers(r, volatile).CopyLayer(spec(101), runtime.VolumeCopy{Image: image}, false)
	must(t, err)
	must(t, errors.Join(c.Pass(t.Context(), true), c.Finish(), c.Close()))
	return image
}

func TestExchangeWithACopy(t *testing.T) {
	r, template := fixture(t)
	root := mount(t, r, spec(101), template)
	must(t, os.Mkdir(filepath.Join(root, "run"), 0o755))
	for _, name := range []string{"file", "run/state"} {
		must(t, os.WriteFile(filepath.Join(root, name), []byte("old"), 0o600))
	}
	saved := save(t, r, runtime.Dir{Path: "run"})
	must(t, os.WriteFile(filepath.Join(root, "file"), []byte("new"), 0o600))
	l := NewLayers(r, nil)
	_, err := l.NextLayer(t.Context(), spec(101), saved)
	must(t, err)
	if read(t, filepath.Join(root, "file")) != "new" {
		t.Error("the next layer replaced the current one too early")
	}
	must(t, l.ExchangeLayer(spec(101)))
	root = mount(t, r, spec(101), template)
	if _, err := os.Stat(filepath.Join(root, "run/state")); !errors.Is(err, fs.ErrNotExist) ||
		read(t, filepath.Join(root, "file")) != "old" {
		t.Errorf("the copy has an excluded file, or not the old contents: %v", err)
	}
	if must(t, r.Unmount(101)); l.ExchangeLayer(spec(101)) == nil {
		t.Error("the layer was exchanged for one that does not exist")
	}
}

func TestStash(t *testing.T) {
	r, template := fixture(t)
	must(t, os.WriteFile(filepath.Join(mount(t, r, spec(101), template), "file"), []byte("kept"), 0o600))
	l := NewLayers(r, nil)
	if err, bytes := l.Stash(101, nil), l.StashedSpace(101, nil).Used; err != nil || bytes == 0 || bytes > 16<<20 {
		t.Fatalf("a nearly empty layer takes %d bytes when it is parked: %v", bytes, err)
	}
	if path, _ := l.MissingLayer(101); path == "" {
		t.Error("a parked layer is still the container's")
	}
	must(t, l.Unstash(101))
	if got := read(t, filepath.Join(mount(t, r, spec(101), template), "file")); got != "kept" {
		t.Errorf("the file contains %q", got)
	}
	err := l.Stash(101, nil)
	must(t, err)
	if err := NewLayers(open(t, r.dir), nil).Unstash(101); err != nil { // it may be the last copy
		t.Errorf("a new process has deleted a parked layer: %v", err)
	}
}

func TestVolumes(t *testing.T) {
	r, template := fixture(t)
	one, two := spec(101), spec(102)
	one.Mounts = []runtime.DirMount{{Source: "data.1", Path: "/srv", Size: 32 << 20}}
	two.Mounts = one.Mounts
	first := runtime.MountPoint(mount(t, r, one, template), one.Mounts[0])
	second := runtime.MountPoint(mount(t, r, two, template), two.Mounts[0])
	if entries, err := os.ReadDir(first); err != nil || len(entries) > 0 {
		t.Errorf("a new volume contains %v: %v", entries, err)
	}
	if err := os.WriteFile(filepath.Join(first, "large"), make([]byte, 40<<20), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("40 MiB in a volume of 32: %v", err)
	}
	if _, err := os.Stat(filepath.Join(second, "large")); err != nil {
		t.Errorf("a second container does not see the same files: %v", err)
	}
	one.Mounts = []runtime.DirMount{{Source: "other.1", Path: "/srv"}}
	if _, err := r.Mount(t.Context(), one, template); err == nil {
		t.Error("a mounted volume was taken for another one")
	}
	must(t, errors.Join(r.Unmount(101), r.Unmount(102)))
	if names, err := open(t, r.dir).Volumes().Volumes(); err != nil || !slices.Equal(names, []string{"data.1"}) {
		t.Errorf("the volumes are %v: %v", names, err)
	}
	purge, err := r.Volumes().DropVolume("data.1")
	must(t, err)
	must(t, purge())
	if path, _ := r.Volumes().MissingVolume("data.1"); path == "" {
		t.Error("a deleted volume is still there")
	}
}

// A root whose layer is above its limit is still writable, so that its container can delete files.
func TestLayerAboveItsLimit(t *testing.T) {
	r, template := fixture(t)
	s := spec(101)
	must(t, os.WriteFile(filepath.Join(mount(t, r, s, template), "large"), make([]byte, 40<<20), 0o600))
	must(t, r.Unmount(101))
	s.Limits.Disk.Bytes = 32 << 20
	root := mount(t, r, s, template)
	if err := os.WriteFile(filepath.Join(root, "more"), make([]byte, 1<<20), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("a write above the limit: %v", err)
	}
	must(t, os.Remove(filepath.Join(root, "large")))
}

func TestShrunkLayerKeepsChangedFilesOfTheTemplate(t *testing.T) {
	for name, former := range map[string]runtime.Space{"blocks": {Bytes: 1 << 30, Files: 1024}, "files": {}} {
		t.Run(name, func(t *testing.T) {
			r, template := fixture(t)
			must(t, os.Link(filepath.Join(template, "bin/sh"), filepath.Join(template, "bin/ash")))
			s := spec(101)
			s.Limits.Disk = former
			s.NotResized = func(e runtime.DiskError) { t.Error(e.Err) }
			root := mount(t, r, s, template)
			for i := range 700 { // later inodes lie in the part that the shrink removes
				must(t, os.MkdirAll(filepath.Join(root, "many", fmt.Sprint(i)), 0o755))
			}
			must(t, os.WriteFile(filepath.Join(root, "bin/sh"), []byte("changed"), 0o755))
			must(t, os.Rename(filepath.Join(root, "usr"), filepath.Join(root, "renamed")))
			must(t, os.Remove(filepath.Join(root, "etc/machine-id")))
			must(t, os.RemoveAll(filepath.Join(root, "many")))
			must(t, r.Unmount(101))

			s.Limits.Disk.Bytes = 64 << 20
			must(t, NewLayers(r, nil).Resize(s))
			root = mount(t, r, s, template)
			files := map[string]string{"bin/sh": "changed", "bin/ash": "changed", "renamed/sbin/sshd": ""}
			for file, want := range files {
				if got := read(t, filepath.Join(root, file)); got != want {
					t.Errorf("%s contains %q, want %q", file, got, want)
				}
			}
			if _, err := os.Stat(filepath.Join(root, "etc/machine-id")); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("a deleted file: %v", err)
			}
		})
	}
}
