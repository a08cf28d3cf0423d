package storage

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/pooltest"
)

// host has the pools "files" and "devices".
type host struct {
	Images
	t       *testing.T
	dir     string
	set     *pool.Set
	devices *pooltest.Fake
	at      func(point string) error
}

func newHost(t *testing.T) *host {
	h := &host{t: t, dir: tempDir(t), devices: pooltest.NewFake(t), at: func(string) error { return nil }}
	at := func(point string) error { return h.at(point) }
	var err error
	h.set, err = pool.OpenSet(t.TempDir(), map[string]pool.Kind{
		pool.KindDir: pool.WithFailpoints(directory.New, at),
		"fake":       pool.WithFailpoints(func(pool.Definition) pool.Managed { return h.devices }, at),
	})
	files := pool.Definition{Name: "files", ID: "1", Kind: pool.KindDir, Source: t.TempDir()}
	must(t, err, h.set.SetUp(t.Context(), files))
	must(t, h.set.Configure([]pool.Definition{files, {Name: "devices", ID: "2", Kind: "fake"}}))
	h.restart()
	return h
}

func (h *host) restart() { h.Catalog = OpenCatalog(h.set, slog.New(slog.DiscardHandler), h.dir) }

func (h *host) path(name string) string {
	path := filepath.Join(h.dir, name)
	must(h.t, os.MkdirAll(filepath.Dir(path), 0o700))
	return path
}

// expect sweeps, and checks the numbers of disks in a pool and of strays.
func (h *host) expect(name string, disks, strays int) {
	h.t.Helper()
	found, err := h.Strays(h.t.Context())
	must(h.t, err)
	p, _ := h.set.Get(name)
	l, err := p.List(h.t.Context())
	if len(l.Disks) != disks || len(found) != strays {
		h.t.Errorf("%s has %d disks, want %d; the strays are %v, want %d (%v)", name, len(l.Disks), disks, found,
			strays, err)
	}
}

func TestDisksInEachKindOfPool(t *testing.T) {
	for _, name := range []string{"files", "devices"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHost(t)
			image := h.path("101/layer.img")
			verify := withFile(t, h.in(name), image, limit(64), 2*mib)
			for _, size := range []int64{160, 32} {
				must(t, h.Resize(image, limit(size), false))
				verify(limit(size))
			}
			if u, err := h.Usage(image); u.Bytes < 2*mib || u.Own < u.Bytes {
				t.Errorf("the usage is %+v (%v)", u, err)
			}

			o := &original{Images: h.Images, t: t, host: h.dir, image: image, kept: noise(3 * mib)}
			o.dir = mounted(t, h.Images, image, limit(32))
			must(t, writeSynced(filepath.Join(o.dir, "kept"), o.kept))
			c, _ := o.copyTo(o.snapshot("a"), runtime.CopyUse{}, 1)
			must(t, c.Close(), h.Unmount(o.dir))
			o.verify(o.snapshot("a"), o.kept)
			h.expect(name, 2, 0)

			must(t, h.Rename(o.snapshot("a"), image))
			o.verify(image, o.kept)
			h.expect(name, 1, 0)
			must(t, h.RemoveAll(h.path("101")))
			h.expect(name, 0, 0)
		})
	}
}

func TestDirectoriesMayBeNamedLikeFiles(t *testing.T) {
	h := newHost(t)
	names := []string{"v2.new", "layer.img", "layer.img.mark", "s_partial.new"}
	for _, name := range names {
		withFile(t, h.in("files"), h.path("101/saved/snapshots/"+name+"/layer.img"), limit(16), mib)
	}
	h.restart()
	h.expect("files", len(names), 0)
	must(t, h.RemoveAll(h.path("101")))
	h.expect("files", 0, 0)
}

func TestSnapshotsArriveInThePoolOfTheirDisk(t *testing.T) {
	from := newHost(t)
	image := from.path("101/layer.img")
	withFile(t, from.in("devices"), image, limit(16), mib)
	for _, name := range []string{"a", "b"} {
		disk, err := from.ReadIdle(image)
		must(t, err)
		disk, raw, err := from.Copy(disk, from.path("101/saved/"+name+"/layer.img"), runtime.CopyUse{})
		must(t, err)
		c := blockcopy.Local{From: blockcopy.NewSender(disk), To: blockcopy.NewReceiver([]int64{raw.Size}, raw)}
		must(t, c.Pass(t.Context(), true), c.To.Sync(), c.Close())
	}
	to := newHost(t)
	for _, name := range []string{"files", "devices", runtime.LocalPool} { // each replaces the disk of the previous one
		disk, err := from.Read(image)
		must(t, err)
		raw, err := to.in(name).Write(to.path("101/layer.img"), disk.Size(), limit(16))
		must(t, err)
		c := blockcopy.Local{From: blockcopy.NewSender(disk), To: blockcopy.NewReceiver([]int64{raw.Size}, raw)}
		var stream bytes.Buffer
		saved := to.path("101/saved")
		must(t, c.Pass(t.Context(), true), c.From.SendTree(t.Context(), &stream, from.path("101/saved")))
		must(t, os.Mkdir(saved, 0o700), c.To.ReceiveTree(t.Context(), &stream, saved), c.Close())
		for _, entry := range []string{"101/saved/a/layer.img", "101/saved/b/layer.img"} {
			info, err := to.Stat(to.path(entry))
			if info.Pool != name || !bytes.Equal(contents(t, from.path(entry)), contents(t, to.path(entry))) {
				t.Errorf("%s lies in %s, want %s, or differs (%v)", entry, info.Pool, name, err)
			}
		}
		must(t, to.RemoveAll(saved))
	}
	to.expect("files", 0, 0)
	to.expect("devices", 0, 0)
}

func contents(t *testing.T, image string) []byte {
	f, err := os.Open(image)
	must(t, err)
	defer f.Close()
	all, err := io.ReadAll(f)
	must(t, err)
	return all
}

// A crash is a panic here, which skips the same clean-up.
func TestCrashAtEachStepLeavesNoDiskBehind(t *testing.T) {
	h := newHost(t)
	image := h.path("101/layer.img")
	for step, crashed := 1, true; crashed; step++ {
		left := step
		h.at = func(point string) error {
			if left--; left == 0 {
				panic(point)
			}
			return nil
		}
		func() {
			defer func() { crashed = recover() != nil }()
			for _, name := range []string{"files", "devices"} {
				raw, err := h.in(name).Write(image, mib, runtime.Space{})
				must(t, err, raw.Close())
			}
			must(t, h.Remove(image))
		}()
		left = -1
		h.restart()
		info, err := h.Stat(image)
		if _, missing := os.Lstat(image); missing == nil && err != nil {
			t.Fatalf("step %d: %v", step, err)
		}
		want := map[string]int{info.Pool: 1}
		h.expect("files", want["files"], 0)
		h.expect("devices", want["devices"], 0)
		must(t, h.Remove(image))
	}
}

func TestUnavailablePoolLosesAndForgetsNothing(t *testing.T) {
	h := newHost(t)
	image := h.path("101/layer.img")
	must(t, h.in("devices").Create(image, limit(16)))
	h.devices.SetAvailable(false)
	_, stat := h.Stat(image)
	_, write := h.Write(image, 16*mib, limit(16))
	_, unconfigured := Images{}.Stat(image)
	for _, err := range []error{
		stat, write, unconfigured, h.Mount(image, t.TempDir(), 0, limit(16)), h.Resize(image, limit(32), false),
		h.in("devices").Create(h.path("102/layer.img"), limit(16)),
	} {
		if !errors.Is(err, pool.ErrUnavailable) || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("got %v", err)
		}
	}
	must(t, h.RemoveAll(h.path("101")))
	h.restart()
	h.devices.SetAvailable(true)
	h.expect("devices", 0, 0)
}

func TestOnlyDisksWithoutAnyEntryAreDeletedOrStray(t *testing.T) {
	h := newHost(t)
	image := h.path("101/layer.img")
	dir := mounted(t, h.in("files"), image, limit(16))
	target, err := os.Readlink(image)
	must(t, err, os.Mkdir(filepath.Join(dir, runtime.VolumeData), 0o700), h.Unmount(dir))
	must(t, os.Symlink(target, h.path("102/layer.img")), h.RemoveAll(h.path("102")))
	h.expect("files", 1, 0)

	guest := h.path("103/root/x")
	other := h.path("103/layer.img")
	must(t, h.Create(other, limit(16)), h.Mount(other, filepath.Dir(guest), 0, limit(16)))
	defer h.Unmount(filepath.Dir(guest))
	must(t, os.Remove(image), os.Symlink(target, guest)) // a link of a guest is no entry
	h.restart()
	h.expect("files", 1, 1)
	h.restart()
	strays, err := h.Strays(t.Context())
	if len(strays) != 1 || !strays[0].IsVolume {
		t.Fatalf("the strays are %v (%v)", strays, err)
	}
	must(t, h.Rename(strays[0].Image, image))
	h.expect("files", 1, 0)
}
