package diskview

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sort"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/rootfs/nested"
)

// fileID identifies a file among all disks of a container.
type fileID struct {
	mountPoint string
	inode      uint64
}

// disk is a disk of a container whose first report of changes leaves out the contents of known files.
type disk struct {
	runtime.DiskReader
	mountPoint string // relative to the view
	top        string // the directory of its file system that callers read
	image      string // the copy
	openLive   func() (*os.File, error)
	images     runtime.Storage
	known      Files
	needed     map[fileID]bool // never left out
	keepTimes  bool

	started bool
	omitted runtime.Extents // sorted and disjoint
	written runtime.Extents // since the first report
}

// Changes implements runtime.DiskReader.
func (d *disk) Changes() (runtime.Changes, error) {
	c, err := d.DiskReader.Changes()
	switch {
	case err != nil, c.Shared: // a copy that shares its blocks is complete
	case !d.started:
		// The files are examined after the report, so that a later report has every write to the blocks that are left
		// out.
		d.started = true
		d.omitted = d.knownBlocks()
		c.Extents = c.Extents.Without(d.omitted)
		err = d.findSpace(c.Extents)
	case c.All && len(d.omitted) > 0: // the trace has lost writes, so everything is copied
		err = d.findSpace(d.omitted)
		d.omitted = nil
	case len(d.omitted) > 0:
		for _, e := range c.Extents {
			if overlaps(d.omitted, e) {
				d.written = append(d.written, e)
			}
		}
	}
	return c, err
}

// walk visits the regular files that callers read, except those in the overlay's index.
func (d *disk) walk(root *os.File, live bool, visit func(file) error) error {
	err := walk(root, d.top, d.mountPoint, live, visit)
	if err != nil || d.top != upperDir || unix.Faccessat(int(root.Fd()), nested.Top, unix.F_OK, 0) == unix.ENOENT {
		return err
	}
	return walk(root, nested.Top, d.mountPoint, live, visit)
}

// knownBlocks returns the blocks of the live file system that hold known files. An error only makes the list shorter.
func (d *disk) knownBlocks() (blocks runtime.Extents) {
	if len(d.known) == 0 {
		return nil
	}
	root, err := d.openLive()
	if err != nil {
		return nil
	}
	defer root.Close()
	_ = d.walk(root, true, func(f file) error {
		if f.stat.Blocks == 0 || !d.known.has(f.path, &f.stat) || d.needed[fileID{d.mountPoint, f.stat.Ino}] {
			return nil
		}
		if len(blocks) >= blockcopy.MaxFileBlocks {
			return nil
		}
		open, err := f.open()
		if err != nil {
			return nil
		}
		defer open.Close()
		found, _ := blockcopy.FileBlocks(open)
		if unix.Fstat(int(open.Fd()), &f.stat) == nil && d.known.has(f.path, &f.stat) { // it may have changed meanwhile
			blocks = append(blocks, found...)
		}
		return nil
	})
	return blocks.Merged()
}

// changedSince returns the inode numbers of the live files that changed after a time.
func (d *disk) changedSince(t time.Time) (fstree.IDSet, error) {
	root, err := d.openLive()
	if err != nil {
		return nil, err
	}
	defer root.Close()
	changed := fstree.IDSet{}
	_ = d.walk(root, true, func(f file) error { // a layer that was never started has no files
		if f.changedSince(t) {
			changed.Add(fstree.InodeID(f.stat.Ino))
		}
		return nil
	})
	return changed, nil
}

// finish examines the copy that is mounted on dir. It returns errIncomplete if a file that is not known lacks contents.
// It gives a new ctime to the files that changed after at.settled, and adds those that may lack contents to absent.
func (d *disk) finish(ctx context.Context, dir string, at instant, absent map[inode]bool) (err error) {
	if d.keepTimes {
		return nil
	}
	var changed fstree.IDSet
	if !at.flushed { // fdatasync writes the contents of a file without its ctime, so the copy may have an old one
		if changed, err = d.changedSince(at.settled); err != nil {
			return err
		}
	}
	root, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	missing := d.omitted.Without(d.written)
	var incomplete error
	check := func(f file) error {
		if len(missing) == 0 {
			return nil
		}
		if d.known.has(f.path, &f.stat) {
			// It may have a second name that is not known.
			if f.stat.Blocks > 0 && !d.needed[fileID{d.mountPoint, f.stat.Ino}] {
				absent[inode{f.stat.Dev, f.stat.Ino}] = true
			}
			return nil
		}
		complete, err := isComplete(f, missing)
		if err == nil && !complete {
			d.needed[fileID{d.mountPoint, f.stat.Ino}] = true
			incomplete = errIncomplete
		}
		return err
	}
	visit := func(f file) error {
		if f.changedSince(at.settled) || changed.Has(fstree.InodeID(f.stat.Ino)) {
			if err := f.renewCtime(); err != nil {
				return err
			}
		}
		return errors.Join(check(f), ctx.Err())
	}
	linked := fstree.IDSet{}
	err = d.walk(root, false, func(f file) error {
		if f.stat.Nlink > 1 {
			linked.Add(fstree.InodeID(f.stat.Ino))
		}
		return visit(f)
	})
	if _, noIndex := os.Lstat(filepath.Join(dir, indexDir)); err == nil && d.top == upperDir && noIndex == nil {
		err = walk(root, indexDir, d.mountPoint, false, func(f file) error {
			if linked.Has(fstree.InodeID(f.stat.Ino)) {
				return nil
			}
			return visit(f)
		})
	}
	if err != nil {
		return fmt.Errorf("failed to examine the copy: %w", err)
	}
	return incomplete
}

func isComplete(f file, missing runtime.Extents) (bool, error) {
	open, err := f.open()
	if err != nil {
		return false, err
	}
	defer open.Close()
	blocks, complete := blockcopy.FileBlocks(open)
	for _, e := range blocks {
		complete = complete && !overlaps(missing, e)
	}
	return complete, nil
}

// overlaps reports whether e has a byte in common with sorted, disjoint extents.
func overlaps(sorted runtime.Extents, e runtime.Extent) bool {
	i := sort.Search(len(sorted), func(i int) bool { return sorted[i].End > e.Start })
	return i < len(sorted) && sorted[i].Start < e.End
}

// reserve is the number of bytes that a copy leaves free, because running containers may need them.
const reserve = 256 << 20

// findSpace evicts cached copies until the extents fit into the copy.
func (d *disk) findSpace(extents runtime.Extents) (err error) {
	_ = d.images.WithSpace(d.image, func() error {
		if err = checkSpace(d.image, extents); err != nil {
			return unix.ENOSPC
		}
		return nil
	})
	return err
}

// checkSpace refuses a copy of the extents that would fill the file system of dir.
func checkSpace(image string, extents runtime.Extents) error {
	image, err := filepath.EvalSymlinks(image) // it may lie in a storage pool
	if err != nil {
		return err
	}
	dir := filepath.Dir(image)
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return &os.PathError{Op: "statfs", Path: dir, Err: err}
	}
	need := int64(reserve)
	for _, e := range extents {
		need += e.End - e.Start
	}
	if free := int64(st.Bavail) * st.Bsize; need > free {
		return fmt.Errorf("the temporary copy needs %d MiB in %s, but only %d MiB are free; "+
			"free some space on this host, or migrate the container",
			need>>20, dir, free>>20)
	}
	return nil
}
