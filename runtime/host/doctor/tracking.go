package doctor

import (
	"errors"
	"runtime"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// userfaultFeature checks that a userfaultfd has the features in mask.
func userfaultFeature(mask uint64) error {
	const userModeOnly, ioctlAPI, version = 1, 0xc018aa3f, 0xaa
	fd, _, errno := unix.Syscall(unix.SYS_USERFAULTFD, unix.O_CLOEXEC|userModeOnly, 0, 0)
	if errno != 0 {
		return errno
	}
	defer unix.Close(int(fd))
	api := [3]uint64{version, mask}
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, fd, ioctlAPI, uintptr(unsafe.Pointer(&api))); errno != 0 {
		return errors.New("not supported by this kernel")
	}
	return nil
}

// movePages checks for UFFDIO_MOVE, with which a restore takes over staged memory.
func movePages() error {
	const move = 1 << 16
	return userfaultFeature(move)
}

// writeProtection checks for the asynchronous write protection of a userfaultfd.
func writeProtection() error {
	if runtime.GOARCH != "amd64" {
		return errors.New("not supported on " + runtime.GOARCH)
	}
	const async = 1 << 15
	return userfaultFeature(async)
}

// memoryTracking says how a migration from this host finds the pages that a container has written.
func memoryTracking(c Config, f Facts) Finding {
	const name, all = "memory tracking", "short downtime for large containers that migrate from this host: " +
		"all memory is read while they are frozen, not only the changed pages"
	const newer = "boot Linux 6.7 or newer on x86-64"
	why := f.Features[WriteProtection]
	switch {
	case c.NoTracking:
		return warn(name, "switched off", all, "set track_writes: true in "+c.File)
	case why == "":
		return good(name, "userfaultfd write protection")
	case f.Features[SoftDirty] == "":
		return warn(name, "soft-dirty bits only",
			"the shortest downtime for large containers that migrate from this host: "+
				"each page written since the migration began is read again while they are frozen", newer)
	}
	return warn(name, why, all, newer+", or a kernel with CONFIG_MEM_SOFT_DIRTY=y")
}

// criuExtensionNames lists what our build adds to CRIU.
func criuExtensionNames() []string {
	return []string{
		"counters", "devices", "hidden", "jit", "jobs", "mounts", "nodev", "omit", "orphans", "pkeys", "quick",
		"sandbox", "share", "sockets", "stage", "streams", "tmpfs", "traps", "unaccepted", "watches",
	}
}

// criuExtensions reports only missing extensions, because they cannot be checked without root or without CRIU.
func criuExtensions(f Facts) []Finding {
	if len(f.MissingExtensions) == 0 {
		return nil
	}
	return []Finding{warn("criu extensions", f.CRIU.Path+" lacks "+strings.Join(f.MissingExtensions, ", "),
		"live migration, suspend, sleep and snapshots with memory", reinstall)}
}
