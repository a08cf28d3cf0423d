package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/blocktrace"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
)

// disk implements runtime.DiskReader. It keeps the image mounted, so that all writes pass through one traced device.
type disk struct {
	*os.File          // the image
	root     *os.File // of its file system; nil after Unmount
	device   *os.File // keeps the image attached from the first Unmount on
	size     int64
	writes   *blocktrace.Tracker
	exclude  []string
	started  bool
	// deferred holds changes that lay in excluded files. They are reported once they no longer do.
	deferred runtime.Extents
}

// Read implements runtime.Storage.
func (s Images) Read(image string, exclude ...string) (_ runtime.DiskReader, err error) {
	d := &disk{exclude: exclude}
	defer func() {
		if err != nil {
			d.Close()
		}
	}()
	if d.root, err = s.Open(image); err != nil {
		return nil, err
	}
	if d.File, err = openDirect(image); err != nil {
		return nil, err
	}
	var file, root unix.Stat_t
	if err := unix.Fstat(int(d.Fd()), &file); err != nil {
		return nil, err
	}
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
	d.size = file.Size
	return d, nil
}

func (d *disk) Size() int64 { return d.size }

func (d *disk) Flush() error {
	if d.root == nil {
		return nil
	}
	if err := unix.Syncfs(int(d.root.Fd())); err != nil {
		return fmt.Errorf("failed to write the cached data of %s: %w", d.Name(), err)
	}
	return nil
}

func (d *disk) Changes() (runtime.Changes, error) {
	c, err := d.writes.Changes()
	if err != nil {
		return c, err
	}
	if info, err := d.Stat(); err != nil || info.Size() != d.size {
		return c, errors.Join(err, fmt.Errorf("%s was resized while it was copied; try again", d.Name()))
	}
	c.All = c.All || !d.started
	d.started = true
	if c.All {
		data, err := blockcopy.DataExtents(d.File)
		if err != nil {
			return c, err
		}
		// A block that is free now is written before it is used again, and the next call reports that write.
		c.Extents = data
		if d.root != nil && d.mayHaveUnused(data) {
			c.Extents = data.Without(freeExtents(d.root))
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
		if d.device, err = loop.Find(d.Name()); d.device == nil {
			return false, errors.Join(err, fmt.Errorf("%s was replaced while it was copied", d.Name()))
		}
	}
	if d.root != nil {
		d.root.Close()
		d.root = nil
	}
	if _, err := os.Stat(filepath.Join("/sys/fs/ext4", filepath.Base(d.device.Name()))); errors.Is(err,
		fs.ErrNotExist) {
		return true, nil
	}
	d.root, err = loop.OpenRoot(d.device, mountOptions(d.Name()))
	return false, err
}

func (d *disk) Close() (err error) {
	if d.writes != nil {
		err = d.writes.Close()
	}
	for _, f := range []*os.File{d.File, d.root, d.device} {
		if f != nil {
			err = errors.Join(err, f.Close())
		}
	}
	return err
}
