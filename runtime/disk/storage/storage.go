// Package storage manages the disks of one host: private layers, volumes and snapshots. Each has an ext4 file system,
// whose size is the limit of the container, and a copy of the blocks keeps every inode number. A disk lies in a storage
// pool. Callers name it by its entry in the data directory: the image itself, or a link to a disk of another pool.
//
// The package does not interpret the files in an image. The one rule for callers: calls that change the same image
// must not overlap.
package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"golang.org/x/sync/singleflight"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/changes"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// Images implements runtime.Storage. The zero value reserves space and logs nothing.
type Images struct {
	// Thin makes images take space on the host only as they are written.
	Thin bool
	// Untraced switches off the tracing of writes, so that each pass of a copy reads the whole image.
	Untraced bool
	Catalog  *Catalog       // nil: the host has only the local pool
	Changes  *changes.Store // nil: every copy compares checksums
	Spare    *Spare         // nil: nothing gives way
	Log      *slog.Logger

	chosen string // the pool given to In, if any
}

var _ runtime.Storage = Images{}

func (s Images) log() *slog.Logger {
	if s.Log == nil {
		return slog.New(slog.DiscardHandler)
	}
	return s.Log
}

// creating lets concurrent calls of Create share one image. A second one would replace the first, with its data.
var creating singleflight.Group

// Create implements runtime.Storage.
func (s Images) Create(image string, limit runtime.Space) error {
	_, err, _ := creating.Do(image, func() (any, error) {
		return nil, s.WithSpace(image, func() error { return s.create(image, limit) })
	})
	return err
}

func (s Images) create(image string, limit runtime.Space) error {
	if _, err := os.Lstat(image); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := checkMinimum(limit); err != nil {
		return err
	}
	if err := s.admit(image, 0); err != nil {
		return err
	}
	return s.replace(image, func(p place) error { return p.createEmpty(limit, s.reserves(limit)) })
}

// CreateSparse implements runtime.Storage.
func (s Images) CreateSparse(image string, limit runtime.Space) error {
	_, err, _ := creating.Do(image, func() (any, error) {
		if _, err := os.Lstat(image); !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		return nil, s.in(runtime.LocalPool).replace(image, func(p place) error {
			size := newLayout(limit).size(limit)
			if err := p.pool.Create(context.Background(), p.ID, 0, false); err != nil { // it would refuse any size
				return err
			}
			if err := os.Truncate(p.path(), size); err != nil {
				return err
			}
			return format(p.path(), size, limit)
		})
	})
	return err
}

// createEmpty creates the disk with an empty file system.
func (p place) createEmpty(limit runtime.Space, reserve bool) error {
	size := newLayout(limit).size(limit)
	if err := p.pool.Create(context.Background(), p.ID, size, reserve); err != nil {
		return err
	}
	return format(p.path(), size, limit)
}

// Mount implements runtime.Storage.
func (s Images) Mount(image, dir string, minor uint32, limit runtime.Space) error {
	err := s.mount(image, minor, func(dev *os.File, options string) error {
		return unix.Mount(dev.Name(), dir, "ext4", unix.MS_NODEV, options)
	})
	busy := errors.Is(err, runtime.ErrDeviceTaken) || errors.Is(err, loop.ErrInUse)
	intact := busy || errors.Is(err, pool.ErrUnavailable)
	if err != nil && !intact && !errors.As(err, new(runtime.MountError)) {
		return runtime.MountError{Err: err}
	} else if err != nil {
		return err
	}
	if err := enforce(dir, limit.Bytes); err != nil {
		return errors.Join(err, s.Unmount(dir))
	}
	return nil
}

// mount calls do with the device of an image and its mount options. Every first mount goes through it. It repairs an
// unused image in which the kernel has found errors.
func (s Images) mount(image string, minor uint32, do func(dev *os.File, options string) error) error {
	p, err := s.locate(image)
	if err != nil {
		return err
	}
	d, err := p.open(false)
	if err != nil {
		return err
	}
	d.Close()
	if err := s.announceMount(image); err != nil {
		s.log().Warn("failed to compare a disk with its mark before a mount", "image", image, "error", err)
	}
	if err := p.repair(); err != nil {
		s.log().Warn("failed to repair a disk image; stop its container and run e2fsck on it", "image", p.path(),
			"error", err)
	}
	attach := func() (*os.File, error) { return p.pool.Attach(context.Background(), p.ID, minor) }
	return s.Changes.Mount(p.path(), attach, func(dev *os.File) error {
		err := s.asOwnMount(image, func() error { return do(dev, mountOptions(d.Reserved)) })
		if err == nil {
			return nil
		}
		if !d.Reserved && p.needSpace(1) != nil { // the kernel reports an I/O error
			err = errors.Join(err, unix.ENOSPC)
		}
		return runtime.MountError{Err: fmt.Errorf("failed to mount %s: %w", image, err)}
	})
}

// Unmount implements runtime.Storage.
func (s Images) Unmount(dir string) error {
	var st unix.Stat_t
	if unix.Stat(dir, &st) == nil && unix.Major(st.Dev) == loopMajor && unix.Minor(st.Dev) >= loop.FirstMinor {
		defer func() { go loop.Prune() }() // removing a device takes tens of milliseconds
	}
	return s.Changes.Unmount(st.Dev, func() error { return loop.Unmount(dir) })
}

const loopMajor = 7

// Device implements runtime.Storage.
func (s Images) Device(image string) uint32 {
	dev, _ := s.device(image) // an image that cannot be opened has no device
	if dev == nil {
		return 0
	}
	defer dev.Close()
	return loop.Minor(dev)
}

// DeviceFree implements runtime.Storage.
func (Images) DeviceFree(minor uint32) bool { return loop.Free(minor) }

// device returns the open device of an image that is in use, or nil.
func (s Images) device(image string) (*os.File, error) {
	p, err := s.locate(image)
	if err != nil {
		return nil, err
	}
	return p.pool.Device(p.ID)
}

// Open implements runtime.Storage.
func (s Images) Open(image string) (*os.File, error) {
	root, err := s.openRoot(image)
	if err == nil {
		s.Changes.AwaitUnmount(deviceOf(root))
	}
	return root, err
}

// openRoot is Open for a caller that passes the end of the mount to changes.Store.Unmount.
func (s Images) openRoot(image string) (root *os.File, err error) {
	err = s.mount(image, 0, func(dev *os.File, options string) (err error) {
		root, err = loop.OpenRoot(dev, options)
		return err
	})
	return root, err
}

// Usage implements runtime.Storage. After a crash, the counts of an image are out of date until it is mounted again.
func (s Images) Usage(image string) (u runtime.DiskUsage, err error) {
	p, err := s.locate(image)
	if err != nil {
		return u, err
	}
	d, err := p.openDirect()
	if err != nil {
		return u, err
	}
	defer d.Close()
	u.Space, err = p.used(d)
	var file unix.Stat_t
	switch {
	case p.isFile() && unix.Fstat(int(d.Fd()), &file) == nil:
		u.Own = file.Blocks * 512
	case d.Reserved:
		u.Own = d.Size
	default: // only a listing of the whole pool would tell more
		u.Own = u.Bytes
	}
	return u, err
}

// used measures the files on an open disk.
func (p place) used(d *pool.Disk) (u runtime.Space, err error) {
	dev, err := p.pool.Device(p.ID)
	if err != nil {
		return u, err
	}
	if dev == nil {
		sb, err := readSuperblock(d)
		return sb.used, err
	}
	defer dev.Close()
	root, err := openMounted(dev, d.Reserved)
	if err != nil { // it was just unmounted, or it has become read-only, or its pool has
		sb, err := readSuperblock(d)
		return sb.used, err
	}
	defer root.Close()
	var st unix.Statfs_t
	err = unix.Fstatfs(int(root.Fd()), &st)
	u.Bytes = int64(st.Blocks-st.Bfree) * st.Bsize
	u.Files = int64(st.Files - st.Ffree)
	return u, os.NewSyscallError("statfs", err)
}

// isMounted reports whether the file system on a device is mounted. A device can outlast its last mount.
func isMounted(dev *os.File) bool {
	_, err := os.Stat(filepath.Join("/sys/fs/ext4", kernelName(dev)))
	return !errors.Is(err, fs.ErrNotExist)
}

// openMounted opens the root of a mounted file system. A first mount would write to the image.
func openMounted(dev *os.File, reserved bool) (*os.File, error) {
	if !isMounted(dev) {
		return nil, fmt.Errorf("%s is not mounted", dev.Name())
	}
	return loop.OpenRoot(dev, mountOptions(reserved))
}

// Write implements runtime.Storage.
func (s Images) Write(image string, size int64, limit runtime.Space) (raw runtime.RawImage, err error) {
	err = s.WithSpace(image, func() (err error) {
		raw, err = s.write(image, size, limit)
		return err
	})
	return raw, err
}

func (s Images) write(image string, size int64, limit runtime.Space) (runtime.RawImage, error) {
	if size <= 0 || size%mib != 0 {
		return runtime.RawImage{}, fmt.Errorf("%d bytes is not a valid size for the disk image %s", size, image)
	}
	p, created, err := s.findOrCreate(image, size, limit)
	if err != nil {
		return runtime.RawImage{}, err
	}
	s.Thin = s.Thin || p.shared
	if s.reserves(limit) {
		if err := p.stopCopyOnWrite(); err != nil { // Shortfall reports it
			s.log().Warn("failed to reserve the space of a disk image", "image", image, "error", err)
		}
	}
	var d *pool.Disk
	err = s.Changes.Keep(p.path(), func() (err error) { // it makes a protected device writable
		d, err = p.open(true)
		return err
	})
	if err != nil {
		return runtime.RawImage{}, err
	}
	resize := func(size int64) error {
		d.Size = size
		return s.Changes.Keep(p.path(), func() error { return p.resize(size, s.reserves(limit)) })
	}
	if err = resize(size); err == nil {
		err = syncParents(image)
	}
	if err != nil {
		return runtime.RawImage{}, errors.Join(err, d.Close())
	}
	raw := runtime.RawImage{File: d.File, Size: size, Release: d.Release, Resize: resize, Reserved: s.reserves(limit)}
	raw.Data = func() (runtime.Extents, error) { return dataOf(d) }
	raw.Record = changes.Copy{Store: s.Changes, Image: d.File}
	raw.Blank = created && !p.isFile()
	if p.isFile() && !directory.IsReserved(p.path()) {
		raw.NeedSpace = func(bytes int64) error {
			return s.in(p.Pool).WithSpace(image, func() error { return p.needSpace(bytes) })
		}
	}
	if p.Pool != runtime.LocalPool {
		raw.Beside = func(other string, size int64) (runtime.RawImage, error) {
			return s.in(p.Pool).Write(other, size, runtime.Space{})
		}
	}
	return raw, nil
}

// findOrCreate returns the disk of an entry. It creates one of zeros if there is none, or none in the chosen pool.
func (s Images) findOrCreate(image string, size int64, limit runtime.Space) (p place, created bool, err error) {
	p, err = s.locate(image)
	if err != nil && s.chosen == "" {
		return p, false, err
	}
	if s = s.in(cmp.Or(s.chosen, p.Pool)); s.chosen == p.Pool {
		if _, err := s.Stat(image); !errors.Is(err, fs.ErrNotExist) {
			return p, false, err
		}
	}
	if err := s.admit(image, 0); err != nil {
		return p, false, err
	}
	err = s.replace(image, func(p place) error {
		return p.pool.Create(context.Background(), p.ID, size, s.reserves(limit))
	})
	if err == nil {
		p, err = s.locate(image)
	}
	return p, true, err
}

// Rename implements runtime.Storage.
func (s Images) Rename(from, to string) error {
	return s.releasing(to, func() error {
		if _, err := os.Lstat(from); err != nil { // the other image stays, and needs its mark
			return err
		}
		if err := removeMarks(from, to); err != nil {
			return err
		}
		s.Changes.Forget(to)
		if err := s.Changes.Keep(from, func() error { return os.Rename(from, to) }); err != nil {
			return err
		}
		return atomicfile.Sync(filepath.Dir(to), filepath.Dir(from))
	})
}

// ChangeMap implements runtime.Storage.
func (s Images) ChangeMap(image string) runtime.ChangeMap {
	p, err := s.locate(image)
	if err != nil {
		return runtime.ChangeMap{}
	}
	d, err := p.open(false)
	if err != nil {
		return runtime.ChangeMap{}
	}
	defer d.Close()
	return s.Changes.Map(d.File)
}

// Remove implements runtime.Storage.
func (s Images) Remove(image string) error {
	s.Changes.Forget(image)
	if err := removeMarks(image); err != nil {
		return err
	}
	target, err := targetOf(image)
	if err != nil {
		return err
	}
	if target == "" {
		return directory.Pool{}.Remove(context.Background(), image)
	}
	return s.Catalog.deleteUnlessLinked(image, target, func() error {
		if err := os.Remove(image); err != nil {
			return err
		}
		return atomicfile.Sync(filepath.Dir(image))
	})
}
