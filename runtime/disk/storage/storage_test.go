package storage

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/blocktrace"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

var must = testenv.Must

func tempDir(t *testing.T) string {
	testenv.NeedRoot(t)
	return t.TempDir()
}

func local(image string) place {
	p, _ := Images{}.locate(image)
	return p
}

func limit(mebibytes int64) runtime.Space { return runtime.Space{Bytes: mebibytes * mib} }

// mounted creates an image if needed, and mounts it until the end of the test.
func mounted(t *testing.T, s Images, image string, l runtime.Space) string {
	t.Helper()
	dir := t.TempDir()
	must(t, s.Create(image, l))
	must(t, s.Mount(image, dir, 0, l))
	t.Cleanup(func() { must(t, s.Unmount(dir)) })
	return dir
}

func noise(n int) []byte {
	b := make([]byte, n)
	rand.Read(b)
	return b
}

// writeSynced writes a file and returns when the file and its name are on disk.
func writeSynced(name string, b []byte) error {
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	return errors.Join(err, f.Sync(), f.Close())
}

func df(t *testing.T, dir string) (size, free int64) {
	var st unix.Statfs_t
	must(t, unix.Statfs(dir, &st))
	return int64(st.Blocks) * st.Bsize, int64(st.Bavail) * st.Bsize
}

func TestDfShowsTheLimit(t *testing.T) {
	s, dir := Images{Thin: true}, tempDir(t)
	for _, n := range []int64{16, 100, 2048, 50 << 10} {
		size, _ := df(t, mounted(t, s, filepath.Join(dir, fmt.Sprint(n)), limit(n)))
		if size < n*mib*97/100 || size > n*mib*102/100+mib {
			t.Errorf("with a limit of %d MiB df shows %d MiB", n, size/mib)
		}
	}
}

func TestResize(t *testing.T) {
	s, image := Images{}, filepath.Join(tempDir(t), "image")
	dir := mounted(t, s, image, limit(64))
	kept := noise(20 * mib)
	must(t, writeSynced(filepath.Join(dir, "kept"), kept))
	fits := func(mebibytes int) bool {
		err := writeSynced(filepath.Join(dir, "more"), noise(mebibytes*mib))
		if err != nil && !errors.Is(err, unix.ENOSPC) {
			t.Fatal(err)
		}
		must(t, errors.Join(os.Remove(filepath.Join(dir, "more")), writeSynced(filepath.Join(dir, "commit"), nil)))
		return err == nil
	}
	if !fits(30) || fits(50) {
		t.Error("a limit of 64 MiB is not enforced")
	}
	var refused runtime.UnsupportedError
	if err := s.Resize(image, limit(16), true); !errors.As(err, &refused) || !fits(30) {
		t.Errorf("a limit below the use: %v", err)
	}
	must(t, s.Resize(image, limit(40), true))
	if fits(30) {
		t.Error("a smaller limit is not enforced at once")
	}
	switch err := s.Resize(image, limit(128), true); {
	case err == nil && !fits(90):
		t.Error("a larger limit does not apply at once")
	case err != nil && !strings.Contains(err.Error(), "CAP_SYS_RESOURCE"):
		t.Error(err)
	}
	for _, n := range []int64{300, 40} {
		must(t, errors.Join(s.Unmount(dir), s.Resize(image, limit(n), false), s.Mount(image, dir, 0, limit(n))))
		got, err := os.ReadFile(filepath.Join(dir, "kept"))
		if size, _ := df(t, dir); size < n*mib*95/100 || size > n*mib*110/100 || !bytes.Equal(got, kept) ||
			!fullyReserved(image) {
			t.Errorf("resized to %d MiB, df shows %d MiB and %+v is not reserved: %v", n, size/mib,
				directory.Shortfall(image), err)
		}
	}
}

func TestLimitOfFiles(t *testing.T) {
	s, image, l := Images{Thin: true}, filepath.Join(tempDir(t), "image"), runtime.Space{Bytes: 32 * mib, Files: 200}
	dir, n := mounted(t, s, image, l), 0
	for os.WriteFile(filepath.Join(dir, strconv.Itoa(n)), nil, 0o600) == nil && n < 1000 {
		n++
	}
	if u, err := s.Usage(image); err != nil || n < 150 || n > 250 || u.Files < int64(n) {
		t.Errorf("%d files fit into a limit of 200, and %d are counted: %v", n, u.Files, err)
	}
	must(t, s.Resize(image, l, true))
	if l.Files = 100_000; s.Resize(image, l, true) == nil {
		t.Error("a limit of files that cannot be provided was accepted")
	}
}

// fillHost takes all space of a file system and returns the name of the file that has it.
func fillHost(t *testing.T, host string) string {
	name := filepath.Join(host, "filler")
	f, err := os.Create(name)
	must(t, err)
	defer f.Close()
	for size := int64(64 * mib); size >= blockSize; {
		end, _ := f.Seek(0, 2)
		if unix.Fallocate(int(f.Fd()), 0, end, size) != nil {
			size /= 2
		}
	}
	return name
}

// A write that fsync has confirmed is never lost when the host's disk fills up. With a reservation, no write fails.
func TestFullHostLosesNoSyncedWrite(t *testing.T) {
	for _, thin := range []bool{false, true} {
		host := mounted(t, Images{Thin: true}, filepath.Join(tempDir(t), "host"), limit(128))
		s, image := Images{Thin: thin}, filepath.Join(host, "image")
		dir := mounted(t, s, image, limit(64))
		filler := fillHost(t, host)
		must(t, os.Truncate(filler, mustSize(t, filler)-3*mib))
		confirmed := map[string][]byte{}
		for i := range 100 {
			name, b := filepath.Join(dir, strconv.Itoa(i)), noise(300<<10)
			if err := writeSynced(name, b); err == nil {
				confirmed[name] = b
			} else if !thin {
				t.Fatalf("a write within the reservation failed: %v", err)
			}
		}
		if len(confirmed) == 0 || thin && len(confirmed) == 100 {
			t.Fatalf("thin=%v: %d writes were confirmed", thin, len(confirmed))
		}
		if err := s.Create(filepath.Join(host, "second"), limit(32)); !runtime.IsDiskFull(err) {
			t.Errorf("thin=%v: an image was created on a full disk: %v", thin, err)
		}
		must(t, errors.Join(s.Unmount(dir), os.Remove(filler), writeSynced(filepath.Join(host, "commit"), nil),
			s.Mount(image, dir, 0, limit(64))))
		for name, want := range confirmed {
			if got, err := os.ReadFile(name); !bytes.Equal(got, want) {
				t.Errorf("thin=%v: %s was confirmed and is lost: %v", thin, name, err)
			}
		}
		must(t, writeSynced(filepath.Join(dir, "afterwards"), noise(mib)))
	}
}

func mustSize(t *testing.T, name string) int64 {
	info, err := os.Stat(name)
	must(t, err)
	return info.Size()
}

func TestReservationIsRenewedAndReleased(t *testing.T) {
	s, dir := Images{}, tempDir(t)
	image := filepath.Join(dir, "101", "layer.img")
	must(t, errors.Join(os.Mkdir(filepath.Dir(image), 0o700), s.Create(image+".old", limit(64))))
	must(t, run("cp", "-a", "--sparse=always", image+".old", image))
	if Shortfall(dir).Missing < 60*mib {
		t.Errorf("a sparse copy lacks %+v", Shortfall(dir))
	}
	if must(t, RenewReservations(dir, nil)); !fullyReserved(image) {
		t.Errorf("%+v is still not reserved", Shortfall(dir))
	}
	must(t, s.Unreserve(image))
	if u, err := s.Usage(image); err != nil || u.Own > 8*mib || u.Bytes > mib {
		t.Errorf("without its reservation an empty image takes %+v: %v", u, err)
	}
	must(t, check(image))
}

func TestAnImageHasOneDevice(t *testing.T) {
	s, dir := Images{Thin: true}, tempDir(t)
	one, two, at := filepath.Join(dir, "one"), filepath.Join(dir, "two"), t.TempDir()
	minor := uint32(loop.FirstMinor + loop.MinorStep*(4000+os.Getpid()%4000))
	must(t, errors.Join(s.Create(one, limit(16)), s.Create(two, limit(16)), s.Mount(one, at, minor, limit(16))))
	t.Cleanup(func() { must(t, s.Unmount(at)); loop.Prune() })
	var first, second unix.Stat_t
	must(t, errors.Join(unix.Stat(at, &first), unix.Stat(mounted(t, s, one, limit(16)), &second)))
	if first.Dev != unix.Mkdev(7, minor) || second.Dev != first.Dev || s.Device(one) != minor || s.DeviceFree(minor) {
		t.Errorf("the mounts have the devices %x and %x, want 7:%d", first.Dev, second.Dev, minor)
	}
	if err := s.Mount(two, t.TempDir(), minor, limit(16)); !errors.Is(err, runtime.ErrDeviceTaken) {
		t.Errorf("another image on the same device: %v", err)
	}
	raw, err := s.Write(two, mustSize(t, two), limit(16))
	must(t, err)
	defer raw.Close()
	if dev, err := loop.Find(two); dev != nil || err != nil {
		t.Errorf("an image that is being written has a device: %v", err)
	}
	must(t, raw.Release())
	mounted(t, s, two, limit(16))
}

// copyOf starts a copy of images to files with the suffix ".copy".
func copyOf(t *testing.T, s Images, exclude []string, images ...string) blockcopy.Local {
	var disks []runtime.DiskReader
	var copies []runtime.RawImage
	var sizes []int64
	for _, image := range images {
		d, err := s.Read(image, exclude...)
		must(t, err)
		raw, err := s.Write(image+".copy", d.Size(), runtime.Space{})
		must(t, err)
		disks, copies, sizes = append(disks, d), append(copies, raw), append(sizes, d.Size())
	}
	c := blockcopy.Local{From: blockcopy.NewSender(disks...), To: blockcopy.NewReceiver(sizes, copies...)}
	t.Cleanup(func() { c.Close() })
	return c
}

// describe lists the inode numbers, sizes, times and contents of a tree.
func describe(t *testing.T, dir string) map[string]string {
	all := map[string]string{}
	must(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		var st unix.Stat_t
		b, _ := os.ReadFile(path)
		err = errors.Join(err, unix.Lstat(path, &st))
		all[strings.TrimPrefix(path, dir)] = fmt.Sprint(st.Ino, st.Size, st.Mtim, st.Ctim, st.Nlink, string(b))
		return err
	}))
	return all
}

// A layer and a volume are copied while files in both are written, replaced, mapped and deleted.
func TestCopyUnderLoadIsExact(t *testing.T) {
	for _, s := range []Images{{}, {Thin: true}, {Untraced: true}} {
		top := tempDir(t)
		images := []string{filepath.Join(top, "layer"), filepath.Join(top, "volume")}
		dirs := []string{mounted(t, s, images[0], limit(200)), mounted(t, s, images[1], limit(200))}
		f, err := os.Create(filepath.Join(dirs[0], "mapped"))
		must(t, errors.Join(err, f.Truncate(4*mib)))
		mapped, err := unix.Mmap(int(f.Fd()), 0, 4*mib, unix.PROT_WRITE, unix.MAP_SHARED)
		must(t, errors.Join(err, f.Close()))
		step := func(i int) error {
			copy(mapped[i*7919*512%len(mapped):], noise(100))
			name := filepath.Join(dirs[i%2], strconv.Itoa(i%101))
			switch i % 5 {
			case 0:
				return os.RemoveAll(name)
			case 1:
				return writeSynced(name, noise(i*977%200_000))
			}
			return errors.Join(os.WriteFile(name+".new", noise(i*977%200_000), 0o600), os.Rename(name+".new", name))
		}
		c, steps := copyOf(t, s, nil, images...), 0
		for range 4 {
			var load sync.WaitGroup
			load.Go(func() {
				for end := steps + 150; steps < end; steps++ {
					if err := step(steps); err != nil {
						t.Error(err)
					}
				}
			})
			must(t, c.Pass(t.Context(), false))
			load.Wait()
		}
		must(t, errors.Join(c.Pass(t.Context(), true), c.To.Sync(), c.Close(), unix.Munmap(mapped)))
		for i, image := range images {
			at := mounted(t, s, image+".copy", runtime.Space{})
			got, want := describe(t, at), describe(t, dirs[i])
			for name := range want {
				if got[name] != want[name] || len(got) != len(want) {
					t.Fatalf("%+v: %s differs in the copy, which has %d of %d files", s, name, len(got), len(want))
				}
			}
			must(t, errors.Join(s.Unmount(at), run("e2fsck", "-f", "-n", image+".copy")))
		}
	}
}

func bytesIn(t *testing.T, d runtime.DiskReader) (n int64) {
	must(t, d.Flush())
	c, err := d.Changes()
	must(t, err)
	for _, e := range c.Extents {
		n += e.End - e.Start
	}
	return n
}

// Changes reports what was written since the previous call, without free blocks and excluded files.
func TestChanges(t *testing.T) {
	s, image := Images{}, filepath.Join(tempDir(t), "image")
	if err := blocktrace.Supported(); err != nil {
		t.Skip(err)
	}
	dir := mounted(t, s, image, limit(200))
	write := func(name string, mebibytes int) { must(t, writeSynced(filepath.Join(dir, name), noise(mebibytes*mib))) }
	must(t, errors.Join(os.Mkdir(filepath.Join(dir, "run"), 0o700), os.Symlink(".", filepath.Join(dir, "link"))))
	write("deleted", 30)
	write("kept", 10)
	must(t, os.Remove(filepath.Join(dir, "deleted")))
	d, err := s.Read(image, "run", "link")
	must(t, err)
	defer d.Close()
	expect := func(what string, mebibytes int64) {
		t.Helper()
		if n := bytesIn(t, d); n < mebibytes*mib || n > (mebibytes+2)*mib {
			t.Errorf("%s: %d KiB have changed, want %d MiB", what, n>>10, mebibytes)
		}
	}
	expect("at first", 10)
	expect("idle", 0)
	write("new", 5)
	write("run/shm", 20)
	expect("with an excluded file", 5)
	must(t, os.Rename(filepath.Join(dir, "run/shm"), filepath.Join(dir, "moved")))
	expect("when that file has left the excluded directory", 20)
}

// An image without a limit has 1 TiB. Its copy must cost no more than its data and a little metadata, also when it
// returns to an earlier copy.
func TestCopyFollowsTheData(t *testing.T) {
	s, image := Images{}, filepath.Join(tempDir(t), "image")
	dir, data := mounted(t, s, image, runtime.Space{}), noise(2*mib)
	must(t, writeSynced(filepath.Join(dir, "data"), data))
	for _, most := range []int64{8 * mib, mib} {
		c := copyOf(t, s, nil, image)
		var sums, pass bytes.Buffer
		must(t, errors.Join(c.To.Checksums(t.Context(), &sums), c.From.Learn(&sums)))
		if _, err := c.From.Send(t.Context(), &pass, true); err != nil || int64(pass.Len()) > most {
			t.Errorf("the pass has %d KiB, want at most %d: %v", pass.Len()>>10, most>>10, err)
		}
		_, err := c.To.Receive(t.Context(), &pass)
		must(t, errors.Join(err, c.To.Sync(), c.Close()))
	}
	got, err := os.ReadFile(filepath.Join(mounted(t, s, image+".copy", runtime.Space{}), "data"))
	if err != nil || !bytes.Equal(got, data) {
		t.Errorf("the copy has other data: %v", err)
	}
}
