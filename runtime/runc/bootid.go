package runc

import (
	"errors"
	"fmt"
	"path"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
)

// kernelBootID is the file by which journalctl and other programs tell boots apart.
const kernelBootID = "/proc/sys/kernel/random/boot_id"

// mountBootID binds runtime.BootIDFile over the kernel's file, which runc refuses to do. The container's init must not
// have started. A checkpoint saves the mount like one of the container's own.
func mountBootID(pid int, nesting bool) error {
	return osthread.Run(func() error {
		if err := enterMounts(pid); err != nil {
			return err
		}
		if nesting {
			if err := bindInside("/proc", runtime.SpareProc, 0); err != nil {
				return err
			}
		}
		err := bindInside(runtime.BootIDFile, kernelBootID, unix.MOUNT_ATTR_RDONLY)
		if errors.Is(err, unix.ENOENT) {
			return nil // a volume covers /dev
		}
		return err
	})
}

// enterMounts moves the calling thread to the mount namespace and the root of a process.
func enterMounts(pid int) error {
	ns, err := unix.Open(fmt.Sprintf("/proc/%d/ns/mnt", pid), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(ns)
	if err := unix.Unshare(unix.CLONE_FS); err != nil {
		return err
	}
	return unix.Setns(ns, unix.CLONE_NEWNS)
}

// bindInside makes a private bind without the mounts below its source.
func bindInside(source, target string, attributes uint64) error {
	const flags = unix.OPEN_TREE_CLONE | unix.OPEN_TREE_CLOEXEC | unix.AT_SYMLINK_NOFOLLOW
	tree, err := unix.OpenTree(unix.AT_FDCWD, path.Join("/", source), flags)
	if err != nil {
		return fmt.Errorf("failed to open %s: %w", source, err)
	}
	defer unix.Close(tree)
	attr := unix.MountAttr{Attr_set: attributes, Propagation: unix.MS_PRIVATE}
	if err := unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &attr); err != nil {
		return fmt.Errorf("failed to set the options of %s: %w", target, err)
	}
	err = unix.MoveMount(tree, "", unix.AT_FDCWD, path.Join("/", target), unix.MOVE_MOUNT_F_EMPTY_PATH)
	if err != nil {
		return fmt.Errorf("failed to mount %s: %w", target, err)
	}
	return nil
}
