package storage

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func fullyReserved(image string) bool {
	return directory.IsReserved(image) && directory.Shortfall(image) == runtime.Shortfall{}
}

// hostDisk mounts a new file system of a type until the end of the test.
func hostDisk(t *testing.T, kind string, mebibytes int64) string {
	t.Helper()
	_, dir := hostDevice(t, kind, mebibytes)
	return dir
}

// hostDevice is hostDisk, and also returns the file that has the file system.
func hostDevice(t *testing.T, kind string, mebibytes int64) (image, dir string) {
	t.Helper()
	image, dir = filepath.Join(tempDir(t), "host"), t.TempDir()
	testenv.NeedPrograms(t, "mkfs."+kind)
	must(t, errors.Join(os.WriteFile(image, nil, 0o600), os.Truncate(image, mebibytes*mib)))
	must(t, run("mkfs."+kind, "-q", image))
	must(t, run("mount", "-o", "loop", image, dir))
	t.Cleanup(func() { must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	must(t, os.Mkdir(filepath.Join(dir, "101"), 0o700))
	return image, dir
}

// withFile creates an image with one file of random data. The returned function checks the file, the file system and
// its size, and returns its number of inodes.
func withFile(t *testing.T, s Images, image string, l runtime.Space, size int) func(runtime.Space) int64 {
	dir, kept := mounted(t, s, image, l), noise(size)
	must(t, errors.Join(writeSynced(filepath.Join(dir, "kept"), kept), s.Unmount(dir)))
	return func(l runtime.Space) int64 {
		t.Helper()
		must(t, s.Mount(image, dir, 0, l))
		var st unix.Statfs_t
		got, err := os.ReadFile(filepath.Join(dir, "kept"))
		must(t, errors.Join(err, unix.Statfs(dir, &st), s.Unmount(dir)))
		if size := int64(st.Blocks) * st.Bsize; !bytes.Equal(got, kept) || size < l.Bytes*99/100 ||
			size > l.Bytes*101/100+2*mib {
			t.Errorf("with a limit of %d MiB, df shows %d MiB; the file is intact: %v", l.Bytes/mib, size/mib,
				bytes.Equal(got, kept))
		}
		must(t, run("e2fsck", "-f", "-n", image))
		return int64(st.Files)
	}
}

// A disk has the size of its limit and an inode for each 8K, whatever its earlier sizes.
func TestResizedDiskIsLikeANewOne(t *testing.T) {
	s, histories := Images{Thin: true}, [][]int64{{16, 17, 121, 2048, 9 << 10, 20}, {130, 1024, 16}}
	if testenv.Long() {
		histories = append(histories, []int64{0, 100, 200 << 10})
	}
	for _, sizes := range histories {
		image := filepath.Join(tempDir(t), "image")
		verify := withFile(t, s, image, limit(sizes[0]), 5*mib)
		for _, n := range sizes[1:] {
			must(t, s.Resize(image, limit(n), false))
			if inodes := verify(limit(n)); inodes < n*mib/bytesPerInode {
				t.Errorf("%v: at %d MiB it has %d inodes", sizes, n, inodes)
			}
		}
	}
}

func TestLargeDiskShrinksToItsData(t *testing.T) {
	s, image := Images{Thin: true}, filepath.Join(tempDir(t), "image")
	verify := withFile(t, s, image, limit(10<<10), 45*mib)
	must(t, s.Resize(image, limit(52), false))
	verify(limit(52))
}

// mkfs.ext4 uses all of an image and creates the inodes that the layout predicts.
func TestLayoutPredictsMkfs(t *testing.T) {
	dir := tempDir(t)
	for i, l := range []runtime.Space{
		limit(120), limit(244),
		{Bytes: 16 * mib, Files: 1024},
		{Bytes: 40 * mib, Files: 40 << 10},
		{Bytes: 2 << 30, Files: 1_000_000},
		{Bytes: 2 << 30, Files: 2 << 20},
		{Bytes: 2 << 30, Files: 5000},
	} {
		image := filepath.Join(dir, fmt.Sprint(i))
		inodes := withFile(t, Images{Thin: true}, image, l, 1)(l)
		sb, _, err := local(image).superblock()
		if err != nil || sb.layout != newLayout(l) || sb.size != mustSize(t, image) || inodes != sb.layout.inodes(l) ||
			inodes < l.Files*95/100 {
			t.Errorf("%+v: %d inodes and %+v, want %+v: %v", l, inodes, sb, newLayout(l), err)
		}
	}
}

func TestCheckFiles(t *testing.T) {
	usual, dense, sparse :=
		limit(2048), runtime.Space{Bytes: 2 << 30, Files: 1_000_000}, runtime.Space{Bytes: 2 << 30, Files: 5000}
	for _, c := range []struct {
		created, now runtime.Space
		ok           bool
	}{
		{usual, limit(20 << 10), true},
		{usual, runtime.Space{Bytes: 2 << 30, Files: 250_000}, true},
		{usual, dense, false},
		{usual, sparse, false},
		{sparse, usual, false},
		{sparse, runtime.Space{Bytes: 20 << 30, Files: 5000}, true},
		{dense, usual, false}, // quotas would no longer count its inode tables
		{dense, runtime.Space{Bytes: 20 << 30, Files: dense.Files}, false},
		{dense, runtime.Space{Bytes: 20 << 30, Files: 9 * dense.Files}, true},
	} {
		if err := newLayout(c.created).checkFiles(c.created.Files, c.now); (err == nil) != c.ok {
			t.Errorf("from %+v to %+v: %v", c.created, c.now, err)
		}
	}
}

// testResizeOnAFullHost changes a disk on a host that lacks the space for a second copy of it, or of its data.
func testResizeOnAFullHost(t *testing.T, kind string) {
	host := hostDisk(t, kind, 400)
	s, image := Images{}, filepath.Join(host, "101", "layer.img")
	verify := withFile(t, s, image, limit(100), 50*mib)
	free, err := directory.Available(host)
	must(t, errors.Join(err, run("fallocate", "-l", fmt.Sprint(free-40*mib), filepath.Join(host, "filler"))))
	must(t, errors.Join(s.CheckResize(image, limit(125), false), s.Resize(image, limit(125), false)))
	if verify(limit(125)); !fullyReserved(image) {
		t.Errorf("after the growth, %+v is not reserved", directory.Shortfall(image))
	}
	for _, n := range []int64{300, 40} { // more than the host has, and less than the file
		if err := s.CheckResize(image, limit(n), false); !errors.As(err, new(runtime.UnsupportedError)) {
			t.Errorf("the check of %d MiB: %v", n, err)
		}
	}
	for _, n := range []int64{300, 40, 60} { // the last needs space for a copy
		if err := s.Resize(image, limit(n), false); !errors.As(err, new(runtime.UnsupportedError)) {
			t.Errorf("the resize to %d MiB: %v", n, err)
		}
	}
	if verify(limit(125)); !fullyReserved(image) {
		t.Errorf("after the refusals, %+v is not reserved", directory.Shortfall(image))
	}
}

func TestResizeOnAFullHost(t *testing.T)       { testResizeOnAFullHost(t, "ext4") }
func TestResizeWithoutSpaceOnXFS(t *testing.T) { testResizeOnAFullHost(t, "xfs") }

// resize2fs is killed before one of its writes. The next mount finds an intact disk, and the next resize completes.
func TestInterruptedGrowthLosesNothing(t *testing.T) {
	dir := tempDir(t)
	testenv.NeedPrograms(t, "strace")
	program, err := exec.LookPath("resize2fs")
	must(t, err)
	s, step := Images{Thin: true}, 6
	if testenv.Long() {
		step = 1
	}
	// The superblock is written with write(2), and all other blocks with pwrite64(2).
	interrupted := func(call string, n int) (done bool) {
		image := filepath.Join(dir, "image")
		verify := withFile(t, s, image, limit(16), 14*mib)
		must(t, os.Truncate(image, newLayout(limit(16)).size(limit(9<<10))))
		f, err := local(image).openForPrograms()
		must(t, err)
		must(t, guarded(f.File, func(file string) error {
			done = run("strace", "-o", "/dev/null", "-e", fmt.Sprint("inject=", call, ":signal=KILL:when=", n), program,
				"-f", file) == nil
			return run("cp", file, file+".crashed") // as the agent would leave it if it died too
		}))
		must(t, errors.Join(f.Close(), os.Rename(image+".crashed", image)))
		verify(limit(16))
		must(t, s.Resize(image, limit(9<<10), false))
		verify(limit(9 << 10))
		must(t, s.Remove(image))
		return !done
	}
	for call, first := range map[string]int{"write": 3, "pwrite64": 1} {
		n := first
		for ; interrupted(call, n); n += step {
		}
		if n == first {
			t.Errorf("resize2fs was not interrupted in %s", call)
		}
	}
}

// writesOnAFullHost fills the host, and then overwrites the file of withFile and writes another one.
func writesOnAFullHost(t *testing.T, host, image string) {
	t.Helper()
	dir := mounted(t, Images{}, image, limit(64))
	filler := fillHost(t, host) // Btrfs only estimates its free space
	info, err := os.Stat(filler)
	must(t, err)
	must(t, errors.Join(os.Truncate(filler, info.Size()-8*mib), run("sync", "--file-system", host)))
	f, err := os.OpenFile(filepath.Join(dir, "kept"), os.O_WRONLY, 0)
	must(t, err)
	_, err = f.Write(noise(55 * mib))
	must(t, errors.Join(err, f.Sync(), f.Close()))
}

func TestCopiedImageIsReservedOnBtrfs(t *testing.T) {
	host := hostDisk(t, "btrfs", 400)
	s, old, image := Images{}, filepath.Join(tempDir(t), "old"), filepath.Join(host, "101", "layer.img")
	withFile(t, s, old, limit(64), 30*mib)
	must(t, errors.Join(run("cp", "-a", old, image), RenewReservations(host, nil)))
	if got := Shortfall(host); got.CopyOnWrite < 64*mib {
		t.Errorf("a copy has the shortfall %+v", got)
	}
	if must(t, s.Resize(image, limit(64), false)); !fullyReserved(image) {
		t.Errorf("after a start, %+v is not reserved", directory.Shortfall(image))
	}
	writesOnAFullHost(t, host, image)
	must(t, os.Remove(filepath.Join(host, "filler")))
	if must(t, run("btrfs", "subvolume", "snapshot", host,
		filepath.Join(host, "snapshot"))); Shortfall(host).Shared < 30*mib {
		t.Errorf("with a snapshot, the shortfall is %+v", Shortfall(host))
	}
}

func TestClonedImageIsReservedOnXFS(t *testing.T) {
	host := hostDisk(t, "xfs", 400)
	old, image := filepath.Join(host, "old"), filepath.Join(host, "101", "layer.img")
	withFile(t, Images{}, old, limit(64), 30*mib)
	must(t, run("cp", "-a", "--reflink=always", old, image))
	if got := Shortfall(host); got.Shared < 30*mib || got.Missing < 20*mib {
		t.Errorf("a clone has the shortfall %+v", got)
	}
	if must(t, RenewReservations(host, nil)); !fullyReserved(image) {
		t.Errorf("after the renewal, %+v is not reserved", directory.Shortfall(image))
	}
	writesOnAFullHost(t, host, image)
}
