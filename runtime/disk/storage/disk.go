package storage

import (
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blocktrace"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
)

// disk implements runtime.DiskReader. It keeps the image mounted, so that all writes pass through one traced device.
type disk struct {
	*os.File          // the image
	root     *os.File // of its file system; nil after Unmount
	device   *os.File // keeps the image attached from the first Unmount on
	size     int64
	images   Images
	at       place
	opened   *pool.Disk // has File
	writes   *blocktrace.Tracker
	exclude  []string
	started  bool
	// deferred holds changes that lay in excluded files. They are reported once they no longer do.
	deferred runtime.Extents
}

// Read implements runtime.Storage.
func (s Images) Read(image string, exclude ...string) (_ runtime.DiskReader, err error) {
	d := &disk{exclude: exclude, images: s}
	defer func() {
		if err != nil {
			d.Close()
		}
	}()
	d.root, err = s.openRoot(image)
	if errors.Is(err, unix.EROFS) {
		return s.readUnmounted(image)
	} else if err != nil {
		return nil, err
	}
	if d.at, err = s.locate(image); err != nil {
		return nil, err
	}
	if d.opened, err = d.at.openDirect(); err != nil {
		return nil, err
	}
	d.File = d.opened.File
	var root unix.Stat_t
	if err := unix.Fstat(int(d.root.Fd()), &root); err != nil {
		return nil, err
	}
	track := blocktrace.New
	if s.Untraced {
		track = blocktrace.NewCounting
	}
	if d.writes, err = track(root.Dev); err != nil {
		return nil, err
	}
	if err := d.writes.Untraced(); err != nil {
		s.log().Warn("failed to trace the writes to a disk image; it is read completely while its container is frozen",
			"image", image, "error", err)
	}
	d.size = d.opened.Size
	return d, nil
}

func (d *disk) Size() int64 { return d.size }

func (d *disk) place() place { return d.at }

// ReadIdle implements runtime.IdleOpener.
func (d *disk) ReadIdle(image string) (runtime.DiskReader, error) { return d.images.ReadIdle(image) }

// currentSize returns the size that the disk has now.
func (d *disk) currentSize() (int64, error) {
	if d.at.isFile() {
		return d.Seek(0, io.SeekEnd)
	}
	now, err := d.at.open(false)
	if err != nil {
		return 0, err
	}
	return now.Size, now.Close()
}

// ChangeMap implements runtime.MappedReader.
func (d *disk) ChangeMap() runtime.ChangeMap {
	if len(d.exclude) > 0 { // the copy lacks data that the tags stand for
		return runtime.ChangeMap{}
	}
	return d.images.Changes.Map(d.File)
}

// ResetChangeMap implements runtime.MappedReader.
func (d *disk) ResetChangeMap() { d.images.Changes.Reset(d.File) }

func (d *disk) Flush() error {
	if d.root == nil {
		return nil
	}
	if err := unix.Syncfs(int(d.root.Fd())); err != nil {
		if errors.Is(err, unix.EIO) && hostFull(d.Name()) { // a loop device turns EDQUOT into EIO
			err = errors.Join(err, unix.ENOSPC)
		}
		return fmt.Errorf("failed to write the cached data of %s: %w", d.Name(), err)
	}
	return nil
}

func (d *disk) Changes() (runtime.Changes, error) {
	c, err := d.writes.Changes()
	if err != nil {
		return c, err
	}
	if size, err := d.currentSize(); err != nil || size != d.size {
		return c, errors.Join(err, fmt.Errorf("%s was resized while it was copied; try again", d.Name()))
	}
	c.All = c.All || !d.started
	d.started = true
	if c.All {
		data, err := dataOf(d.opened)
		if err != nil {
			return c, err
		}
		// A block that is free now is written before it is used again, and the next call reports that write.
		c.Extents = data
		c.Unused = nil
		if d.root != nil && d.mayHaveUnused(data) {
			c.Extents = data.Without(freeExtents(d.root))
			c.Unused = data.Without(c.Extents)
		}
	}
	changed := append(c.Extents, d.deferred...)
	if d.root != nil && len(d.exclude) > 0 && len(changed) > 0 {
		c.Extents = changed.Without(fileExtents(d.root, d.exclude))
		d.deferred = changed.Without(c.Extents)
	}
	return c, nil
}

// mayHaveUnused reports whether a list of the free blocks is worth its cost. The kernel loads the bitmap of every block
// group for it, which takes about as long as copying 16 KiB for each group.
func (d *disk) mayHaveUnused(data runtime.Extents) bool {
	var st unix.Statfs_t
	if unix.Fstatfs(int(d.root.Fd()), &st) != nil {
		return true
	}
	return data.Length()-int64(st.Blocks-st.Bfree)*st.Bsize > d.size/maxGroupSize*(16<<10)
}

// Unmount implements runtime.Unmounter.
func (d *disk) Unmount() (_ bool, err error) {
	if d.device == nil {
		if d.device, err = d.at.pool.Device(d.at.ID); d.device == nil {
			return false, errors.Join(err, fmt.Errorf("%s was replaced while it was copied", d.Name()))
		}
	}
	_ = d.closeRoot()
	if !isMounted(d.device) {
		return true, nil
	}
	attach := func() (*os.File, error) { return os.Open(d.device.Name()) }
	return false, d.images.Changes.Mount(d.Name(), attach, func(dev *os.File) (err error) {
		d.root, err = loop.OpenRoot(dev, mountOptions(d.opened.Reserved))
		return err
	})
}

// closeRoot gives up the reader's mount (idempotent).
func (d *disk) closeRoot() error {
	root := d.root
	if root == nil {
		return nil
	}
	d.root = nil
	return d.images.Changes.Unmount(deviceOf(root), root.Close)
}

// deviceOf returns the number of the device that an open file lies on.
func deviceOf(f *os.File) uint64 {
	var st unix.Stat_t
	_ = unix.Fstat(int(f.Fd()), &st) // 0 names no device
	return st.Dev
}

func (d *disk) Close() (err error) {
	if d.writes != nil {
		err = d.writes.Close()
	}
	err = errors.Join(err, d.closeRoot())
	for _, f := range []*os.File{d.File, d.device} {
		if f != nil {
			err = errors.Join(err, f.Close())
		}
	}
	return err
}
