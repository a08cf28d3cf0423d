package runtime

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// DevicesCgroup is where a container with nesting has its part of the devices hierarchy on a host with cgroup v1. runc
// starts no container without it. It is safe to delegate, because only the host's root can change its rules, and a
// child cgroup inherits them.
const DevicesCgroup = "/sys/fs/cgroup/devices"

// TUNDevice is the device file of the TUN driver. A container with nesting gets it if the host has it.
const TUNDevice = "/dev/net/tun"

// DeviceNode identifies a device of the host.
type DeviceNode struct {
	Block        bool
	Major, Minor uint32
}

// FindDevice returns the device that a device file of this host refers to.
func FindDevice(file string) (DeviceNode, error) {
	var st unix.Stat_t
	err := unix.Stat(file, &st)
	kind := st.Mode & unix.S_IFMT
	if err != nil || kind != unix.S_IFCHR && kind != unix.S_IFBLK {
		return DeviceNode{}, UnsupportedError(
			fmt.Sprintf("this host has no device %s; is the module of its driver loaded?", file),
		)
	}
	return DeviceNode{kind == unix.S_IFBLK, unix.Major(uint64(st.Rdev)), unix.Minor(uint64(st.Rdev))}, nil
}

// FindDir returns a directory of this host that a container is to mount.
func FindDir(path string) (fs.FileInfo, error) {
	st, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, UnsupportedError("this host has no directory " + path)
	case err == nil && !st.IsDir():
		return nil, UnsupportedError(path + " is not a directory")
	}
	return st, err
}
