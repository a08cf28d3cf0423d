package procfs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// serveAgain binds the files over those of a dead process, in every container that has them. One that has ended
// meanwhile needs nothing.
func (p *Process) serveAgain() error {
	if p.Processes == nil {
		return nil
	}
	pids, err := p.Processes()
	if err != nil {
		return fmt.Errorf("list the containers that see their own figures: %w", err)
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
			errs = append(errs, fmt.Errorf("bind the figures in the container of process %d: %w", pid, err))
		}
	}
	return errors.Join(errs...)
}

// formerly was served as well. The kernel knows it better, since containers have clocks of their own.
const formerly = "/proc/uptime"

// rebind replaces the files that a container has of a dead process. Containers that began without it have none.
func (p *Process) rebind(pid int) error {
	f, err := os.Open(fmt.Sprintf("/proc/%d/mountinfo", pid))
	if err != nil {
		return err
	}
	defer f.Close()
	has, err := mountinfo.GetMountsFromReader(f, func(m *mountinfo.Info) (skip, stop bool) {
		return !slices.Contains(append(Files(), formerly), m.Mountpoint), false
	})
	if err != nil || len(has) == 0 {
		return err
	}
	var paths []string
	for _, m := range has {
		if !slices.Contains(paths, m.Mountpoint) {
			paths = append(paths, m.Mountpoint)
		}
	}
	return p.mountIn(pid, paths)
}

// mountIn mounts files inside the mount namespace of a process. Paths are looked up there, so that whatever the container
// has made of them leads nowhere else.
func (p *Process) mountIn(pid int, paths []string) error {
	return runtime.OnThread(func() error { return p.enterAndMount(pid, paths) })
}

func (p *Process) enterAndMount(pid int, paths []string) error {
	trees := map[string]int{}
	defer func() {
		for _, fd := range trees {
			unix.Close(fd)
		}
	}()
	for _, path := range paths {
		if path == formerly {
			continue
		}
		fd, err := unix.OpenTree(unix.AT_FDCWD, filepath.Join(p.Dir, path), unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
		if err != nil {
			return fmt.Errorf("open %s: %w", path, err)
		}
		trees[path] = fd
	}
	ns, err := unix.Open(fmt.Sprintf("/proc/%d/ns/mnt", pid), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(ns)
	if err := unix.Unshare(unix.CLONE_FS); err != nil { // a namespace of mounts can only be entered alone
		return fmt.Errorf("leave the shared working directory: %w", err)
	}
	if err := unix.Setns(ns, unix.CLONE_NEWNS); err != nil {
		return fmt.Errorf("enter the mounts of process %d: %w", pid, err)
	}
	for _, path := range paths {
		err := unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
		if err != nil && err != unix.EINVAL { // a service with users of its own may not unmount it, but it can be covered
			return fmt.Errorf("unmount %s: %w", path, err)
		}
		if fd, has := trees[path]; has {
			if err := unix.MoveMount(fd, "", unix.AT_FDCWD, path, unix.MOVE_MOUNT_F_EMPTY_PATH); err != nil {
				return fmt.Errorf("mount %s: %w", path, err)
			}
		}
	}
	return nil
}
