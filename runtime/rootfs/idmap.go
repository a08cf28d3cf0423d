package rootfs

import (
	"os"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/rootfs/idmap"
)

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
	ns, err := idmap.Namespace(spec.UIDBase)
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

// bindMapped creates an idmapped bind mount with additional mount attributes.
func bindMapped(from, to string, ids *os.File, attributes uint64) error {
	return bind(from, to, unix.MountAttr{Attr_set: unix.MOUNT_ATTR_IDMAP | attributes, Userns_fd: uint64(ids.Fd())})
}

// bindPlain creates a bind mount without an id mapping.
func bindPlain(from, to string, attributes uint64) error {
	return bind(from, to, unix.MountAttr{Attr_set: attributes})
}

func bind(from, to string, attr unix.MountAttr) error {
	tree, err := idmap.Clone(from, attr)
	if err != nil {
		return err
	}
	defer tree.Close()
	if err := unix.MoveMount(int(tree.Fd()), "", unix.AT_FDCWD, to, unix.MOVE_MOUNT_F_EMPTY_PATH); err != nil {
		return &os.PathError{Op: "move_mount", Path: to, Err: err}
	}
	return nil
}
