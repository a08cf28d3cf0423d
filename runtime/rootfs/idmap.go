package rootfs

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// mounterID is the on-disk id of the host's root. Overlayfs writes its own files as the user who mounted it. That is
// host uid 0, which is outside of the container's range and could write nothing without an on-disk id. No file of the
// container has this owner.
const mounterID = 4_000_000

// mapping is the user namespace for a container's idmapped mounts. It is cached because creating it takes a process,
// and an incoming root is mounted again during the downtime.
type mapping struct {
	base uint32
	ns   *os.File
}

// userNamespace returns the user namespace for a container's idmapped mounts.
func (r *Roots) userNamespace(spec runtime.Spec) (*os.File, error) {
	r.mu.Lock()
	m, ok := r.maps[spec.ID]
	r.mu.Unlock()
	if ok && m.base == spec.UIDBase {
		return m.ns, nil
	}
	ns, err := idmap(spec.UIDBase)
	if err != nil {
		return nil, err
	}
	r.closeUserNamespace(spec.ID)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.maps[spec.ID] = mapping{spec.UIDBase, ns}
	return ns, nil
}

// closeUserNamespace closes the cached user namespace of a container.
func (r *Roots) closeUserNamespace(id int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if m, ok := r.maps[id]; ok {
		m.ns.Close()
		delete(r.maps, id)
	}
}

// idmap opens a user namespace that maps the on-disk ids 0..65535 to the range from base, and mounterID to 0. It starts
// a process for that, which has exited when idmap returns.
func idmap(base uint32) (*os.File, error) {
	wait, hold, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer wait.Close()
	maps := []syscall.SysProcIDMap{{ContainerID: 0, HostID: int(base), Size: runtime.UIDs}, {ContainerID: mounterID, HostID: 0, Size: 1}}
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

// bindMapped creates an idmapped bind mount with additional mount attributes.
func bindMapped(from, to string, ids *os.File, attributes uint64) error {
	return bind(from, to, unix.MountAttr{Attr_set: unix.MOUNT_ATTR_IDMAP | attributes, Propagation: unix.MS_PRIVATE, Userns_fd: uint64(ids.Fd())})
}

// bindPlain creates a bind mount without an id mapping.
func bindPlain(from, to string, attributes uint64) error {
	return bind(from, to, unix.MountAttr{Attr_set: attributes, Propagation: unix.MS_PRIVATE})
}

func bind(from, to string, attr unix.MountAttr) error {
	tree, err := unix.OpenTree(unix.AT_FDCWD, from, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return &os.PathError{Op: "open_tree", Path: from, Err: err}
	}
	defer unix.Close(tree)
	if err := unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &attr); err != nil {
		return fmt.Errorf("the file system of %s does not support idmapped mounts, which need Linux 5.12 and ext4, btrfs or xfs: %w", from, err)
	}
	if err := unix.MoveMount(tree, "", unix.AT_FDCWD, to, unix.MOVE_MOUNT_F_EMPTY_PATH); err != nil {
		return &os.PathError{Op: "move_mount", Path: to, Err: err}
	}
	return nil
}
