package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
)

// shareUnit is the unit in which blocks are shared, in bytes. It equals the unit in which a migration compares images.
const shareUnit = 32 << 10

// share returns the disk to read for a copy of from to an empty image. If the two can share blocks without breaking a
// reservation, that disk fills the copy itself.
func (s Images) share(from runtime.DiskReader, to string, use runtime.CopyUse) runtime.DiskReader {
	disk, ok := from.(located)
	kind := blockcopy.FileSystem(to)
	if !ok || kind == "" || disk.place().shared {
		return from
	}
	original := disk.place().path()
	d := &sharedDisk{DiskReader: from, images: s, reserved: directory.IsReserved(original) || s.reserves(use.Limit)}
	// Only XFS can end the sharing of a file in use. For a temporary copy that would cost more than it has saved.
	canSeparate := kind == runtime.XFS && !use.Temporary
	if d.reserved && !canSeparate {
		return from
	}
	if err := d.open(original, to); err != nil {
		s.log().Info("copying a disk image, because its blocks cannot be shared", "image", original, "reason", err)
		d.from.Close()
		d.to.Close()
		return from
	}
	return d
}

// sharedDisk is a DiskReader that passes its changes to its copy itself, by sharing their blocks.
type sharedDisk struct {
	runtime.DiskReader
	images   Images
	from, to *os.File // to has the lock of a separation
	reserved bool     // one of the two images needs blocks of its own

	// These are kept only if reserved is set.
	shared runtime.Extents // what the copy has got
	spare  int64           // bytes
}

// open returns why the blocks cannot be shared, if so. The copy is then still empty.
func (d *sharedDisk) open(from, to string) (err error) {
	if d.from, err = os.Open(from); err != nil {
		return err
	}
	if d.to, err = openForSeparation(to); err != nil {
		return err
	}
	if d.reserved {
		// One half is set aside. The other stays free for the blocks that are overwritten before they are separated.
		data, err := blockcopy.DataExtents(d.from)
		if err == nil {
			err = directory.NeedSpace(to, 2*data.Length()+spareMargin)
		}
		if err != nil {
			return err
		}
	}
	// This is only a test. The first report of changes empties the copy again.
	return blockcopy.Share(d.from, d.to, runtime.Extent{End: shareUnit})
}

// Changes implements runtime.DiskReader.
func (d *sharedDisk) Changes() (runtime.Changes, error) {
	c, err := d.DiskReader.Changes()
	if err == nil {
		err = d.share(c)
	}
	c.Shared = true
	return c, err
}

func (d *sharedDisk) share(c runtime.Changes) error {
	if c.All { // the copy may have data where the disk has a hole
		if err := d.to.Truncate(0); err != nil {
			return err
		}
		if err := d.to.Truncate(d.Size()); err != nil {
			return err
		}
		d.shared = nil
		d.spare = 0
	}
	parts := make(runtime.Extents, len(c.Extents))
	for i, e := range c.Extents {
		parts[i] = runtime.Extent{Start: e.Start / shareUnit * shareUnit, End: min(roundUp(e.End, shareUnit), d.Size())}
	}
	if d.reserved {
		d.shared = append(d.shared, parts...).Merged()
		if need := d.shared.Length() + spareMargin; need > d.spare {
			if err := growSpare(d.to, d.spare, need); err != nil {
				return err
			}
			d.spare = need
		}
	}
	for _, part := range parts.Merged() {
		if err := blockcopy.Share(d.from, d.to, part); err != nil {
			return fmt.Errorf("failed to share the blocks of %s: %w", d.from.Name(), err)
		}
	}
	return nil
}

// Close starts the separation of a copy that needs one.
func (d *sharedDisk) Close() error {
	err := errors.Join(d.from.Close(), d.DiskReader.Close())
	if !d.reserved {
		return errors.Join(err, d.to.Close())
	}
	go func() {
		defer d.to.Close()
		if err := separateCopy(d.to, separationDelay); err != nil {
			d.images.log().Warn("failed to give a copy of a disk image blocks of its own; writes will fail if the "+
				"host's disk fills up", "image", d.to.Name(), "error", err)
		}
	}()
	return err
}

// Sharing returns runtime.XFS or runtime.Btrfs if the images below dir can share blocks, and otherwise "".
func Sharing(dir string) string { return blockcopy.Sharing(NearestExisting(dir)) }

// NearestExisting returns a directory if it exists, and otherwise the nearest one above it that does.
func NearestExisting(dir string) string {
	for ; dir != "/"; dir = filepath.Dir(dir) {
		if unix.Access(dir, unix.F_OK) == nil {
			break
		}
	}
	return dir
}
