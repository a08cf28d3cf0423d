//go:build linux

// Package idmap creates idmapped mounts, which show the files of a directory with other owners than they have on disk.
//
// The one rule for callers: close the files that this package returns, because each keeps a namespace or a mount alive.
package idmap

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// mounterID is the on-disk id of the host's root. Overlayfs writes its own files as the user who mounted it. That is
// host uid 0, which is outside of the container's range and could write nothing without an on-disk id. No file of the
// container has this owner.
const mounterID = 4_000_000

// Namespace opens a user namespace that maps the on-disk ids 0..65535 to the range from base, and mounterID to 0. It
// starts a process for that, which has exited when Namespace returns.
func Namespace(base uint32) (*os.File, error) {
	wait, hold, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer wait.Close()
	maps := []syscall.SysProcIDMap{
		{ContainerID: 0, HostID: int(base), Size: runtime.UIDs},
		{ContainerID: mounterID, HostID: 0, Size: 1},
	}
	child := exec.Command("cat") // exits when hold is closed, also if this process dies
	child.Stdin = wait
	child.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUSER, UidMappings: maps, GidMappings: maps}
	if err := child.Start(); err != nil {
		hold.Close()
		return nil, fmt.Errorf("failed to create a user namespace for ids from %d: %w", base, err)
	}
	ns, err := os.Open(fmt.Sprintf("/proc/%d/ns/user", child.Process.Pid))
	hold.Close() // cat reads EOF and exits
	child.Wait() // its status does not matter
	if err != nil {
		return nil, fmt.Errorf("failed to open the user namespace for ids from %d: %w", base, err)
	}
	return ns, nil
}

// Open mounts a directory with the ids of Namespace and further mount attributes. The mount has no mount point, and
// ends when the result is closed.
func Open(dir string, base uint32, attributes uint64) (*os.File, error) {
	ns, err := Namespace(base)
	if err != nil {
		return nil, err
	}
	defer ns.Close()
	return Clone(dir, unix.MountAttr{Attr_set: unix.MOUNT_ATTR_IDMAP | attributes, Userns_fd: uint64(ns.Fd())})
}

// Clone returns a private bind mount of a directory that has no mount point yet.
func Clone(dir string, attr unix.MountAttr) (*os.File, error) {
	tree, err := unix.OpenTree(unix.AT_FDCWD, dir, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return nil, &os.PathError{Op: "open_tree", Path: dir, Err: err}
	}
	attr.Propagation = unix.MS_PRIVATE
	if err := unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &attr); err != nil {
		unix.Close(tree)
		return nil, fmt.Errorf("the file system of %s does not support idmapped mounts, "+
			"which need Linux 5.12 and ext4, btrfs or xfs: %w", dir, err)
	}
	return os.NewFile(uintptr(tree), dir), nil
}

// SupportsOverlay reports whether the kernel can create an idmapped mount of an overlayfs. It tries that with empty
// temporary directories, and returns false after any error.
func SupportsOverlay() bool {
	dir, err := os.MkdirTemp("", "vzcluster-idmap-")
	if err != nil {
		return false
	}
	defer os.RemoveAll(dir)
	layers := []string{filepath.Join(dir, "a"), filepath.Join(dir, "b")} // the minimum without an upper layer
	for _, layer := range layers {
		if os.Mkdir(layer, 0o700) != nil {
			return false
		}
	}
	overlay, err := unix.Fsopen("overlay", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return false
	}
	defer unix.Close(overlay)
	if unix.FsconfigSetString(overlay, "lowerdir", strings.Join(layers, ":")) != nil {
		return false
	}
	if unix.FsconfigCreate(overlay) != nil {
		return false
	}
	mount, err := unix.Fsmount(overlay, unix.FSMOUNT_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(mount)
	ns, err := Namespace(runtime.UIDs)
	if err != nil {
		return false
	}
	defer ns.Close()
	mapped := unix.MountAttr{Attr_set: unix.MOUNT_ATTR_IDMAP, Userns_fd: uint64(ns.Fd())}
	return unix.MountSetattr(mount, "", unix.AT_EMPTY_PATH, &mapped) == nil
}
