// Package storage manages the disk images of one host: private layers, volumes and snapshots. Each image is a regular
// file with an ext4 file system, mounted through a loop device. The size of the file system is the limit of the
// container, and a copy of the blocks keeps every inode number.
//
// The package does not interpret the files in an image. The one rule for callers: calls that change the same image
// must not overlap.
package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"golang.org/x/sync/singleflight"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// Images implements runtime.Storage. The zero value reserves space and logs nothing.
type Images struct {
	// Thin makes images take space on the host only as they are written.
	Thin bool
	// Untraced switches off the tracing of writes, so that each pass of a copy reads the whole image.
	Untraced bool
	Log      *slog.Logger
}

var _ runtime.Storage = Images{}

func (s Images) log() *slog.Logger {
	if s.Log == nil {
		return slog.New(slog.DiscardHandler)
	}
	return s.Log
}

// incomplete names the file that replaces an image once it is complete.
func incomplete(image string) string { return image + ".new" }

// creating lets concurrent calls of Create share one image. A second one would replace the first, with its data.
var creating singleflight.Group

// Create implements runtime.Storage.
func (s Images) Create(image string, limit runtime.Space) error {
	_, err, _ := creating.Do(image, func() (any, error) { return nil, s.create(image, limit) })
	return err
}

func (s Images) create(image string, limit runtime.Space) error {
	if _, err := os.Lstat(image); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := checkMinimum(limit); err != nil {
		return err
	}
	return replace(image, func(f *os.File) error {
		if err := s.allocate(f, newLayout(limit).size(limit), limit); err != nil {
			return err
		}
		return format(f.Name(), limit)
	})
}

// replace has build fill a new file, and then renames that file to image. A crash leaves the old or the new image.
func replace(image string, build func(*os.File) error) error {
	if err := os.Remove(incomplete(image)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := openOrCreate(incomplete(image))
	if err != nil {
		return err
	}
	defer f.Close()
	if err = build(f); err == nil {
		err = f.Sync()
	}
	if err == nil {
		err = os.Rename(f.Name(), image)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return syncParents(image)
}

// syncParents makes the name of an image durable. The two directories above it may be new as well.
func syncParents(path string) error {
	dir := filepath.Dir(path)
	return atomicfile.Sync(dir, filepath.Dir(dir), filepath.Dir(filepath.Dir(dir)))
}

// Mount implements runtime.Storage.
func (s Images) Mount(image, dir string, minor uint32, limit runtime.Space) error {
	dev, err := s.attach(image, minor)
	if err != nil && !errors.Is(err, runtime.ErrDeviceTaken) && !errors.Is(err, loop.ErrInUse) {
		return runtime.MountError{Err: err}
	} else if err != nil {
		return err
	}
	defer dev.Close()
	if err := unix.Mount(dev.Name(), dir, "ext4", unix.MS_NODEV, mountOptions(image)); err != nil {
		return explainMount(image, err)
	}
	if err := enforce(dir, limit.Bytes); err != nil {
		return errors.Join(err, loop.Unmount(dir))
	}
	return nil
}

// attach repairs an unused image in which the kernel has found errors, and returns its device.
func (s Images) attach(image string, minor uint32) (*os.File, error) {
	if err := repair(image); errors.Is(err, fs.ErrNotExist) {
		return nil, err
	} else if err != nil {
		s.log().Warn("failed to repair a disk image; stop its container and run e2fsck on it", "image", image,
			"error", err)
	}
	return loop.Attach(image, loop.Options{Minor: minor})
}

func explainMount(image string, err error) error {
	if free, _ := available(filepath.Dir(image)); free == 0 && !isReserved(image) { // the kernel reports an I/O error
		err = errors.Join(err, unix.ENOSPC)
	}
	return runtime.MountError{Err: fmt.Errorf("failed to mount %s: %w", image, err)}
}

// Unmount implements runtime.Storage.
func (Images) Unmount(dir string) error {
	var st unix.Stat_t
	if unix.Stat(dir, &st) == nil && unix.Major(st.Dev) == loopMajor && unix.Minor(st.Dev) >= loop.FirstMinor {
		defer func() { go loop.Prune() }() // removing a device takes tens of milliseconds
	}
	return loop.Unmount(dir)
}

const loopMajor = 7

// Device implements runtime.Storage.
func (Images) Device(image string) uint32 {
	dev, _ := loop.Find(image) // an image that cannot be opened has no device
	if dev == nil {
		return 0
	}
	defer dev.Close()
	return loop.Minor(dev)
}

// DeviceFree implements runtime.Storage.
func (Images) DeviceFree(minor uint32) bool { return loop.Free(minor) }

// Open implements runtime.Storage.
func (s Images) Open(image string) (*os.File, error) {
	dev, err := s.attach(image, 0)
	if err != nil {
		return nil, err
	}
	defer dev.Close()
	root, err := loop.OpenRoot(dev, mountOptions(image))
	if err != nil {
		return nil, explainMount(image, err)
	}
	return root, nil
}

// Usage implements runtime.Storage. After a crash, the counts of an image are out of date until it is mounted again.
func (Images) Usage(image string) (u runtime.DiskUsage, err error) {
	var file unix.Stat_t
	if err := unix.Stat(image, &file); err != nil {
		return u, &os.PathError{Op: "stat", Path: image, Err: err}
	}
	u.Own = file.Blocks * 512
	dev, err := loop.Find(image)
	if err != nil {
		return u, err
	}
	if dev == nil {
		sb, err := readSuperblock(image)
		u.Space = sb.used
		return u, err
	}
	defer dev.Close()
	root, err := loop.OpenRoot(dev, mountOptions(image))
	if err != nil {
		return u, fmt.Errorf("failed to measure %s: %w", image, err)
	}
	defer root.Close()
	var st unix.Statfs_t
	err = unix.Fstatfs(int(root.Fd()), &st)
	u.Bytes = int64(st.Blocks-st.Bfree) * st.Bsize
	u.Files = int64(st.Files - st.Ffree)
	return u, os.NewSyscallError("statfs", err)
}

// Write implements runtime.Storage.
func (s Images) Write(image string, size int64, limit runtime.Space) (runtime.RawImage, error) {
	if size <= 0 || size%mib != 0 {
		return runtime.RawImage{}, fmt.Errorf("%d bytes is not a valid size for the disk image %s", size, image)
	}
	if s.reserves(limit) {
		if err := stopCopyOnWrite(image); err != nil { // Shortfall reports it
			s.log().Warn("failed to reserve the space of a disk image", "image", image, "error", err)
		}
	}
	f, err := openOrCreate(image)
	if err != nil {
		return runtime.RawImage{}, err
	}
	if err = loop.Lock(f); err == nil {
		err = s.allocate(f, size, limit)
	}
	if err == nil {
		err = syncParents(image)
	}
	if err != nil {
		return runtime.RawImage{}, errors.Join(err, f.Close())
	}
	return runtime.RawImage{File: f, Release: func() error { return loop.Unlock(f) }, Reserved: s.reserves(limit)}, nil
}

// Rename implements runtime.Storage.
func (Images) Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return atomicfile.Sync(filepath.Dir(to), filepath.Dir(from))
}

// ChangeMap implements runtime.Storage.
func (Images) ChangeMap(string) runtime.ChangeMap { return runtime.ChangeMap{} }

// Remove implements runtime.Storage.
func (Images) Remove(image string) error {
	// The space of an image is free only when its device is detached, and the caller may need that space now.
	if f, err := openLocked(image); err == nil {
		f.Close()
	}
	for _, name := range []string{image, incomplete(image)} {
		if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
