package storage

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// original is a mounted disk of 64 MiB with the file "kept" of 30 MiB, on a host of its own.
type original struct {
	Images
	t                *testing.T
	host, image, dir string
	kept             []byte
}

func newOriginal(t *testing.T, kind string, s Images) *original {
	o := &original{Images: s, t: t, host: hostDisk(t, kind, 400), kept: noise(30 * mib)}
	o.image = filepath.Join(o.host, "101", entry.Layer(""))
	o.dir = mounted(t, s, o.image, limit(64))
	must(t, writeSynced(filepath.Join(o.dir, "kept"), o.kept))
	return o
}

// change overwrites one MiB of the file, and leaves it in the page cache.
func (o *original) change(mebibyte int) {
	f, err := os.OpenFile(filepath.Join(o.dir, "kept"), os.O_WRONLY, 0)
	must(o.t, err)
	o.kept = bytes.Clone(o.kept)
	copy(o.kept[mebibyte*mib:], noise(mib))
	_, err = f.WriteAt(o.kept[mebibyte*mib:][:mib], int64(mebibyte)*mib)
	must(o.t, errors.Join(err, f.Close()))
}

func (o *original) snapshot(name string) string {
	return filepath.Join(o.host, "101", runtime.SavedDir, runtime.SnapshotsDir, name, entry.Layer(""))
}

// copyTo copies the disk, which changes between the passes. It returns the copy before it is closed, and the disk that
// shares the blocks, if any.
func (o *original) copyTo(image string, use runtime.CopyUse, change int) (blockcopy.Local, *sharedDisk) {
	t := o.t
	from, err := o.Read(o.image)
	must(t, errors.Join(err, os.MkdirAll(filepath.Dir(image), 0o700)))
	from, to, err := o.Copy(from, image, use)
	must(t, err)
	c := blockcopy.Local{From: blockcopy.NewSender(from), To: blockcopy.NewReceiver([]int64{from.Size()}, to)}
	t.Cleanup(func() { c.Close() })
	must(t, c.Pass(t.Context(), false))
	o.change(change)
	must(t, errors.Join(c.Pass(t.Context(), true), c.To.Sync()))
	shared, _ := from.(*sharedDisk)
	return c, shared
}

func (o *original) verify(image string, want []byte) {
	o.t.Helper()
	root, err := o.Open(image)
	must(o.t, err)
	got, err := os.ReadFile(fmt.Sprintf("/proc/self/fd/%d/kept", root.Fd()))
	if must(o.t, errors.Join(err, root.Close())); !bytes.Equal(got, want) {
		o.t.Errorf("%s does not have the data of its instant", image)
	}
}

func occupied(t *testing.T, paths ...string) int64 {
	n, err := blockcopy.Occupied(paths...)
	must(t, err)
	return n
}

// overwrite replaces nearly all blocks of a mounted disk.
func overwrite(t *testing.T, dir string) {
	t.Helper()
	f, err := os.OpenFile(filepath.Join(dir, "kept"), os.O_WRONLY, 0)
	must(t, err)
	_, err = f.Write(noise(60 * mib))
	must(t, errors.Join(err, f.Sync(), f.Close()))
}

func eventually(t *testing.T, what string, met func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !met(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

func hasSpare(t *testing.T, image string) bool {
	f, err := os.Open(image)
	must(t, err)
	defer f.Close()
	return spareOf(f) > 0
}

func TestCopyOfAThinDiskSharesItsBlocks(t *testing.T) {
	for _, kind := range []string{"xfs", "btrfs"} {
		o := newOriginal(t, kind, Images{Thin: true, Untraced: kind == "btrfs"})
		c, _ := o.copyTo(o.snapshot("a"), runtime.CopyUse{Temporary: true}, 3)
		must(t, c.Close())
		if alone, both := occupied(t, o.image), occupied(t, o.image, o.snapshot("a")); both > alone+mib {
			t.Errorf("on %s, the disk takes %d bytes, and %d with its copy", kind, alone, both)
		}
		overwrite(t, o.dir)
		o.verify(o.snapshot("a"), o.kept)
	}
}

func TestReservedDiskIsCopiedIfItCannotStayReserved(t *testing.T) {
	for name, c := range map[string]struct {
		kind string
		use  runtime.CopyUse
		free int64
	}{
		"on Btrfs":     {kind: "btrfs"},
		"for a backup": {kind: "xfs", use: runtime.CopyUse{Temporary: true}},
		"little space": {kind: "xfs", free: 50 * mib},
	} {
		o := newOriginal(t, c.kind, Images{})
		if free, err := directory.Available(o.host); c.free > 0 {
			must(t, errors.Join(err, run("fallocate", "-l", fmt.Sprint(free-c.free), filepath.Join(o.host, "other"))))
		}
		copied, shared := o.copyTo(o.snapshot("a"), c.use, 3)
		if must(t, copied.Close()); shared != nil || !fullyReserved(o.image) {
			t.Errorf("%s: the disk has the shortfall %+v", name, directory.Shortfall(o.image))
		}
		o.verify(o.snapshot("a"), o.kept)
	}
}

// The host fills up after a snapshot, and the container then overwrites its whole disk.
func TestReservationHoldsAfterASnapshot(t *testing.T) {
	for _, when := range []string{"at once", "after the separation", "before the agent restarts"} {
		t.Run(when, func(t *testing.T) {
			o := newOriginal(t, "xfs", Images{})
			c, shared := o.copyTo(o.snapshot("a"), runtime.CopyUse{}, 3)
			if directory.Shortfall(o.image).Shared < 30*mib || !hasSpare(t, o.snapshot("a")) {
				t.Fatalf("the snapshot has no spare, or shares only %+v", directory.Shortfall(o.image))
			}
			switch when {
			case "at once":
				must(t, c.Close())
				fillHost(t, o.host)
				eventually(t, "the spare is released", func() bool { return !hasSpare(t, o.snapshot("a")) })
			case "after the separation":
				must(t, c.Close())
				eventually(t, "the copy is separated", func() bool { return !hasSpare(t, o.snapshot("a")) })
				fillHost(t, o.host)
			default:
				shared.reserved = false // no separation starts
				must(t, c.Close())
				fillHost(t, o.host)
				if must(t, RenewReservations(o.host, nil)); !fullyReserved(o.image) {
					t.Errorf("the disk has the shortfall %+v", directory.Shortfall(o.image))
				}
			}
			overwrite(t, o.dir)
			must(t, errors.Join(os.Remove(filepath.Join(o.host, "filler")), RenewReservations(o.host, nil)))
			o.verify(o.snapshot("a"), o.kept)
		})
	}
}

// A clone is written while it is separated from its original.
func TestCloneInUseIsSeparated(t *testing.T) {
	o := newOriginal(t, "xfs", Images{})
	image := filepath.Join(o.host, "102", entry.Layer(""))
	c, _ := o.copyTo(image, runtime.CopyUse{}, 3)
	must(t, errors.Join(c.Close(), o.Resize(image, limit(80), false)))
	clone := &original{Images: o.Images, t: t, dir: mounted(t, o.Images, image, limit(80)), kept: o.kept}
	n := 0
	eventually(t, "the clone is separated", func() bool {
		clone.change(n % 8 * 3)
		must(t, run("sync", filepath.Join(clone.dir, "kept")))
		n++
		return !hasSpare(t, image)
	})
	if got := Shortfall(o.host); got != (runtime.Shortfall{}) {
		t.Errorf("the shortfall is %+v", got)
	}
	must(t, o.Unmount(clone.dir))
	o.verify(image, clone.kept)
	o.verify(o.image, o.kept)
}

// Snapshots of a reserved disk share their equal blocks, on their host and after a migration.
func TestSnapshotsAreStoredAndSentOnce(t *testing.T) {
	o := newOriginal(t, "xfs", Images{})
	states := map[string][]byte{}
	for i, name := range []string{"c", "a", "e", "b", "d"} {
		c, shared := o.copyTo(o.snapshot(name), runtime.CopyUse{}, i)
		shared.reserved, states[name] = false, o.kept // RenewReservations separates it without a delay
		must(t, errors.Join(c.Close(), RenewReservations(o.host, nil)))
	}
	saved := filepath.Join(o.host, "101", runtime.SavedDir)
	if n := occupied(t, saved); n > 40*mib || !fullyReserved(o.image) {
		t.Errorf("five snapshots take %d MiB, and the disk has the shortfall %+v", n/mib, directory.Shortfall(o.image))
	}
	for _, to := range []struct {
		kind string
		Images
		most int64 // MiB, beside the disk
	}{{"xfs", Images{}, 40}, {"btrfs", Images{Thin: true}, 10}, {"ext4", Images{}, 170}} {
		if to.kind != "xfs" && !testenv.Long() {
			continue
		}
		target := &original{Images: to.Images, t: t, host: hostDisk(t, to.kind, 400)}
		image := filepath.Join(target.host, "101", entry.Layer(""))
		from, err := o.Read(o.image)
		must(t, err)
		raw, err := to.Write(image, from.Size(), limit(64))
		must(t, err)
		c := blockcopy.Local{From: blockcopy.NewSender(from), To: blockcopy.NewReceiver([]int64{from.Size()}, raw)}
		var stream bytes.Buffer
		must(t, errors.Join(c.Pass(t.Context(), false), c.From.SendTree(t.Context(), &stream, saved)))
		sent, dir := stream.Len(), filepath.Join(target.host, "101", runtime.SavedDir)
		must(t, errors.Join(os.Mkdir(dir, 0o700), c.To.ReceiveTree(t.Context(), &stream, dir), c.Close()))
		stored := occupied(t, image, dir) - occupied(t, image)
		if sent > 10*mib || stored > to.most*mib || !to.Thin && !fullyReserved(image) {
			t.Errorf("to %s, %d MiB were sent and %d MiB stored, and the disk has the shortfall %+v", to.kind,
				sent/mib, stored/mib, directory.Shortfall(image))
		}
		for name, kept := range states {
			target.verify(target.snapshot(name), kept)
		}
	}
}

func TestSharingNamesTheFileSystem(t *testing.T) {
	plain := hostDisk(t, "xfs", 400)
	if got := Sharing(filepath.Join(plain, "not", "yet")); got != runtime.XFS {
		t.Errorf("XFS shares blocks as %q", got)
	}
	image := filepath.Join(t.TempDir(), "host")
	must(t, errors.Join(run("truncate", "-s", "400M", image), run("mkfs.xfs", "-q", "-m", "reflink=0", image)))
	must(t, run("mount", "-o", "loop", image, plain))
	defer unix.Unmount(plain, unix.MNT_DETACH)
	if got := Sharing(plain); got != "" {
		t.Errorf("XFS without reflinks shares blocks as %q", got)
	}
}
