package directory

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// An image with a limit reserves all of its blocks on the host. Otherwise its file system could accept a write for
// which the host has no space later, and it would have to become read-only.

const (
	hostReserve  = 1 << 30 // bytes that images leave to the host; a twentieth of a small disk
	allocateStep = 1 << 30 // bytes in one call of fallocate, during which writes to the image wait
	mib          = 1 << 20
	reservedMark = "trusted.vzcluster.reserved"
)

// MinFree is the bytes that the file system of a thin image needs to be created and mounted.
const MinFree = 8 * mib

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

// StopCopyOnWrite replaces an unused image that btrfs copies on write with an equal one that it overwrites in place.
// Programs that copy files drop that flag, and only an empty file can get it. The new image is not reserved yet.
func StopCopyOnWrite(image string, copyFile func(from, to string) error) error {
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
		err = NeedSpace(image, data.Length())
	}
	if err != nil {
		return err
	}
	return Replace(image, func(next string) error {
		f, err := openOrCreate(next)
		if err != nil {
			return err
		}
		defer f.Close()
		if copiesOnWrite(f) {
			return runtime.UnsupportedError("btrfs does not switch off copy-on-write for new disk images; " +
				"remove the compression attribute from their directories with 'chattr -R -c'")
		}
		return copyFile(image, next)
	})
}

// Incomplete names the file that replaces an image once it is complete.
func Incomplete(image string) string { return image + ".new" }

// Replace has build create a file, and then renames that file to image. A crash leaves the old or the new image.
func Replace(image string, build func(next string) error) error {
	next := Incomplete(image)
	if err := removeFile(next); err != nil {
		return err
	}
	err := build(next)
	if err == nil {
		err = atomicfile.Sync(next)
	}
	if err == nil {
		err = os.Rename(next, image)
	}
	if err != nil {
		return errors.Join(err, removeFile(next))
	}
	return atomicfile.Sync(filepath.Dir(image))
}

func removeFile(name string) error {
	if err := os.Remove(name); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Available returns the bytes that images may still take in the file system of dir.
func Available(dir string) (int64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, &os.PathError{Op: "statfs", Path: dir, Err: err}
	}
	return max(0, int64(st.Bavail)*st.Bsize-LeftToHost(&st)), nil
}

// LeftToHost returns the bytes of a file system that images do not take.
func LeftToHost(st *unix.Statfs_t) int64 { return min(hostReserve, int64(st.Blocks)*st.Bsize/20) }

// NeedSpace returns an error unless the file system of an image has the given bytes available.
func NeedSpace(image string, bytes int64) error {
	if target, err := filepath.EvalSymlinks(image); err == nil {
		image = target
	}
	free, err := Available(filepath.Dir(image))
	if err == nil && bytes > free {
		return NoSpace(bytes, free)
	}
	return err
}

// NoSpace returns the error for a disk that needs more bytes than are free. It matches ENOSPC.
func NoSpace(bytes, free int64) error {
	return noSpace{runtime.UnsupportedError(fmt.Sprintf("no space is left on the disk of this host: "+
		"the container's disk needs %s more and %s is available; "+
		"free some space, or use another storage pool", Amount(bytes), Amount(free)))}
}

// InPool adds the name of a storage pool to an error of NoSpace. It returns other errors unchanged.
func InPool(name string, err error) error {
	if full, ok := errors.AsType[noSpace](err); ok {
		return noSpace{runtime.UnsupportedError("storage pool "+name+" is too full: ") + full.UnsupportedError}
	}
	return err
}

// noSpace is both a message for the user and ENOSPC.
type noSpace struct{ runtime.UnsupportedError }

func (e noSpace) Unwrap() []error { return []error{e.UnsupportedError, unix.ENOSPC} }

// Amount formats bytes for a message.
func Amount(n int64) string {
	if n < 1<<30 {
		return fmt.Sprintf("%dM", (n+mib-1)/mib)
	}
	return fmt.Sprintf("%.1fG", float64(n)/(1<<30))
}

// allocate sets the size of an image, and reserves its blocks if that is wanted and possible. After an error the
// image has its former size.
func allocate(f *os.File, size int64, reserve bool) error {
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return err
	}
	if reserve && !IsReserved(f.Name()) {
		reserve = canReserve(filepath.Dir(f.Name()))
	}
	if !reserve {
		if size == st.Size {
			return unreserve(f)
		}
		if err := NeedSpace(f.Name(), MinFree); err != nil && size > st.Size {
			return err
		}
		return errors.Join(f.Truncate(size), unreserve(f))
	}
	holes, _ := blockcopy.Unowned(f, size)
	if err := ReserveExtents(f, holes); err != nil {
		return errors.Join(err, f.Truncate(st.Size))
	}
	if size != st.Size {
		if err := f.Truncate(size); err != nil {
			return err
		}
	}
	if IsReserved(f.Name()) {
		return nil
	}
	return os.NewSyscallError("fsetxattr", unix.Fsetxattr(int(f.Fd()), reservedMark, []byte{'y'}, 0))
}

// ReserveExtents allocates parts of an image and keeps its size. The parts must not have blocks of their own, because
// XFS asks for free space for the whole range of a call.
func ReserveExtents(f *os.File, extents runtime.Extents) error {
	if err := NeedSpace(f.Name(), extents.Length()); err != nil {
		return err
	}
	for _, e := range extents {
		for at := e.Start; at < e.End; at += allocateStep {
			if err := Fallocate(f, unix.FALLOC_FL_KEEP_SIZE, at, min(allocateStep, e.End-at)); err != nil {
				return fmt.Errorf("failed to reserve space for %s: %w", f.Name(), err)
			}
		}
	}
	return nil
}

// Fallocate is Fallocate(2), repeated after signals.
func Fallocate(f *os.File, mode uint32, offset, length int64) error {
	for {
		if err := unix.Fallocate(int(f.Fd()), mode, offset, length); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

// IsReserved reports whether an image is meant to have all of its blocks.
func IsReserved(image string) bool {
	_, err := unix.Getxattr(image, reservedMark, nil)
	return err == nil
}

// unreserve only removes the mark. The image may be mounted, so its unwritten blocks cannot be identified safely.
func unreserve(f *os.File) error {
	if !IsReserved(f.Name()) {
		return nil
	}
	return os.NewSyscallError("fremovexattr", unix.Fremovexattr(int(f.Fd()), reservedMark))
}

// Unreserve returns the space that an image has reserved and not written. The image must not be in use.
func Unreserve(image string) error {
	if !IsReserved(image) {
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
		if err := Fallocate(f, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, e.Start, e.End-e.Start); err != nil {
			return fmt.Errorf("failed to release the unused space of %s: %w", image, err)
		}
	}
	return nil
}

// Unwritten returns the bytes that an image has reserved and not written.
func Unwritten(image string) int64 {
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

// Shortfall returns the bytes that an image should have reserved and has not.
func Shortfall(image string) runtime.Shortfall {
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
	if err != nil || !IsReserved(image) {
		return nil, 0
	}
	f, _ := os.OpenFile(image, flag, 0)
	return f, info.Size()
}

// Renew reserves the holes of an image that should be reserved. It returns the parts that share their blocks.
func Renew(image string) (shared runtime.Extents, err error) {
	f, size := openReserved(image, os.O_RDWR)
	if f == nil {
		return nil, nil
	}
	defer f.Close()
	if copiesOnWrite(f) { // StopCopyOnWrite needs the space
		return nil, nil
	}
	holes, shared := blockcopy.Unowned(f, size)
	return shared, ReserveExtents(f, holes)
}
