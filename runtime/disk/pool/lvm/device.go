package lvm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/disk/mapper"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// activate makes sure that a disk has its device node, and that its size is known.
func (p *Pool) activate(ctx context.Context, id string, d *state) error {
	if _, err := os.Stat(p.Path(id)); err == nil && d.size != 0 {
		return nil
	}
	s, err := p.survey(ctx)
	if err != nil {
		return err
	}
	v, err := p.find(s, id)
	if err != nil {
		return err
	}
	if v.Active != "1" {
		if err := change(ctx, "lvchange", "--activate", "y", "--ignoreactivationskip", p.volumePath(id)); err != nil {
			return p.unavailable(ctx, err)
		}
	}
	if _, err := os.Stat(p.Path(id)); err != nil { // the disk exists, so this must not match fs.ErrNotExist
		return p.unavailable(ctx, fmt.Errorf("%v; run 'vgmknodes %s'", err, p.group))
	}
	d.size = v.diskSize()
	return nil
}

// setWritable sets the permission of an active volume in LVM's metadata. It runs no command if nothing changes.
func (p *Pool) setWritable(ctx context.Context, id string, writable bool) error {
	f, err := os.Open(p.Path(id))
	if err != nil {
		return err
	}
	readOnly, err := unix.IoctlGetUint32(int(f.Fd()), unix.BLKROGET)
	f.Close()
	if err != nil || writable == (readOnly == 0) {
		return err
	}
	permission := "r"
	if writable {
		permission = "rw"
	}
	return change(ctx, "lvchange", "--permission", permission, p.volumePath(id))
}

// Protect implements pool.Protector.
func (p *Pool) Protect(ctx context.Context, id string) error {
	d := p.lock(id)
	defer d.Unlock()
	if err := p.activate(ctx, id, d); err != nil {
		return err
	}
	if err := whileInUse(ctx, func() error { return p.checkDetached(id) }); err != nil {
		return err
	}
	return p.setWritable(ctx, id, false)
}

// Open implements pool.Pool. The file may be longer than the disk.
func (p *Pool) Open(ctx context.Context, id string, write bool) (*pool.Disk, error) {
	d := p.lock(id)
	defer d.Unlock()
	if err := p.activate(ctx, id, d); err != nil {
		return nil, err
	}
	disk := &pool.Disk{Size: d.size, Reserved: p.thin == ""}
	var err error
	if write {
		disk.File, err = p.openLocked(ctx, id)
		disk.Release = func() error { return loop.Unlock(disk.File) }
	} else {
		disk.File, err = os.Open(p.Path(id))
	}
	if err != nil {
		return nil, err
	}
	// The page cache of the volume has not seen the writes through the front device.
	if err := unix.IoctlSetInt(int(disk.Fd()), unix.BLKFLSBUF, 0); err != nil {
		return nil, errors.Join(&os.PathError{Op: "flush", Path: disk.Name(), Err: err}, disk.Close())
	}
	if p.thin != "" {
		disk.Data = func() (runtime.Extents, error) { return p.thinData(id, disk) }
	}
	return disk, nil
}

func (p *Pool) openLocked(ctx context.Context, id string) (*os.File, error) {
	if err := whileInUse(ctx, func() error { return p.checkDetached(id) }); err != nil {
		return nil, err
	}
	if err := p.setWritable(ctx, id, true); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(p.Path(id), os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	if err := loop.Lock(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// writeCache writes the page cache of a block device. Unlike Sync, it does not wait for the cache of the hardware.
func writeCache(f *os.File) error {
	if err := unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT); err != nil {
		return &os.PathError{Op: "write", Path: f.Name(), Err: err}
	}
	return nil
}

// checkDetached returns loop.ErrInUse while a front device or a mount holds the volume of a disk.
func (p *Pool) checkDetached(id string) error {
	if err := mapper.Detach(p.frontName(id)); err != nil { // after a crash, nothing else would remove it
		return err
	}
	f, err := os.OpenFile(p.Path(id), os.O_RDONLY|unix.O_EXCL, 0)
	switch {
	case errors.Is(err, unix.EBUSY):
		return fmt.Errorf("%s: %w", p.Path(id), loop.ErrInUse)
	case errors.Is(err, fs.ErrNotExist): // it is not active
		return nil
	case err != nil:
		return err
	}
	return f.Close()
}

// checkUnlocked returns loop.ErrInUse while a writer holds the lock of a volume.
func checkUnlocked(f *os.File) error {
	holder := unix.Flock_t{Type: unix.F_WRLCK}
	if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &holder); err != nil || holder.Type == unix.F_UNLCK {
		return err
	}
	return fmt.Errorf("%s: %w", f.Name(), loop.ErrInUse)
}

// whileInUse repeats a check for a few seconds, because the mounts of a container outlast its last process.
func whileInUse(ctx context.Context, check func() error) error {
	for deadline := time.Now().Add(5 * time.Second); ; {
		err := check()
		if !errors.Is(err, loop.ErrInUse) || time.Now().After(deadline) {
			return err
		}
		if err := wait.Sleep(ctx, 5*time.Millisecond); err != nil {
			return err
		}
	}
}

// Attach implements pool.Pool.
func (p *Pool) Attach(ctx context.Context, id string, minor uint32) (*os.File, error) {
	d := p.lock(id)
	defer d.Unlock()
	if err := p.activate(ctx, id, d); err != nil {
		return nil, err
	}
	if err := p.setWritable(ctx, id, true); err != nil {
		return nil, err
	}
	f, err := os.Open(p.Path(id)) // udev would examine a volume that was open for writing
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if err := whileInUse(ctx, func() error { return checkUnlocked(f) }); err != nil {
		return nil, err
	}
	// The front device does not see what a writer has left in the page cache of the volume.
	if err := writeCache(f); err != nil {
		return nil, err
	}
	return mapper.Attach(p.frontName(id), f.Name(), d.size, minor)
}

// Device implements pool.Pool.
func (p *Pool) Device(id string) (*os.File, error) { return mapper.Find(p.frontName(id)) }

// clear makes a volume read as zeros from an offset to its end, durably.
func (p *Pool) clear(ctx context.Context, id string, from int64) error {
	f, err := os.OpenFile(p.Path(id), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	end, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	dirty := runtime.Extents{{Start: from, End: end}}
	if p.thin != "" {
		// A discard frees only whole chunks, and the kernel skips some if their size is no power of two.
		if err := onRanges(ctx, f, unix.BLKDISCARD, dirty, 64<<30); err != nil {
			return err
		}
		if dirty, err = p.mappedWithin(ctx, id, dirty); err != nil {
			return err
		}
	}
	if err := onRanges(ctx, f, unix.BLKZEROOUT, dirty, 256<<20); err != nil {
		return err
	}
	return f.Sync()
}

// onRanges applies an ioctl that clears bytes, in steps between which the context can end it.
func onRanges(ctx context.Context, f *os.File, request uintptr, ranges runtime.Extents, step int64) error {
	for _, r := range ranges {
		for from := r.Start; from < r.End; from += step {
			if err := ctx.Err(); err != nil {
				return err
			}
			part := [2]int64{from, min(step, r.End-from)}
			_, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), request, uintptr(unsafe.Pointer(&part)))
			if errno != 0 {
				return &os.PathError{Op: "clear", Path: f.Name(), Err: errno}
			}
		}
	}
	return nil
}
