// Package nested locates and mounts the data directories of container engines that run inside a container.
//
// An engine keeps its images in overlays, and Linux does not accept an overlay as the upper layer of another one. A
// container's root is an overlay. So a private layer holds these directories in Top, next to the overlay's upper
// directory, and they are mounted on their paths in the root. Every copy of the layer's blocks includes them.
//
// The one rule for callers: code that reads the files of a layer must read Top too.
package nested

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/rootfs/idmap"
)

// Top is the directory of a layer's image that holds the data directories. A layer that was never started with nesting
// lacks it.
const Top = "nested"

// Dir is the name of a data directory, in Top and in the container's /var/lib.
type Dir string

// Dirs returns the data directories of Docker, of containerd, and of podman and buildah.
func Dirs() []Dir { return []Dir{"docker", "containerd", "containers"} }

// Path returns the absolute path in the container.
func (d Dir) Path() string { return "/var/lib/" + string(d) }

// In returns the path on the host, given that of Top.
func (d Dir) In(top string) string { return filepath.Join(top, string(d)) }

// Exists reports whether top has the directory.
func (d Dir) Exists(top string) bool {
	info, err := os.Lstat(d.In(top))
	return err == nil && info.IsDir()
}

// CoveredBy reports whether one of the mounts is on the directory or above it.
func (d Dir) CoveredBy(mounts []runtime.DirMount) bool {
	return slices.ContainsFunc(mounts, func(m runtime.DirMount) bool {
		return strings.HasPrefix(d.Path()+"/", m.Path+"/")
	})
}

// Open opens the directory's path in a root. It fails with ELOOP if the path has a symbolic link.
func (d Dir) Open(root string) (*os.File, error) {
	top, err := os.Open(root)
	if err != nil {
		return nil, err
	}
	defer top.Close()
	return fstree.Confined{Dir: top, Resolve: fstree.NoLinks}.OpenFile(d.Path()[1:], unix.O_DIRECTORY, 0)
}

// MountPoint returns where Top is mounted with the container's ids while its root is mounted.
func MountPoint(root string) string { return filepath.Join(filepath.Dir(root), Top) }

// Shown returns the directories of top that belong on a root. It omits one whose path the container has replaced, as
// with a symbolic link to another disk, because the mount would hide the files there.
func Shown(top, root string) []Dir {
	return slices.DeleteFunc(Dirs(), func(d Dir) bool {
		if !d.Exists(top) {
			return true
		}
		at, err := d.Open(root)
		return err != nil || at.Close() != nil
	})
}

// Attach mounts the directories of top on a root that no container runs in (idempotent). It adds the mount attributes,
// such as unix.MOUNT_ATTR_RDONLY. A lazy unmount of the root ends these mounts, and so does UnmountRoot.
func Attach(top, root string, attributes uint64) error {
	for _, d := range Shown(top, root) {
		if err := d.attach(top, root, attributes); err != nil {
			return &os.PathError{Op: "mount", Path: d.Path(), Err: err}
		}
	}
	return nil
}

func (d Dir) attach(top, root string, attributes uint64) error {
	at, err := d.Open(root)
	if err != nil {
		return err
	}
	defer at.Close()
	tree, err := idmap.Clone(d.In(top), unix.MountAttr{Attr_set: attributes})
	if err != nil {
		return err
	}
	defer tree.Close()
	is, isErr := at.Stat()
	wanted, err := tree.Stat()
	if err = errors.Join(isErr, err); err != nil || os.SameFile(is, wanted) {
		return err
	}
	return unix.MoveMount(int(tree.Fd()), "", int(at.Fd()), "",
		unix.MOVE_MOUNT_F_EMPTY_PATH|unix.MOVE_MOUNT_T_EMPTY_PATH)
}

// IsBelow reports whether a path of the container lies in a data directory.
func IsBelow(name string) bool {
	return slices.ContainsFunc(Dirs(), func(d Dir) bool { return strings.HasPrefix(name, d.Path()+"/") })
}

// IsMount reports whether a mount shows a data directory, or a directory in one.
func IsMount(m *mountinfo.Info) bool {
	return m.FSType == "ext4" && slices.ContainsFunc(Dirs(), func(d Dir) bool {
		return strings.HasPrefix(m.Root+"/", d.In("/"+Top)+"/")
	})
}

// UnmountRoot unmounts a root together with the mounts of Attach. If one of them is in use, it returns EBUSY and leaves
// all of them mounted.
func UnmountRoot(root string) (err error) {
	if root, err = filepath.EvalSymlinks(root); errors.Is(err, fs.ErrNotExist) {
		return unix.ENOENT
	} else if err != nil {
		return err
	}
	mounts, err := mountinfo.GetMounts(func(m *mountinfo.Info) (skip, stop bool) {
		return !strings.HasPrefix(m.Mountpoint, root+"/") || !IsMount(m), false
	})
	if err != nil {
		return err
	}
	for _, m := range mounts {
		spare, failed := idmap.Clone(m.Mountpoint, unix.MountAttr{})
		if failed != nil {
			return failed
		}
		defer spare.Close()
		if err := unix.Unmount(m.Mountpoint, unix.UMOUNT_NOFOLLOW); err != nil {
			return err
		}
		defer func() {
			if err != nil {
				err = errors.Join(err,
					unix.MoveMount(int(spare.Fd()), "", unix.AT_FDCWD, m.Mountpoint, unix.MOVE_MOUNT_F_EMPTY_PATH))
			}
		}()
	}
	return unix.Unmount(root, unix.UMOUNT_NOFOLLOW)
}
