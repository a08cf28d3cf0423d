package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// place is a disk in its pool. Its calls have no context, because a step that is begun on a disk must end.
type place struct {
	pool.Ref
	pool   pool.Pool
	shared bool
}

func (p place) path() string { return p.pool.Path(p.ID) }

// isFile reports whether the disk is a regular file. Otherwise it is a block device.
func (p place) isFile() bool {
	_, is := p.unwrapped().(directory.Pool)
	return is
}

// unwrapped returns the pool without the wrapper that injects faults.
func (p place) unwrapped() pool.Pool { return pool.Unwrap(p.pool) }

func (p place) open(write bool) (*pool.Disk, error) {
	return p.pool.Open(context.Background(), p.ID, write)
}

// openDirect opens a disk for reading past the page cache, which its device does not keep current.
func (p place) openDirect() (*pool.Disk, error) {
	d, err := p.open(false)
	if err == nil { // without direct I/O, a loop device uses the page cache too
		_, _ = unix.FcntlInt(d.Fd(), unix.F_SETFL, unix.O_DIRECT)
	}
	return d, err
}

// openForPrograms opens a disk that is not in use, so that e2fsprogs can change it.
func (p place) openForPrograms() (*pool.Disk, error) {
	d, err := p.open(true)
	if err != nil || p.isFile() {
		return d, err
	}
	if err := d.Release(); err != nil { // they open a block device exclusively themselves
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

func (p place) resize(size int64, reserve bool) error {
	return p.pool.Resize(context.Background(), p.ID, size, reserve)
}

// dataOf returns the parts of a disk outside of which it reads as zeros.
func dataOf(d *pool.Disk) (runtime.Extents, error) {
	list := d.Data
	if list == nil {
		list = func() (runtime.Extents, error) { return blockcopy.DataExtents(d.File) }
	}
	data, err := list()
	return data.Without(runtime.Extents{{Start: d.Size, End: spareOffset}}), err // a device may be longer
}

func (s Images) pools() *pool.Set {
	if s.Catalog == nil {
		return nil
	}
	return s.Catalog.pools
}

// at returns the place of a disk.
func (s Images) at(ref pool.Ref) (p place, err error) {
	p = place{Ref: ref, pool: directory.Pool{}}
	if ref.Pool != runtime.LocalPool {
		p.pool, err = s.pools().Get(ref.Pool)
		p.shared = s.pools().Definition(ref.Pool).Shared
	}
	return p, err
}

// locate returns the disk of an entry. An entry that does not exist lies in the local pool.
func (s Images) locate(image string) (place, error) {
	ref := pool.Ref{Pool: runtime.LocalPool, ID: image}
	target, err := targetOf(image)
	if target != "" {
		ref, err = s.pools().Find(target)
	}
	if err != nil {
		return place{}, err
	}
	if !strings.HasPrefix(ref.ID, s.pools().Definition(ref.Pool).Prefix()) { // as in a copy of a data directory
		return place{}, runtime.UnsupportedError(fmt.Sprintf("%s links to a disk that another host has created in "+
			"storage pool %s, and two hosts must not use one disk; give this host its former name", image, ref.Pool))
	}
	return s.at(ref)
}

// In implements runtime.Storage.
func (s Images) In(name string) runtime.Storage { return s.in(name) }

func (s Images) in(name string) Images {
	s.chosen = cmp.Or(name, runtime.LocalPool)
	return s
}

// replace has create make a disk in the chosen pool, and then gives it the entry image. A crash leaves the old or the
// new disk under that name, and the other one is deleted.
func (s Images) replace(image string, create func(place) error) error {
	p, err := s.at(pool.Ref{Pool: cmp.Or(s.chosen, runtime.LocalPool), ID: directory.Incomplete(image)})
	if err != nil {
		return err
	}
	target := ""
	if p.Pool != runtime.LocalPool {
		p.ID = newID(s.pools().Definition(p.Pool).Prefix())
		target = p.path()
	}
	build := func(next string) error {
		err := create(p)
		if err != nil && !p.isFile() && !errors.Is(err, errors.ErrUnsupported) {
			s.pools().Suspects.Store(p.Pool, true)
		}
		if err == nil {
			err = removeMarks(image)
		}
		if err != nil || target == "" {
			return err
		}
		return os.Symlink(target, next)
	}
	return s.Catalog.deleteUnlessLinked(image, target, func() error {
		return s.releasing(image, func() error {
			if err := directory.Replace(image, build); err != nil {
				return err
			}
			return syncParents(image)
		})
	})
}

// releasing calls change, which durably removes or replaces an entry, and deletes the disk that the entry linked to.
func (s Images) releasing(image string, change func() error) error {
	old, err := targetOf(image)
	if err != nil {
		return err
	}
	return s.Catalog.deleteUnlessLinked(image, old, change)
}

// syncParents makes the name of an image durable. The two directories above it may be new as well.
func syncParents(path string) error {
	dir := filepath.Dir(path)
	return atomicfile.Sync(dir, filepath.Dir(dir), filepath.Dir(filepath.Dir(dir)))
}

// Stat implements runtime.Storage.
func (s Images) Stat(image string) (info runtime.ImageInfo, err error) {
	p, err := s.locate(image)
	if err != nil {
		return info, err
	}
	d, err := p.openDirect()
	if err != nil {
		return info, err
	}
	defer d.Close()
	info = runtime.ImageInfo{Pool: p.Pool, Size: d.Size}
	if !p.isFile() { // a device has no times, but ext4 counts its mounts in the superblock
		return info, withFirstBlock(d, func(block []byte) error {
			info.Stamp = fmt.Sprint(p.ID, d.Size, superblockSum(block[superblockSize:]))
			return nil
		})
	}
	var st unix.Stat_t
	err = unix.Fstat(int(d.Fd()), &st)
	info.Stamp = fmt.Sprint(st.Ino, st.Size, st.Mtim)
	return info, os.NewSyscallError("fstat", err)
}

// RemoveAll implements runtime.Storage.
func (s Images) RemoveAll(path string) error {
	var entries []string
	info, err := os.Lstat(path)
	switch {
	case err != nil:
		return ignoreMissing(err)
	case !info.IsDir():
		return s.Remove(path)
	}
	if err := eachLink(path, func(entry, _ string) { entries = append(entries, entry) }); err != nil {
		return err
	}
	s.Changes.ForgetBelow(path)
	for _, entry := range entries {
		if err := s.Remove(entry); err != nil {
			return err
		}
	}
	return os.RemoveAll(path)
}

// Strays calls Catalog.Sweep, and describes the disks that it has found.
func (s Images) Strays(ctx context.Context) (strays []runtime.StrayDisk, err error) {
	found, err := s.Catalog.Sweep(ctx)
	for _, image := range found {
		p, unknown := s.locate(image)
		if unknown != nil {
			continue
		}
		disk := runtime.StrayDisk{Image: image, Pool: p.Pool}
		if root, err := s.Open(image); err == nil {
			disk.IsVolume = unix.Faccessat(int(root.Fd()), runtime.VolumeData, unix.F_OK, 0) == nil
			root.Close()
		}
		strays = append(strays, disk)
	}
	return strays, err
}

// kernelName returns the name that an open block device has in sysfs.
func kernelName(dev *os.File) string {
	var st unix.Stat_t
	_ = unix.Fstat(int(dev.Fd()), &st) // cannot fail on an open device
	link, _ := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(st.Rdev), unix.Minor(st.Rdev)))
	return filepath.Base(link)
}
