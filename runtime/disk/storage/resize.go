package storage

import (
	"errors"
	"fmt"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
)

const ext4IocResizeFS = 0x40086610

// resize is a change of an image to a new limit.
type resize struct {
	Images
	image    string
	disk     place
	limit    runtime.Space
	sb       superblock
	from, to int64 // sizes of the image in bytes
}

// planResize refuses a limit that the image cannot have.
func (s Images) planResize(image string, limit runtime.Space) (r resize, err error) {
	p, err := s.locate(image)
	if err != nil {
		return r, err
	}
	sb, size, err := p.superblock()
	if err == nil {
		err = errors.Join(checkMinimum(limit), sb.layout.checkFiles(sb.fileLimit, limit))
	}
	if err != nil {
		return r, err
	}
	r = resize{Images: s.in(p.Pool), image: image, disk: p, limit: limit, sb: sb, from: size}
	r.to = sb.layout.size(limit)
	return r, nil
}

// grows is also true if a crash has interrupted the growth.
func (r resize) grows() bool { return r.to > r.sb.size }

// checkUse refuses to shrink an image below the size of its files.
func (r resize) checkUse() error {
	if r.to >= r.from {
		return nil
	}
	u, err := r.Usage(r.image)
	if err == nil && u.Bytes > capacity(r.limit) {
		return runtime.UnsupportedError(fmt.Sprintf("%s of its disk are in use, more than the new limit of %s; "+
			"delete files first",
			directory.Amount(u.Bytes), directory.Amount(r.limit.Bytes)))
	}
	return err
}

// CheckResize implements runtime.Storage.
func (s Images) CheckResize(image string, limit runtime.Space, live bool) error {
	r, err := s.planResize(image, limit)
	if err != nil {
		return err
	}
	if err := s.WithSpace(image, r.admitGrowth); err != nil {
		return err
	}
	if live && r.grows() {
		return checkMayGrowMounted()
	}
	return r.checkUse()
}

// checkMayGrowMounted returns an UnsupportedError if ext4 would refuse this process to grow a mounted file system.
func checkMayGrowMounted() error {
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var sets [2]unix.CapUserData
	if err := unix.Capget(&header, &sets[0]); err != nil {
		return os.NewSyscallError("capget", err)
	}
	if sets[0].Effective&(1<<unix.CAP_SYS_RESOURCE) == 0 {
		return runtime.UnsupportedError("the disk of a running container can grow only if the agent has " +
			"CAP_SYS_RESOURCE, which it lacks on this host; stop the container first")
	}
	return nil
}

// admitGrowth refuses to enlarge a disk in a pool that lacks the space, or is nearly full.
func (r resize) admitGrowth() error {
	switch {
	case r.to <= r.from:
		return nil
	case r.reserves(r.limit) && directory.IsReserved(r.disk.path()):
		return r.admit(r.image, r.to-r.from)
	}
	return r.admit(r.image, 0)
}

// Resize implements runtime.Storage. A mounted file system grows at once. A smaller limit is enforced at once too, but
// the file system itself, and the size that df shows, shrink only while it is not mounted.
func (s Images) Resize(image string, limit runtime.Space, live bool) error {
	return s.WithSpace(image, func() error { return s.resize(image, limit, live) })
}

func (s Images) resize(image string, limit runtime.Space, live bool) error {
	r, err := s.planResize(image, limit)
	if err == nil {
		err = r.admitGrowth()
	}
	switch {
	case err != nil:
		return err
	case live:
		return r.mounted()
	case r.grows() && r.sb.metaBG:
		err = r.growInPlace()
	case r.grows(), r.to < r.from:
		r.to, err = r.onCopy()
	}
	if err != nil {
		return err
	}
	if err := r.reserve(); err != nil {
		return fmt.Errorf("%w: %w", runtime.ErrNotReserved, err)
	}
	return nil
}

// reserve completes a resize, and follows a change of the setting Thin or a copy of the data directory.
func (r resize) reserve() error {
	p, err := r.locate(r.image) // a copy may have replaced the disk
	if err == nil && r.reserves(r.limit) {
		err = p.stopCopyOnWrite()
	}
	if err != nil {
		return err
	}
	r.Changes.AwaitSeal(p.path())
	return r.Changes.Keep(p.path(), func() error { return p.resize(r.to, r.reserves(r.limit)) })
}

func (r resize) mounted() error {
	if err := r.checkUse(); err != nil {
		return err
	}
	root, err := r.Open(r.image)
	if err != nil {
		return err
	}
	defer root.Close()
	if r.grows() {
		if err := r.growMounted(root); err != nil {
			return err
		}
	}
	return enforce(fmt.Sprintf("/proc/self/fd/%d", root.Fd()), r.limit.Bytes)
}

func (r resize) growMounted(root *os.File) error {
	if err := checkMayGrowMounted(); err != nil {
		return err
	}
	if err := r.disk.resize(max(r.to, r.from), r.reserves(r.limit)); err != nil {
		return err
	}
	blocks := uint64(r.to / blockSize)
	switch err := ioctl(root, ext4IocResizeFS, unsafe.Pointer(&blocks)); {
	case errors.Is(err, unix.EPERM): // the kernel has changed nothing
		return errors.Join(runtime.UnsupportedError("the kernel does not permit this disk to grow while it is in use; "+
			"stop the container first"), r.disk.resize(r.from, r.reserves(r.limit)))
	case err != nil:
		return fmt.Errorf("failed to grow the file system of %s: %w", r.image, err)
	}
	return nil
}

// growInPlace needs only the added space. With meta_bg, resize2fs moves no blocks. If it is interrupted, the old file
// system remains, and the next mount repairs its bitmaps and counts.
func (r resize) growInPlace() error {
	f, err := r.disk.openForPrograms()
	if err != nil {
		return err
	}
	defer f.Close()
	if err := guarded(f.File, check); err != nil {
		return err
	}
	if err := r.disk.resize(max(r.to, r.from), r.reserves(r.limit)); err != nil {
		return err
	}
	return guarded(f.File, func(file string) error { return run("resize2fs", file, fmt.Sprintf("%dK", r.to>>10)) })
}

func ioctl(f *os.File, request uintptr, arg unsafe.Pointer) error {
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), request, uintptr(arg)); errno != 0 {
		return errno
	}
	return nil
}
