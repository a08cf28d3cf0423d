package procview

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// rebindAll replaces the mounts of a dead server in every container that has them. It skips containers that exit
// meanwhile.
func (p *Process) rebindAll() error {
	if p.Processes == nil {
		return nil
	}
	pids, err := p.Processes()
	if err != nil {
		return fmt.Errorf("failed to list the processes of containers: %w", err)
	}
	var errs []error
	seen := map[string]bool{"": true} // services may have mounts of their own
	for _, pid := range pids {
		mounts, _ := os.Readlink(fmt.Sprintf("/proc/%d/ns/mnt", pid))
		if seen[mounts] {
			continue
		}
		seen[mounts] = true
		if err := p.rebind(pid); err != nil && !errors.Is(err, os.ErrNotExist) && !errors.Is(err, unix.ESRCH) {
			errs = append(errs, fmt.Errorf("failed to rebind the /proc files in the container of process %d: %w",
				pid, err))
		}
	}
	return errors.Join(errs...)
}

// rebind replaces a container's mounts of a dead server. A container that started without a server has none.
func (p *Process) rebind(pid int) error {
	mounts, err := proc.Mounts(pid)
	if err != nil {
		return err
	}

	var paths []string
	for _, m := range mounts {
		if slices.Contains(Files(), m.Mountpoint) && !slices.Contains(paths, m.Mountpoint) {
			paths = append(paths, m.Mountpoint)
		}
	}
	for _, m := range mounts {
		if strings.Contains(m.Root, "/systemd/inaccessible/") { // InaccessiblePaths must stay in force
			paths = slices.DeleteFunc(paths, func(path string) bool { return path == m.Mountpoint })
		}
	}
	if len(paths) == 0 {
		return nil
	}
	return p.mountIn(pid, paths)
}

// mountIn mounts files in the mount namespace of a process. It resolves the paths there, so that the container cannot
// redirect them to the host.
func (p *Process) mountIn(pid int, paths []string) error {
	return osthread.Run(func() error { return p.enterAndMount(pid, paths) })
}

func (p *Process) enterAndMount(pid int, paths []string) error {
	trees := map[string]int{}
	defer func() {
		for _, fd := range trees {
			unix.Close(fd)
		}
	}()
	for _, path := range paths {
		fd, err := unix.OpenTree(unix.AT_FDCWD, filepath.Join(p.Dir, path), unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
		if err != nil {
			return fmt.Errorf("failed to open %s: %w", path, err)
		}
		trees[path] = fd
		// As a peer of the host's mount, it would pass the container's mounts on to the host.
		attributes := unix.MountAttr{Propagation: unix.MS_PRIVATE, Attr_set: unix.MOUNT_ATTR_RDONLY}
		if err := unix.MountSetattr(fd, "", unix.AT_EMPTY_PATH, &attributes); err != nil {
			return fmt.Errorf("failed to make the mount of %s private: %w", path, err)
		}
	}
	ns, err := unix.Open(fmt.Sprintf("/proc/%d/ns/mnt", pid), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(ns)
	// setns into a mount namespace needs unshared file system attributes
	if err := unix.Unshare(unix.CLONE_FS); err != nil {
		return fmt.Errorf("failed to unshare the working directory: %w", err)
	}
	if err := unix.Setns(ns, unix.CLONE_NEWNS); err != nil {
		return fmt.Errorf("failed to enter the mount namespace of process %d: %w", pid, err)
	}
	for _, path := range paths {
		err := unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
		if err != nil && err != unix.EINVAL { // a service's user namespace may lock the mount, but it can be covered
			return fmt.Errorf("failed to unmount %s: %w", path, err)
		}
		if err := unix.MoveMount(trees[path], "", unix.AT_FDCWD, path, unix.MOVE_MOUNT_F_EMPTY_PATH); err != nil {
			return fmt.Errorf("failed to mount %s: %w", path, err)
		}
	}
	return nil
}
