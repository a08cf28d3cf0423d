package storage

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
)

// addPool gives the host the pool "disk" on an ext4 of its own, and returns its directory.
func (h *host) addPool(mebibytes int64) string {
	d := pool.Definition{Name: "disk", ID: "3", Kind: pool.KindDir, Source: hostDisk(h.t, "ext4", mebibytes)}
	must(h.t, h.set.SetUp(h.t.Context(), d), h.set.Configure(append(h.set.Definitions(), d)))
	return d.Source
}

// reportError makes the ext4 on a directory read-only as an error of its disk would.
func reportError(t *testing.T, dir string) {
	must(t, run("mount", "-o", "remount,errors=remount-ro", dir))
	setting, err := withheldSetting(dir)
	must(t, err)
	must(t, os.WriteFile(filepath.Join(filepath.Dir(setting), "trigger_fs_error"), []byte("test"), 0))
}

func TestProbeFindsDirectoriesThatCannotBeWritten(t *testing.T) {
	for name, spoil := range map[string]func(*testing.T, string){
		"remounted":      func(t *testing.T, dir string) { command(t, "mount", "-o", "remount,ro", dir) },
		"immutable":      func(t *testing.T, dir string) { command(t, "chattr", "+i", dir+"/vzcluster") },
		"after an error": reportError,
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			dir := h.addPool(64)
			trials := h.trials()
			trials.LocalDir = filepath.Join(dir, "vzcluster")
			both := []pool.Definition{h.set.Definition("disk"), {Name: runtime.LocalPool}}
			must(t, trials.Probe(t.Context(), both[0]), trials.Probe(t.Context(), both[1]))
			spoil(t, dir)
			for _, d := range both {
				if trials.Probe(t.Context(), d) == nil {
					t.Errorf("%s passes", d.Name)
				}
			}
		})
	}
}

func TestPoolOfDevicesIsProvedAfterAFailure(t *testing.T) {
	h := newHost(t)
	h.at = func(point string) error { return map[string]error{"pool.create": unix.EIO}[point] }
	isSuspect := func() bool { _, found := h.set.Suspects.Load("devices"); return found }
	if err := h.In("devices").Create(h.path("101/layer.img"), limit(16)); err == nil || !isSuspect() {
		t.Fatalf("the pool is not suspected after %v", err)
	}
	if err := h.trials().Probe(t.Context(), h.set.Definition("devices")); err != nil || isSuspect() {
		t.Errorf("the pool is still suspected: %v", err)
	}
}

func TestDiskLeavesAReadOnlyPoolOnceItIsUnmounted(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	disk := h.addPool(128)
	o := &original{Images: h.Images, t: t, image: h.path("101/layer.img"), kept: noise(mib)}
	o.dir = mounted(t, h.in("disk"), o.image, limit(16))
	must(t, writeSynced(filepath.Join(o.dir, "kept"), o.kept))
	reportError(t, disk)
	if _, err := os.ReadFile(disk + "/vzcluster/pool.json"); errors.Is(err, unix.EIO) {
		t.Skip("like Linux 6.12, this kernel refuses to read an ext4 after an error")
	}

	from, err := h.Read(o.image)
	must(t, err)
	from, to, err := h.In(runtime.LocalPool).Copy(from, h.path("101/next.img"), runtime.CopyUse{})
	must(t, err)
	c := blockcopy.Local{From: blockcopy.NewSender(from), To: blockcopy.NewReceiver([]int64{from.Size()}, to)}
	defer c.Close()
	must(t, c.Pass(t.Context(), false))
	if _, err := c.From.Send(t.Context(), io.Discard, true); !errors.Is(err, blockcopy.ErrUnflushed) {
		t.Errorf("a disk that may have cached writes is copied: %v", err)
	}
	lastSync := &blockcopy.Follower{Sender: c.From, Salvage: true}
	if _, err := lastSync.Follow(t.Context(), io.Discard, time.Second); err != nil {
		t.Errorf("a standby does not get what is on the disk: %v", err)
	}
	must(t, h.Unmount(o.dir))
	must(t, c.Pass(t.Context(), true), c.To.Sync(), c.Close())
	o.verify(h.path("101/next.img"), o.kept)
}

func TestThinCopiesDoNotFillAPool(t *testing.T) {
	h := newHost(t)
	h.Thin = true
	disk := h.addPool(128)
	image := h.path("101/layer.img")
	withFile(t, h.in("disk"), image, limit(96), 60*mib)
	wantRefusal := func(what string, err error) {
		t.Helper()
		if !errors.Is(err, unix.ENOSPC) || !strings.Contains(err.Error(), "storage pool disk is too full") {
			t.Errorf("%s: got %v", what, err)
		}
	}
	from, err := h.ReadIdle(image)
	must(t, err)
	defer from.Close()
	_, _, err = h.Copy(from, h.path("101/copy.img"), runtime.CopyUse{})
	wantRefusal("a copy", err)
	h.expect("disk", 1, 0)

	to, err := h.In("disk").Write(h.path("102/layer.img"), from.Size(), runtime.Space{})
	must(t, err)
	c := blockcopy.Local{From: blockcopy.NewSender(from), To: blockcopy.NewReceiver([]int64{from.Size()}, to)}
	wantRefusal("a copy of an unknown size", c.Pass(t.Context(), true))
	must(t, c.Close())
	if _, free := df(t, disk); free < 4*mib {
		t.Errorf("the copy has left %d bytes", free)
	}

	wantRefusal("a new disk", h.In("disk").Create(h.path("103/layer.img"), limit(16)))
	wantRefusal("growth", h.CheckResize(image, limit(200), false))
	must(t, h.Resize(image, limit(96), false), h.Remove(h.path("102/layer.img")))
	must(t, h.In("disk").Create(h.path("103/layer.img"), limit(16)))
}

func TestDeletionsInARemovedPoolAreGivenUp(t *testing.T) {
	h := newHost(t)
	dir := h.set.Definition("files").Source
	must(t, h.In("files").Create(h.path("101/layer.img"), limit(16)))
	must(t, os.Rename(dir+"/vzcluster", dir+"/lost"), h.RemoveAll(h.path("101")))

	must(t, h.Catalog.ForgetRemoved("files"), h.set.SetUp(t.Context(), h.set.Definition("files")))
	h.expect("files", 0, 0)
	must(t, os.RemoveAll(dir+"/vzcluster"), os.Rename(dir+"/lost", dir+"/vzcluster"))
	h.expect("files", 1, 1)
}
