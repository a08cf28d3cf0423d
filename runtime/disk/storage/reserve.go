package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/changes"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
)

func (s Images) reserves(limit runtime.Space) bool { return !s.Thin && limit.Bytes > 0 }

// needSpace returns an error unless the directory of an image has bytes available. Other pools refuse by themselves.
func (p place) needSpace(bytes int64) error {
	if !p.isFile() {
		return nil
	}
	return directory.NeedSpace(p.path(), bytes)
}

// CheckSpace implements runtime.Storage. It returns nil for what it cannot tell, such as a block device.
func (s Images) CheckSpace(image string) error {
	p, err := s.locate(image)
	if err != nil || !p.isFile() || directory.IsReserved(p.path()) {
		return nil //nolint:nilerr // the mount reports it
	}
	if lacks, _ := lacksBlocks(p.path()); lacks {
		return fmt.Errorf("%s has no reserved space, and its storage pool %s is full: %w", image, p.Pool, unix.ENOSPC)
	}
	return nil
}

// stopCopyOnWrite prepares an unused image on btrfs for a reservation.
func (p place) stopCopyOnWrite() error {
	if !p.isFile() {
		return nil
	}
	return directory.StopCopyOnWrite(p.path(), func(from, to string) error {
		return run("cp", "--reflink=never", "--sparse=always", "--preserve=xattr", from, to)
	})
}

// Unreserve implements runtime.Storage. The image must not be in use.
func (s Images) Unreserve(image string) error {
	p, err := s.locate(image)
	if err != nil {
		return err
	}
	s.Changes.AwaitSeal(p.path())
	return s.Changes.Keep(p.path(), p.retire)
}

// retire prepares a disk for lying unused. A file gives up its reservation, and a device becomes read-only.
func (p place) retire() error {
	if p.isFile() {
		return directory.Unreserve(p.path())
	}
	if device, ok := p.unwrapped().(pool.Protector); ok {
		return device.Protect(context.Background(), p.ID)
	}
	return nil
}

// Capacity returns the bytes that the local images below dir may take together, those that they have taken included.
func Capacity(dir string) (int64, error) {
	total, err := directory.Available(NearestExisting(dir))
	local := slices.DeleteFunc(entry.Current(dir), isEntryLink)
	cached := entry.Cached(dir)
	local = append(local, slices.DeleteFunc(cached, isEntryLink)...)
	taken, _ := blockcopy.Occupied(local...) // an image may be deleted meanwhile
	total += taken
	// Limits count the space inside the images, which is less by their inode tables.
	return total - total/(bytesPerInode/inodeSize), err
}

// isEntryLink reports whether an image lies in a pool other than runtime.LocalPool.
func isEntryLink(image string) bool {
	target, _ := targetOf(image)
	return target != ""
}

// localFiles lists the regular files below a directory.
func localFiles(dir string) (files []string) {
	_ = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			files = append(files, path)
		}
		return nil
	})
	return files
}

// free is Available without the spare space.
func (s Images) free(dir string) (int64, error) {
	if s.chosen == "" || s.chosen == runtime.LocalPool {
		return directory.Available(NearestExisting(dir))
	}
	p, err := s.pools().Get(s.chosen)
	if err != nil {
		return 0, err
	}
	listing, err := p.List(context.Background())
	return listing.Usable(), err
}

// admit fails with ENOSPC unless the chosen pool can take more bytes of an image, and the least that any disk
// needs. Whatever adds or enlarges a disk calls it, except a shrink and the hand-over of a shared disk.
func (s Images) admit(image string, bytes int64) error {
	bytes = max(bytes, directory.MinFree)
	free, err := s.free(filepath.Dir(image))
	if err == nil && bytes > free {
		return directory.NoSpace(bytes, free)
	}
	return err
}

// Occupancy implements runtime.Storage.
func (s Images) Occupancy(images []string, dir string) (o runtime.Occupancy) {
	files := []string{dir}
	var onDevices runtime.Occupancy
	if s.chosen == runtime.LocalPool {
		images = slices.DeleteFunc(slices.Clone(images), isEntryLink)
		files = localFiles(dir)
	}
	for _, image := range images {
		if p, err := s.locate(image); err == nil && !p.isFile() {
			u, _ := s.Usage(image)
			onDevices.Used += u.Bytes
			onDevices.Reserved += u.Own - u.Bytes
			continue
		}
		files = append(files, image)
		o.Reserved += directory.Unwritten(image)
	}
	allocated, _ := blockcopy.Occupied(files...)
	o.Used = max(allocated-o.Reserved, 0) + onDevices.Used
	o.Reserved += onDevices.Reserved
	return o
}

// Shortfall returns the bytes that the images below dir should have reserved and have not. A copy of the directory
// loses reservations, and so do fstrim and a snapshot of the host's file system.
func Shortfall(dir string) (s runtime.Shortfall) {
	for _, image := range entry.Current(dir) {
		one := directory.Shortfall(image)
		s.Missing += one.Missing
		s.Shared += one.Shared
		s.CopyOnWrite += one.CopyOnWrite
	}
	return s
}

// RenewReservations reserves what Shortfall counts, as far as that is possible while the images are in use.
func RenewReservations(dir string, maps *changes.Store) error {
	err := finishSeparations(dir)
	for _, image := range entry.Current(dir) {
		if failed := maps.Keep(image, func() error { return renew(image) }); failed != nil {
			err = errors.Join(err, fmt.Errorf("failed to reserve space for %s: %w", image, failed))
		}
	}
	return err
}

func renew(image string) error {
	shared, err := directory.Renew(image)
	if err != nil || len(shared) == 0 || blockcopy.FileSystem(image) != runtime.XFS {
		return err
	}
	if err := directory.NeedSpace(image, shared.Length()); err != nil {
		return err
	}
	f, err := os.OpenFile(image, os.O_RDWR, 0)
	if err != nil {
		return ignoreMissing(err)
	}
	defer f.Close()
	return (&separation{File: f}).run(shared)
}
