// Package directory is the storage pool that keeps each disk as an image: a regular file, attached to a loop device. It
// also has what only such files need, such as the reservation of their blocks.
//
// The one rule for callers: calls that change the same image must not overlap.
package directory

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

const (
	subdirectory = "vzcluster" // of the user's directory; holds the marker and the images
	imageSuffix  = ".img"
)

// Pool implements pool.Managed. The zero value is the pool runtime.LocalPool: the ID of a disk is the path of its
// image, and the pool cannot be listed or set up.
type Pool struct {
	definition pool.Definition
	dir        string
}

// New is the pool.Kind of pool.KindDir.
func New(d pool.Definition) pool.Managed {
	return Pool{definition: d, dir: filepath.Join(d.Source, subdirectory)}
}

// Path implements pool.Pool.
func (p Pool) Path(id string) string {
	if p.dir == "" {
		return id
	}
	return filepath.Join(p.dir, id+imageSuffix)
}

// whileAvailable calls do if the pool is available. A file that is missing because the disk was unmounted meanwhile is
// not reported as missing.
func (p Pool) whileAvailable(do func() error) error {
	if err := p.checkMarker(); err != nil {
		return err
	}
	err := do()
	if errors.Is(err, fs.ErrNotExist) {
		if gone := p.checkMarker(); gone != nil {
			return gone
		}
	}
	return err
}

// create has fill write a new image, and removes the image if that fails.
func (p Pool) create(id string, fill func(*os.File) error) error {
	return p.whileAvailable(func() error {
		if _, err := os.Lstat(p.Path(id)); err == nil {
			return &os.PathError{Op: "create", Path: p.Path(id), Err: fs.ErrExist}
		}
		f, err := openOrCreate(p.Path(id))
		if err != nil {
			return err
		}
		defer f.Close()
		if err := fill(f); err != nil {
			return errors.Join(err, os.Remove(f.Name()))
		}
		return p.syncDir()
	})
}

// syncDir makes the names of the images durable. In the local pool they are entries, which the caller syncs.
func (p Pool) syncDir() error {
	if p.dir == "" {
		return nil
	}
	return atomicfile.Sync(p.dir)
}

// Create implements pool.Pool.
func (p Pool) Create(_ context.Context, id string, size int64, reserve bool) error {
	return p.create(id, func(f *os.File) error { return allocate(f, size, reserve && !p.definition.Shared) })
}

// Clone implements pool.Pool. The original loses the guarantee of its reservation while the clone exists.
func (p Pool) Clone(_ context.Context, from, to string) error {
	return p.create(to, func(f *os.File) error {
		original, err := os.Open(p.Path(from))
		if err != nil {
			return err
		}
		defer original.Close()
		if err := clone(original, f); err != nil {
			return err
		}
		return f.Sync()
	})
}

// clone makes an empty file share all blocks of another one, or returns errors.ErrUnsupported.
func clone(from, to *os.File) error {
	if err := from.Sync(); err != nil { // ZFS clones only what it has written
		return err
	}
	size, err := from.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	err = blockcopy.Share(from, to, runtime.Extent{End: size})
	var errno unix.Errno
	errors.As(err, &errno)
	switch errno {
	case unix.EXDEV, unix.EINVAL, unix.ENOTTY, unix.EAGAIN: // EAGAIN: ZFS has got new writes
		return fmt.Errorf("%v: %w", err, errors.ErrUnsupported)
	}
	return err
}

// Open implements pool.Pool.
func (p Pool) Open(_ context.Context, id string, write bool) (*pool.Disk, error) {
	d := &pool.Disk{}
	open := os.Open
	if write {
		open = openLocked
		d.Release = func() error { return loop.Unlock(d.File) }
	}
	err := p.whileAvailable(func() (err error) {
		d.File, err = open(p.Path(id))
		return err
	})
	if err != nil {
		return nil, err
	}
	info, err := d.Stat()
	if err != nil {
		return nil, errors.Join(err, d.Close())
	}
	d.Size = info.Size()
	d.Reserved = IsReserved(d.Name())
	return d, nil
}

// openLocked opens an image that is not in use, and keeps it from being mounted until the file is closed.
func openLocked(image string) (*os.File, error) {
	f, err := os.OpenFile(image, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	if err := loop.Lock(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Attach implements pool.Pool.
func (p Pool) Attach(_ context.Context, id string, minor uint32) (dev *os.File, err error) {
	err = p.whileAvailable(func() (err error) {
		dev, err = loop.Attach(p.Path(id), loop.Options{Minor: minor})
		return err
	})
	return dev, err
}

// Device implements pool.Pool.
func (p Pool) Device(id string) (dev *os.File, err error) {
	err = p.whileAvailable(func() (err error) {
		dev, err = loop.Find(p.Path(id))
		return err
	})
	return dev, err
}

// Resize implements pool.Pool.
func (p Pool) Resize(_ context.Context, id string, size int64, reserve bool) error {
	return p.whileAvailable(func() error {
		f, err := os.OpenFile(p.Path(id), os.O_RDWR, 0)
		if err != nil {
			return err
		}
		defer f.Close()
		if err := allocate(f, size, reserve && !p.definition.Shared); err != nil {
			return err
		}
		dev, err := loop.Find(f.Name())
		if dev == nil {
			return err
		}
		defer dev.Close()
		if err := f.Sync(); err != nil { // the file system must not outgrow the size that a crash leaves
			return err
		}
		return os.NewSyscallError("LOOP_SET_CAPACITY", unix.IoctlSetInt(int(dev.Fd()), unix.LOOP_SET_CAPACITY, 0))
	})
}

// Remove implements pool.Pool.
func (p Pool) Remove(_ context.Context, id string) error {
	return p.whileAvailable(func() error {
		// The space of an image is free only when its device is detached, and the caller may need that space now.
		if f, err := openLocked(p.Path(id)); err == nil {
			f.Close()
		}
		if err := errors.Join(removeFile(p.Path(id)), removeFile(Incomplete(p.Path(id)))); err != nil {
			return err
		}
		return p.syncDir()
	})
}

// List implements pool.Pool.
func (p Pool) List(context.Context) (l pool.Listing, err error) {
	err = p.whileAvailable(func() error {
		var st unix.Statfs_t
		if err := unix.Statfs(p.dir, &st); err != nil {
			return &os.PathError{Op: "statfs", Path: p.dir, Err: err}
		}
		can := Known(p.dir)
		l = pool.Listing{Size: int64(st.Blocks) * st.Bsize, Reserves: can.Reserves, Clones: can.Clones}
		l.Reserves = l.Reserves && !p.definition.Shared // every generation of a disk shares its blocks
		if l.Available, err = Available(p.dir); err != nil {
			return err
		}
		l.Disks, err = p.disks(p.definition.Prefix())
		return err
	})
	return l, err
}

// disks returns the bytes that each image takes, by ID. It leaves out the IDs without a prefix.
func (p Pool) disks(prefix string) (map[string]int64, error) {
	files, err := os.ReadDir(p.dir)
	disks := map[string]int64{}
	for _, f := range files {
		id, isImage := strings.CutSuffix(f.Name(), imageSuffix)
		var st unix.Stat_t
		wanted := isImage && pool.ValidID(id) && strings.HasPrefix(id, prefix)
		if wanted && unix.Stat(p.Path(id), &st) == nil { // it may be deleted meanwhile
			disks[id] = st.Blocks * 512
		}
	}
	return disks, err
}
