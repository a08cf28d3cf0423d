package storage

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
)

// readOnlyDisk reads a disk that cannot be mounted, because its pool is read-only. The copy is what a power failure
// would leave: it has all that fsync has confirmed, and its first mount replays the journal.
type readOnlyDisk struct {
	idleDisk
	images Images
	image  string
	stamp  string // at the first call of Changes
}

var _ runtime.MappedReader = (*readOnlyDisk)(nil)

// readUnmounted is Read for a disk in a read-only pool.
func (s Images) readUnmounted(image string) (runtime.DiskReader, error) {
	idle, err := s.readIdle(image)
	if err != nil {
		return nil, err
	}
	return &readOnlyDisk{idleDisk: idle, images: s, image: image}, nil
}

// ReadIdle implements runtime.IdleOpener.
func (d *readOnlyDisk) ReadIdle(image string) (runtime.DiskReader, error) {
	return d.images.ReadIdle(image)
}

// ChangeMap implements runtime.MappedReader.
func (d *readOnlyDisk) ChangeMap() runtime.ChangeMap { return d.images.Changes.Map(d.File.File) }

// ResetChangeMap implements runtime.MappedReader.
func (d *readOnlyDisk) ResetChangeMap() { d.images.Changes.Reset(d.File.File) }

// Flush fails while the disk is mounted. Its processes could not continue on a copy that lacks their cached writes.
func (d *readOnlyDisk) Flush() error {
	dev, err := d.at.pool.Device(d.at.ID)
	if dev == nil {
		return err
	}
	defer dev.Close()
	if _, err := os.Stat(filepath.Join("/sys/fs/ext4", kernelName(dev))); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return fmt.Errorf("storage pool %s is read-only, so %w; stop it, or migrate it with --offline", d.at.Pool,
		blockcopy.ErrUnflushed)
}

// Changes fails after a write, which is possible once the pool has been repaired.
func (d *readOnlyDisk) Changes() (runtime.Changes, error) {
	now, err := d.images.Stat(d.image)
	if err != nil {
		return runtime.Changes{}, err
	}
	d.stamp = cmp.Or(d.stamp, now.Stamp)
	if d.stamp != now.Stamp {
		return runtime.Changes{}, fmt.Errorf("%s was written while it was copied; try again", d.Name())
	}
	return d.idleDisk.Changes()
}
