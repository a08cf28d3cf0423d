package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
)

// An image with a limit reserves all of its blocks on the host. Otherwise its file system could accept a write for
// which the host has no space later, and it would have to become read-only.

const (
	hostReserve  = 1 << 30 // bytes that images leave to the host; a twentieth of a small disk
	allocateStep = 1 << 30 // bytes in one call of fallocate, during which writes to the image wait
	minFree      = 8 * mib // bytes that the file system of a thin image needs to be created and mounted
	reservedMark = "trusted.vzcluster.reserved"
)

// openOrCreate opens an image for writing. On btrfs a new image is marked to be overwritten in place, because a
// reservation does not cover copies on write.
func openOrCreate(name string) (*os.File, error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	if copiesOnWrite(f) {
		_ = unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, blockcopy.NoCOW) // only if it is empty
	}
	return f, nil
}

// copiesOnWrite reports whether btrfs needs new blocks for every write to a file.
func copiesOnWrite(f *os.File) bool {
	var st unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &st) != nil || st.Type != unix.BTRFS_SUPER_MAGIC {
		return false
	}
	flags, err := unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS)
	return err != nil || flags&blockcopy.NoCOW == 0
}

// stopCopyOnWrite replaces an unused image that btrfs copies on write with an equal one that it overwrites in place.
// Programs that copy files drop that flag, and only an empty file can get it. The new image is not reserved yet.
func stopCopyOnWrite(image string) error {
	old, err := os.OpenFile(image, os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer old.Close()
	if !copiesOnWrite(old) {
		return nil
	}
	if err := loop.Lock(old); err != nil {
		return err
	}
	data, err := blockcopy.DataExtents(old)
	if err == nil {
		err = needSpace(image, data.Length())
	}
	if err != nil {
		return err
	}
	return replace(image, func(f *os.File) error {
		if copiesOnWrite(f) {
			return runtime.UnsupportedError("btrfs does not switch off copy-on-write for new disk images; " +
				"remove the compression attribute from the directories in data_dir with 'chattr -R -c'")
		}
		return run("cp", "--reflink=never", "--sparse=always", "--preserve=xattr", image, f.Name())
	})
}

// available returns the bytes that images may still take in the file system of dir.
func available(dir string) (int64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, &os.PathError{Op: "statfs", Path: dir, Err: err}
	}
	return max(0, int64(st.Bavail)*st.Bsize-leftToHost(&st)), nil
}

// leftToHost returns the bytes of a file system that images do not take.
func leftToHost(st *unix.Statfs_t) int64 { return min(hostReserve, int64(st.Blocks)*st.Bsize/20) }

// needSpace returns an error unless the file system of an image has the given bytes available.
func needSpace(image string, bytes int64) error {
	free, err := available(filepath.Dir(image))
	if err == nil && bytes > free {
		return noSpace{runtime.UnsupportedError(fmt.Sprintf("no space is left on the disk of this host: "+
			"the container's disk needs %s more and %s is available; "+
			"free some space, or choose a smaller size", amount(bytes), amount(free)))}
	}
	return err
}

// noSpace is both a message for the user and ENOSPC.
type noSpace struct{ runtime.UnsupportedError }

func (e noSpace) Unwrap() []error { return []error{e.UnsupportedError, unix.ENOSPC} }

func amount(n int64) string {
	if n < 1<<30 {
		return fmt.Sprintf("%dM", (n+mib-1)/mib)
	}
	return fmt.Sprintf("%.1fG", float64(n)/(1<<30))
}

func (s Images) reserves(limit runtime.Space) bool { return !s.Thin && limit.Bytes > 0 }

// allocate sets the size of an image, and reserves its blocks if it has a limit and the storage is not thin. After an
// error the image has its former size.
func (s Images) allocate(f *os.File, size int64, limit runtime.Space) error {
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return err
	}
	if !s.reserves(limit) {
		if size == st.Size {
			return unreserve(f)
		}
		if err := needSpace(f.Name(), minFree); err != nil && size > st.Size {
			return err
		}
		return errors.Join(f.Truncate(size), unreserve(f))
	}
	holes, _ := blockcopy.Unowned(f, size)
	if err := reserveExtents(f, holes); err != nil {
		return errors.Join(err, f.Truncate(st.Size))
	}
	if size != st.Size {
		if err := f.Truncate(size); err != nil {
			return err
		}
	}
	if isReserved(f.Name()) {
		return nil
	}
	return os.NewSyscallError("fsetxattr", unix.Fsetxattr(int(f.Fd()), reservedMark, []byte{'y'}, 0))
}

// reserveExtents allocates parts of an image and keeps its size. The parts must not have blocks of their own, because
// XFS asks for free space for the whole range of a call.
func reserveExtents(f *os.File, extents runtime.Extents) error {
	if err := needSpace(f.Name(), extents.Length()); err != nil {
		return err
	}
	for _, e := range extents {
		for at := e.Start; at < e.End; at += allocateStep {
			if err := fallocate(f, unix.FALLOC_FL_KEEP_SIZE, at, min(allocateStep, e.End-at)); err != nil {
				return fmt.Errorf("failed to reserve space for %s: %w", f.Name(), err)
			}
		}
	}
	return nil
}

func fallocate(f *os.File, mode uint32, offset, length int64) error {
	for {
		if err := unix.Fallocate(int(f.Fd()), mode, offset, length); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

func isReserved(image string) bool {
	_, err := unix.Getxattr(image, reservedMark, nil)
	return err == nil
}

// unreserve only removes the mark. The image may be mounted, so its unwritten blocks cannot be identified safely.
func unreserve(f *os.File) error {
	if !isReserved(f.Name()) {
		return nil
	}
	return os.NewSyscallError("fremovexattr", unix.Fremovexattr(int(f.Fd()), reservedMark))
}

// Unreserve implements runtime.Storage. The image must not be in use.
func (s Images) Unreserve(image string) error {
	if !isReserved(image) {
		return nil
	}
	f, err := openLocked(image)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	data, err := blockcopy.DataExtents(f)
	if err := errors.Join(err, unreserve(f)); err != nil {
		return err
	}
	for _, e := range (runtime.Extents{{End: info.Size()}}).Without(data) {
		if err := fallocate(f, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, e.Start, e.End-e.Start); err != nil {
			return fmt.Errorf("failed to release the unused space of %s: %w", image, err)
		}
	}
	return nil
}

// imagesIn lists the images of the layers, volumes and standby copies below the containers' directory.
func imagesIn(dir string) []string {
	layers, _ := filepath.Glob(filepath.Join(dir, "*", "*.img")) // the patterns are valid
	volumes, _ := filepath.Glob(filepath.Join(dir, runtime.Volumes, "*", "*.img"))
	standbys, _ := filepath.Glob(filepath.Join(dir, runtime.Standbys, "*", "*.img"))
	return slices.Concat(layers, volumes, standbys)
}

// Capacity returns the bytes that all images below dir may take together, those that they have taken included.
func Capacity(dir string) (int64, error) {
	total, err := available(nearestExisting(dir))
	taken, _ := blockcopy.Occupied(imagesIn(dir)...) // an image may be deleted meanwhile
	total += taken
	// Limits count the space inside the images, which is less by their inode tables.
	return total - total/(bytesPerInode/inodeSize), err
}

// Available implements runtime.Storage.
func (Images) Available(dir string) (int64, error) { return available(nearestExisting(dir)) }

// Occupancy implements runtime.Storage.
func (Images) Occupancy(images []string, dir string) (o runtime.Occupancy) {
	allocated, _ := blockcopy.Occupied(append(slices.Clone(images), dir)...)
	for _, image := range images {
		o.Reserved += unwritten(image)
	}
	o.Used = max(allocated-o.Reserved, 0)
	return o
}

// unwritten returns the bytes that an image has reserved and not written.
func unwritten(image string) int64 {
	f, size := openReserved(image, os.O_RDONLY)
	if f == nil {
		return 0
	}
	defer f.Close()
	var st unix.Stat_t
	if unix.Fstat(int(f.Fd()), &st) != nil {
		return 0
	}
	data, err := blockcopy.DataExtents(f)
	if err != nil {
		return 0
	}
	return max(min(st.Blocks*512, size)-data.Length(), 0)
}

// Shortfall returns the bytes that the images below dir should have reserved and have not. A copy of the directory
// loses reservations, and so do fstrim and a snapshot of the host's file system.
func Shortfall(dir string) (s runtime.Shortfall) {
	for _, image := range imagesIn(dir) {
		one := shortfall(image)
		s.Missing += one.Missing
		s.Shared += one.Shared
		s.CopyOnWrite += one.CopyOnWrite
	}
	return s
}

func shortfall(image string) runtime.Shortfall {
	f, size := openReserved(image, os.O_RDONLY)
	if f == nil {
		return runtime.Shortfall{}
	}
	defer f.Close()
	if copiesOnWrite(f) {
		return runtime.Shortfall{CopyOnWrite: size}
	}
	holes, shared := blockcopy.Unowned(f, size)
	return runtime.Shortfall{Missing: holes.Length(), Shared: shared.Length()}
}

// openReserved opens an image that should be reserved and returns its size. It returns nil for any other.
func openReserved(image string, flag int) (*os.File, int64) {
	info, err := os.Stat(image)
	if err != nil || !isReserved(image) {
		return nil, 0
	}
	f, _ := os.OpenFile(image, flag, 0)
	return f, info.Size()
}

// RenewReservations reserves what Shortfall counts, as far as that is possible while the images are in use.
func RenewReservations(dir string) error {
	err := finishSeparations(dir)
	for _, image := range imagesIn(dir) {
		if failed := renew(image); failed != nil {
			err = errors.Join(err, fmt.Errorf("failed to reserve space for %s: %w", image, failed))
		}
	}
	return err
}

func renew(image string) error {
	f, size := openReserved(image, os.O_RDWR)
	if f == nil {
		return nil
	}
	defer f.Close()
	if copiesOnWrite(f) { // stopCopyOnWrite needs the space
		return nil
	}
	holes, shared := blockcopy.Unowned(f, size)
	if err := reserveExtents(f, holes); err != nil || len(shared) == 0 || blockcopy.FileSystem(image) != runtime.XFS {
		return err
	}
	if err := needSpace(image, shared.Length()); err != nil {
		return err
	}
	return (&separation{File: f}).run(shared)
}
