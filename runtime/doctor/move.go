package doctor

import (
	"errors"
	"unsafe"

	"golang.org/x/sys/unix"
)

// movePages checks for UFFDIO_MOVE, with which a restore takes over staged memory.
func movePages() error {
	const userModeOnly, ioctlAPI, version, featureMove = 1, 0xc018aa3f, 0xaa, 1 << 16
	fd, _, errno := unix.Syscall(unix.SYS_USERFAULTFD, unix.O_CLOEXEC|userModeOnly, 0, 0)
	if errno != 0 {
		return errno
	}
	defer unix.Close(int(fd))
	api := [3]uint64{version, featureMove}
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, fd, ioctlAPI, uintptr(unsafe.Pointer(&api))); errno != 0 {
		return errors.New("not supported by this kernel")
	}
	return nil
}
