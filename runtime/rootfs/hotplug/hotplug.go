// Package hotplug adds mounts to the mount namespaces of a running container, and removes them. It names the processes
// that prevent either.
//
// The one rule for callers: the host must have each mount at its runtime.MountPoint, because the container's copies are
// recognized by that one.
package hotplug

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Guest is a running container.
type Guest struct {
	Init      int // PID on the host
	UIDBase   uint32
	Root      string             // where the host has mounted its root
	Mounts    []runtime.DirMount // all, also those that change
	Processes func() ([]int, error)

	BootMounts []string // the other mount points that a boot mounts before Mounts
}

// Partition divides mounts into those that the init of the container has, and the others. It fails if the host has one
// of them, and the mounts of the container cannot be read.
func (g Guest) Partition(mounts []runtime.DirMount) (attached, missing []runtime.DirMount, _ error) {
	all, err := proc.Mounts(g.Init)
	isUnknown := err != nil && !proc.HasExited(g.Init)
	for _, f := range mounts {
		source, mounted := g.source(f)
		isCopy := func(m proc.Mount) bool { return m.Mountpoint == f.Path && source.has(m) }
		switch {
		case mounted && isUnknown:
			return nil, nil, fmt.Errorf("failed to read the mounts of the container: %w", err)
		case mounted && slices.ContainsFunc(all, isCopy):
			attached = append(attached, f)
		default:
			missing = append(missing, f)
		}
	}
	return attached, missing, nil
}

// Attach mounts in the order given, and creates missing mount points. It follows no symbolic link. Other mount
// namespaces of the container get the mounts by propagation, as on any machine. It calls ready once all mounts are
// prepared, and adds none if that fails.
func (g Guest) Attach(mounts []runtime.DirMount, ready func() error) error {
	var trees []int
	for _, f := range mounts {
		tree, err := lockedClone(runtime.MountPoint(g.Root, f))
		if err != nil {
			return fmt.Errorf("failed to prepare the mount on %s: %w", f.Path, err)
		}
		defer unix.Close(tree)
		trees = append(trees, tree)
	}
	if err := ready(); err != nil {
		return err
	}
	for i, f := range mounts {
		if err := g.attach(trees[i], f.Path); err != nil {
			return fmt.Errorf("failed to mount on %s in the container: %w", f.Path, err)
		}
	}
	return nil
}

// MakeMountPoint creates a missing mount point, so that Attach is unlikely to fail.
func (g Guest) MakeMountPoint(path string) error {
	return g.enter(g.Init, func() error {
		point, err := makeMountPoint(path)
		if err != nil {
			return refuse("cannot create the mount point %s: %v; choose another path", path, err)
		}
		return unix.Close(point)
	})
}

func (g Guest) attach(tree int, path string) error {
	return g.enter(g.Init, func() error {
		point, err := makeMountPoint(path)
		if err != nil {
			return err
		}
		defer unix.Close(point)
		return unix.MoveMount(tree, "", point, "", unix.MOVE_MOUNT_F_EMPTY_PATH|unix.MOVE_MOUNT_T_EMPTY_PATH)
	})
}

// lockedClone returns a private copy of a mount, whose flags ro, nosuid and nodev no container can clear. Linux locks
// them only when it copies a mount namespace for another user namespace; see mount_namespaces(7).
func lockedClone(mount string) (tree int, err error) {
	if mount, err = filepath.EvalSymlinks(mount); err != nil { // a link would lead back to this namespace
		return -1, err
	}
	holder := exec.Command("cat") // exits when its input is closed, also if this process dies
	holder.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS}
	input, err := holder.StdinPipe()
	if err != nil {
		return -1, err
	}
	if err := holder.Start(); err != nil {
		return -1, fmt.Errorf("failed to create a mount namespace: %w", err)
	}
	defer holder.Wait() //nolint:errcheck // its status does not matter
	defer input.Close()

	namespace, err := os.Open(proc.Path(holder.Process.Pid, "ns/mnt"))
	if err != nil {
		return -1, err
	}
	defer namespace.Close()
	copied, err := os.OpenFile(proc.Path(holder.Process.Pid, "root"+mount), unix.O_PATH, 0)
	if err != nil {
		return -1, err
	}
	defer copied.Close()
	err = osthread.Run(func() error {
		if err := join(namespace); err != nil {
			return err
		}
		tree, err = unix.OpenTree(int(copied.Fd()), "", unix.AT_EMPTY_PATH|unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
		return os.NewSyscallError("open_tree", err)
	})
	if err != nil {
		return -1, err
	}
	private := unix.MountAttr{Propagation: unix.MS_PRIVATE}
	if err := unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &private); err != nil {
		unix.Close(tree)
		return -1, os.NewSyscallError("mount_setattr", err)
	}
	return tree, nil
}

// join moves the calling thread to a mount namespace and its root.
func join(namespace *os.File) error {
	if err := unix.Unshare(unix.CLONE_FS); err != nil {
		return os.NewSyscallError("unshare", err)
	}
	return os.NewSyscallError("setns", unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNS))
}

// enter calls do in the mount namespace of a process of the container. New files belong to the container's root user.
func (g Guest) enter(pid int, do func() error) error {
	process, err := os.Open(proc.Path(pid, "")) // it names no other process after a reuse of the PID
	if err != nil {
		return err
	}
	defer process.Close()
	members, err := g.Processes()
	if err != nil {
		return err
	}
	if !slices.Contains(members, pid) {
		return unix.ESRCH
	}
	namespace, err := os.Open(fmt.Sprintf("/proc/self/fd/%d/ns/mnt", process.Fd()))
	if err != nil {
		return err
	}
	defer namespace.Close()
	return osthread.RunAsOwner(g.UIDBase, func() error {
		if err := join(namespace); err != nil {
			return err
		}
		unix.Umask(0)
		return do()
	})
}

// makeMountPoint opens a directory below the root of the calling thread, and creates what is missing.
func makeMountPoint(path string) (int, error) {
	const flags = unix.O_PATH | unix.O_DIRECTORY
	dir, err := proc.OpenAt(unix.AT_FDCWD, "/", flags, 0)
	if err != nil {
		return -1, err
	}
	for name := range strings.SplitSeq(strings.TrimPrefix(path, "/"), "/") {
		parent := dir
		err := unix.Mkdirat(parent, name, 0o755)
		if err == nil || errors.Is(err, unix.EEXIST) {
			dir, err = proc.OpenAt(parent, name, flags, 0)
		}
		unix.Close(parent)
		if err != nil {
			return -1, err
		}
	}
	return dir, nil
}

// Detach removes a mount from its path in all mount namespaces of the container (idempotent). It returns a
// runtime.UnsupportedError if the mount is busy. Call CheckUnused first.
func (g Guest) Detach(f runtime.DirMount) error {
	source, mounted := g.source(f)
	if !mounted {
		return nil
	}
	all, err := g.namespaces()
	if err != nil {
		return err
	}
	for _, ns := range all { // init is first, and its unmount propagates to most others
		err := g.unmountIn(ns.pid, f.Path, source)
		if err != nil && !proc.HasExited(ns.pid) {
			return refuse("the mount namespace of %s holds %s (%v); unmount it there, or stop the container first",
				name(ns.pid), f.Path, err)
		}
	}
	return nil
}

// unmountIn removes the mounts of a source that are stacked on a path.
func (g Guest) unmountIn(pid int, path string, source subtree) error {
	all, err := proc.Mounts(pid)
	if err != nil {
		return err
	}
	stack := slices.DeleteFunc(slices.Clone(all), func(m proc.Mount) bool { return m.Mountpoint != path })
	own := slices.DeleteFunc(stack, func(m proc.Mount) bool { return !source.has(m) })
	if len(own) == 0 {
		return nil
	}
	if proc.ServedAmong(all).Covers(filepath.Dir(path)) { // its server may be frozen
		return errors.New("it lies in a FUSE file system")
	}
	for _, m := range slices.Backward(own) {
		isForeignChild := func(o proc.Mount) bool { return o.Parent == m.ID && !source.has(o) }
		if slices.ContainsFunc(all, isForeignChild) {
			return errors.New("something else is mounted on it")
		}
		if err := g.enter(pid, func() error { return unmount(path, own) }); err != nil {
			return err
		}
	}
	return nil
}

// unmount removes the mount that a path leads to without symbolic links, provided that it is one of the expected ones.
// It changes the working directory of the calling thread.
func unmount(path string, expected []proc.Mount) error {
	errHidden := errors.New("a mount above it hides it")
	parent, err := proc.OpenAt(unix.AT_FDCWD, filepath.Dir(path), unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return errHidden
	}
	defer unix.Close(parent)
	var st unix.Statx_t
	name := filepath.Base(path)
	err = unix.Statx(parent, name, unix.AT_STATX_DONT_SYNC|unix.AT_SYMLINK_NOFOLLOW, unix.STATX_MNT_ID, &st)
	isExpected := slices.ContainsFunc(expected, func(m proc.Mount) bool { return uint64(m.ID) == st.Mnt_id })
	if err == nil && !isExpected { // a stale directory of NFS has no status, and can still be unmounted
		return errHidden
	}
	if err := unix.Fchdir(parent); err != nil {
		return err
	}
	defer unix.Chdir("/") //nolint:errcheck // the thread must not keep the parent busy until it has exited
	return unix.Unmount(name, unix.UMOUNT_NOFOLLOW)
}
