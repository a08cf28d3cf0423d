package storage

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/blocktrace"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
)

// located is a runtime.DiskReader of this package.
type located interface{ place() place }

// idleDisk is a disk that nothing writes to.
type idleDisk struct {
	*blockcopy.File
	at place
}

func (d idleDisk) place() place { return d.at }

// Flush keeps the disk from being reported as changed again.
func (idleDisk) Flush() error { return nil }

// ReadIdle implements runtime.Storage.
func (s Images) ReadIdle(image string) (runtime.DiskReader, error) {
	d, err := s.readIdle(image)
	if err != nil {
		return nil, err
	}
	return d, nil
}

func (s Images) readIdle(image string) (idleDisk, error) {
	p, err := s.locate(image)
	if err != nil {
		return idleDisk{}, err
	}
	open := p.openDirect
	if p.isFile() {
		open = func() (*pool.Disk, error) { return p.open(false) }
	}
	d, err := open()
	if err != nil {
		return idleDisk{}, err
	}
	return idleDisk{blockcopy.NewFile(d.File, d.Size, func() (runtime.Extents, error) { return dataOf(d) }), p}, nil
}

// Copy implements runtime.Storage.
func (s Images) Copy(
	from runtime.DiskReader, to string, use runtime.CopyUse,
) (runtime.DiskReader, runtime.RawImage, error) {
	if disk, ok := from.(located); ok {
		original := disk.place()
		s = s.in(cmp.Or(s.chosen, original.Pool))
		if s.chosen == original.Pool && original.clones() {
			return s.clone(from, original, to)
		}
		if use.Temporary && !original.isFile() { // the copy would take the full size of the disk
			s = s.in(runtime.LocalPool)
		}
	}
	image, err := s.Write(to, from.Size(), runtime.Space{})
	if err != nil {
		return from, image, err
	}
	if shared, ok := s.share(from, to, use).(*sharedDisk); ok {
		return shared, image, nil
	}
	if err := s.admitCopy(from, to); err != nil {
		return from, runtime.RawImage{}, errors.Join(err, image.Close(), s.Remove(to))
	}
	return from, image, nil
}

// admitCopy refuses a full copy whose new image could not get the space for the files of a disk.
func (s Images) admitCopy(from runtime.DiskReader, to string) error {
	disk, ok := from.(located)
	if !ok {
		return nil
	}
	target, err := s.locate(to)
	if err != nil || target.hasAllSpace() {
		return err
	}
	d, err := disk.place().openDirect()
	if err != nil {
		return err
	}
	defer d.Close()
	used, _ := disk.place().used(d) // a disk that cannot be measured is still copied
	return s.WithSpace(to, func() error { return s.admit(to, used.Bytes) })
}

// hasAllSpace reports whether a disk needs no further space of its pool.
func (p place) hasAllSpace() bool {
	d, err := p.open(false)
	if err != nil {
		return false
	}
	defer d.Close()
	return d.Reserved
}

// clones reports whether a disk is copied by Pool.Clone. On XFS and Btrfs, share does that part by part instead.
func (p place) clones() bool {
	if p.shared {
		return true
	}
	if !p.isFile() {
		listing, err := p.pool.List(context.Background())
		return err == nil && listing.Clones
	}
	if blockcopy.FileSystem(p.path()) != "" || directory.IsReserved(p.path()) {
		return false
	}
	return directory.Known(filepath.Dir(p.path())).Clones
}

// clone begins a copy with a clone. The writes that the clone may lack are those that from reports later.
func (s Images) clone(
	from runtime.DiskReader, original place, to string,
) (runtime.DiskReader, runtime.RawImage, error) {
	var before runtime.Changes
	err := s.WithSpace(to, func() error { return s.admit(to, 0) })
	if err == nil {
		err = from.Flush()
	}
	if err == nil {
		before, err = from.Changes()
	}
	if err != nil {
		return from, runtime.RawImage{}, err
	}
	d := &clonedDisk{DiskReader: from, cloned: changeMapOf(from)}
	err = s.replace(to, func(p place) error { return p.cloneFrom(context.Background(), original.ID) })
	if errors.Is(err, errors.ErrUnsupported) {
		d.lacking = before.Extents
		d.cloned = runtime.ChangeMap{}
	} else if err != nil {
		return from, runtime.RawImage{}, err
	}
	if d.to, err = s.Write(to, from.Size(), runtime.Space{}); err != nil {
		return from, d.to, err
	}
	image := d.to
	image.Data = func() (runtime.Extents, error) { return nil, nil } // nothing is sent, so nothing is compared
	return d, image, nil
}

// cloneFrom creates the disk as a clone of another one in its pool.
func (p place) cloneFrom(ctx context.Context, id string) error {
	if err := p.pool.Clone(ctx, id, p.ID); err != nil {
		return err
	}
	return p.createNode()
}

// createNode opens a new clone once, which gives a block device its node.
func (p place) createNode() error {
	clone, err := p.open(false)
	if err != nil {
		return err
	}
	return clone.Close()
}

// clonedDisk is a DiskReader that writes its changes to its clone itself.
type clonedDisk struct {
	runtime.DiskReader
	to      runtime.RawImage
	lacking runtime.Extents   // what the first call copies too
	cloned  runtime.ChangeMap // from before the clone, which has each region that keeps its tag
	started bool
}

// changeMapOf returns the map of a disk, or the zero map.
func changeMapOf(d runtime.DiskReader) runtime.ChangeMap {
	if mapped, ok := d.(runtime.MappedReader); ok {
		return mapped.ChangeMap()
	}
	return runtime.ChangeMap{}
}

// Changes implements runtime.DiskReader.
func (d *clonedDisk) Changes() (runtime.Changes, error) {
	c, err := d.DiskReader.Changes()
	if err != nil {
		return c, err
	}
	parts := append(d.lacking, c.Extents...)
	d.lacking = nil
	if c.All { // the clone may have data where the disk has a hole
		data, err := d.to.Data()
		if err != nil {
			return c, err
		}
		parts = append(parts, data...).Without(changeMapOf(d.DiskReader).Same(d.cloned, d.Size()))
	}
	c.All = c.All || !d.started
	c.Shared = true
	d.started = true
	return c, withAligned(2*mib, func(buffer []byte) error {
		for _, e := range parts.Merged() {
			end := min(roundUp(e.End, blockSize), d.Size())
			for at := e.Start / blockSize * blockSize; at < end; at += mib {
				n := min(mib, end-at)
				if err := d.update(at, buffer[:n], buffer[mib:][:n]); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// update copies one part, unless the clone has it. An equal part keeps its shared blocks.
func (d *clonedDisk) update(offset int64, ours, theirs []byte) error {
	if _, err := d.ReadAt(ours, offset); err != nil {
		return err
	}
	if _, err := d.to.ReadAt(theirs, offset); err != nil || bytes.Equal(ours, theirs) {
		return err
	}
	_, err := d.to.WriteAt(ours, offset)
	return err
}

// WatchWrites implements runtime.Storage.
func (s Images) WatchWrites(images ...string) (stop func() time.Duration) {
	var devices []uint64
	for _, image := range images {
		dev, _ := s.device(image) // an image that cannot be opened has no device
		if dev == nil {
			continue
		}
		var st unix.Stat_t
		_ = unix.Fstat(int(dev.Fd()), &st) // cannot fail on an open device
		devices = append(devices, st.Rdev)
		dev.Close()
	}
	return blocktrace.WatchWaits(devices...)
}

// withAligned calls use with a buffer for direct I/O.
func withAligned(size int, use func([]byte) error) error {
	buffer, err := unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return os.NewSyscallError("mmap", err)
	}
	defer unix.Munmap(buffer)
	return use(buffer)
}
