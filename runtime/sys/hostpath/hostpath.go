// Package hostpath looks up the devices and directories of the host that the settings of a container name.
//
// The one rule for callers: pass on a runtime.UnsupportedError, because another host may have the path.
package hostpath

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// FindDevice returns the device that a device file of this host refers to.
func FindDevice(file string) (runtime.DeviceNode, error) {
	var st unix.Stat_t
	err := unix.Stat(file, &st)
	kind := st.Mode & unix.S_IFMT
	isDevice := kind == unix.S_IFCHR || kind == unix.S_IFBLK
	if err != nil || !isDevice {
		return runtime.DeviceNode{}, runtime.UnsupportedError(
			fmt.Sprintf("this host has no device %s; is the module of its driver loaded?", file),
		)
	}
	return runtime.DeviceNode{
		Block: kind == unix.S_IFBLK,
		Major: unix.Major(uint64(st.Rdev)),
		Minor: unix.Minor(uint64(st.Rdev)),
	}, nil
}

// FindDir returns a directory of this host that a container is to mount.
func FindDir(path string) (fs.FileInfo, error) {
	st, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, runtime.UnsupportedError("this host has no directory " + path)
	case err == nil && !st.IsDir():
		return nil, runtime.UnsupportedError(path + " is not a directory")
	}
	return st, err
}

// IsEmptyDir reports whether a path is a readable directory without entries.
func IsEmptyDir(path string) bool {
	dir, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return false
	}
	defer dir.Close()
	_, err = dir.Readdirnames(1)
	return errors.Is(err, io.EOF)
}
