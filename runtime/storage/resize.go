package storage

import (
	"errors"
	"fmt"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/loop"
)

const (
	ext4IocResizeFS = 0x40086610
	// unusedTail is the most that ext4 leaves unused at the end of an image: it drops a block group that is too small.
	unusedTail = 16 * mib
)

// Resize implements runtime.Storage. A mounted file system grows at once. A smaller limit is enforced at once too, but
// the file system itself, and the size that df shows, shrink only while it is not mounted.
func (s Images) Resize(image string, limit runtime.Space, live bool) error {
	info, err := os.Stat(image)
	if err != nil {
		return err
	}
	sb, err := readSuperblock(image)
	if err == nil {
		err = errors.Join(checkMinimum(limit), checkFiles(sb, limit.Files))
	}
	if err != nil {
		return err
	}
	size := imageSize(limit)
	grow := size > info.Size() || size > sb.size+unusedTail // a crash may have interrupted the growth
	switch {
	case live:
		return s.resizeMounted(image, info.Size(), limit, grow)
	case grow:
		return s.resizeUnmounted(image, size, limit)
	case size < info.Size():
		if err := s.resizeUnmounted(image, size, limit); err != nil { // Mount enforces the limit anyway
			s.log().Warn("failed to shrink a disk image to its limit", "image", image, "error", err)
		}
		return nil
	}
	s.reserveAgain(image, size, limit)
	return nil
}

// reserveAgain follows a change of the setting Thin. An image without its reservation is still usable.
func (s Images) reserveAgain(image string, size int64, limit runtime.Space) {
	f, err := os.OpenFile(image, os.O_RDWR, 0)
	if err == nil {
		err = errors.Join(s.allocate(f, size, limit), f.Close())
	}
	if err != nil {
		s.log().Warn("failed to reserve the space of a disk image", "image", image, "error", err)
	}
}

// checkFiles refuses a limit of files that the image cannot enforce. The number of inodes is fixed by mkfs.ext4,
// which rounds it up, and grows with the file system.
func checkFiles(sb superblock, limit int64) error {
	if limit != sb.fileLimit && (limit > sb.inodes || limit > 0 && limit < sb.inodes-sb.inodes/4-4096) {
		return runtime.UnsupportedError(fmt.Sprintf("its disk has %d inodes, and that number is fixed when the disk is created; set --inodes %d",
			sb.inodes, sb.fileLimit))
	}
	return nil
}

func (s Images) resizeMounted(image string, oldSize int64, limit runtime.Space, grow bool) error {
	dev, err := loop.Attach(image, loop.Options{})
	if err != nil {
		return err
	}
	defer dev.Close()
	root, err := loop.OpenRoot(dev, mountOptions(image))
	if err != nil {
		return err
	}
	defer root.Close()
	var st unix.Statfs_t
	if err := unix.Fstatfs(int(root.Fd()), &st); err != nil {
		return err
	}
	if used := int64(st.Blocks-st.Bfree) * st.Bsize; imageSize(limit) < oldSize && used > capacity(limit) {
		return runtime.UnsupportedError(fmt.Sprintf("%s of its disk are in use, more than the new limit of %s; delete files first",
			amount(used), amount(limit.Bytes)))
	}
	if grow {
		if err := s.growMounted(image, dev, root, oldSize, limit); err != nil {
			return err
		}
	}
	return enforce(fmt.Sprintf("/proc/self/fd/%d", root.Fd()), limit.Bytes)
}

func (s Images) growMounted(image string, dev, root *os.File, oldSize int64, limit runtime.Space) error {
	f, err := os.OpenFile(image, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	size := imageSize(limit)
	if err := s.allocate(f, max(size, oldSize), limit); err != nil {
		return err
	}
	setCapacity := func() error { return unix.IoctlSetInt(int(dev.Fd()), unix.LOOP_SET_CAPACITY, 0) }
	if err := errors.Join(f.Sync(), setCapacity()); err != nil {
		return fmt.Errorf("failed to grow %s: %w", image, err)
	}
	blocks := uint64(size / blockSize)
	switch err := ioctl(root, ext4IocResizeFS, unsafe.Pointer(&blocks)); {
	case errors.Is(err, unix.EPERM): // the kernel has changed nothing
		return errors.Join(runtime.UnsupportedError("the disk of a running container can grow only if the agent has CAP_SYS_RESOURCE, "+
			"which it lacks on this host; stop the container first"), f.Truncate(oldSize), setCapacity())
	case err != nil:
		return fmt.Errorf("failed to grow the file system of %s: %w", image, err)
	}
	return nil
}

// resizeUnmounted works on a copy, because an interrupted resize2fs damages the file system.
func (s Images) resizeUnmounted(image string, size int64, limit runtime.Space) error {
	old, err := openLocked(image)
	if err != nil {
		return err
	}
	defer old.Close()
	sb, err := readSuperblock(image)
	if err != nil {
		return err
	}
	if err := needSpace(image, sb.used.Bytes+journalSize(limit)+minFree); err != nil {
		return err
	}
	return replace(image, func(f *os.File) error {
		if err := run("cp", "--reflink=never", "--sparse=always", image, f.Name()); err != nil {
			return err
		}
		if err := check(f.Name()); err != nil {
			return err
		}
		if err := run("resize2fs", f.Name(), fmt.Sprintf("%dK", size>>10)); err != nil {
			return err
		}
		return s.allocate(f, size, limit)
	})
}

// openLocked opens an image that is not in use, and keeps it from being mounted until the file is closed.
func openLocked(image string) (*os.File, error) {
	f, err := os.OpenFile(image, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	if err := loop.Lock(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func ioctl(f *os.File, request uintptr, arg unsafe.Pointer) error {
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), request, uintptr(arg)); errno != 0 {
		return errno
	}
	return nil
}
