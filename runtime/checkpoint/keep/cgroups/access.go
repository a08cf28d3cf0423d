package cgroups

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// cgroupAccess records who may use a cgroup. systemd delegates a subtree to a user's manager, or to a service with
// Delegate=yes, by changing the owner of directories and files and by setting extended attributes.
type cgroupAccess struct {
	Owner  owner             `json:"owner"`            // of the directory, and of the files that Owners does not list
	Owners map[string]owner  `json:"owners,omitempty"` // by file name
	Modes  map[string]uint32 `json:"modes,omitempty"`  // by file name, "." for the directory; only unusual ones
	Xattrs map[string][]byte `json:"xattrs,omitempty"` // of the directory, in the namespace "user."
}

// owner holds the ids that the host sees.
type owner struct {
	UID uint32 `json:"uid"`
	GID uint32 `json:"gid"`
}

// size estimates the memory of a, in bytes.
func (a cgroupAccess) size() int {
	const perEntry = 64
	size := perEntry * (len(a.Owners) + len(a.Modes) + len(a.Xattrs))
	for name, value := range a.Xattrs {
		size += len(name) + len(value)
	}
	return size
}

// readAccess reads the owners, modes and attributes of one cgroup.
func readAccess(path string) (cgroupAccess, error) {
	a := cgroupAccess{Owners: map[string]owner{}, Modes: map[string]uint32{}, Xattrs: map[string][]byte{}}
	dir, err := os.Open(path)
	if err != nil {
		return a, err
	}
	defer dir.Close()
	err = eachCgroupFile(dir, func(fd int, name string) error {
		var st unix.Stat_t
		if err := unix.Fstatat(fd, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
			return err
		}
		if o := (owner{st.Uid, st.Gid}); name == "." {
			a.Owner = o
		} else if o != a.Owner {
			a.Owners[name] = o
		}
		usual := []uint32{unix.S_IFDIR | 0o755, unix.S_IFREG | 0o644, unix.S_IFREG | 0o444, unix.S_IFREG | 0o200}
		if !slices.Contains(usual, st.Mode) {
			a.Modes[name] = st.Mode & 0o777
		}
		return nil
	})
	if err != nil {
		return a, err
	}
	if size, err := unix.Flistxattr(int(dir.Fd()), nil); err != nil || size == 0 {
		return a, nil // cgroup v1 supports none by default
	}
	buffer := make([]byte, 64<<10) // the kernel's limit for the list and for a value
	n, err := unix.Flistxattr(int(dir.Fd()), buffer)
	for name := range strings.SplitSeq(string(buffer[:max(n, 0)]), "\x00") {
		if strings.HasPrefix(name, "user.") && err == nil {
			n, err = unix.Fgetxattr(int(dir.Fd()), name, buffer)
			a.Xattrs[name] = slices.Clone(buffer[:max(n, 0)])
		}
	}
	return a, err
}

// apply sets the owners, modes and attributes of a cgroup below root. Ids outside of the container's range, which
// begins at base, become those of its root.
func (a cgroupAccess) apply(root *os.Root, name string, base uint32) error {
	dir, err := root.Open(name)
	if err != nil {
		return err
	}
	defer dir.Close()
	for name, value := range a.Xattrs {
		if !strings.HasPrefix(name, "user.") {
			return fmt.Errorf("the attribute %q is not allowed", name)
		}
		if err := unix.Fsetxattr(int(dir.Fd()), name, value, 0); err != nil && !errors.Is(err, unix.EOPNOTSUPP) {
			return fmt.Errorf("failed to set attribute %s: %w", name, err)
		}
	}
	return eachCgroupFile(dir, func(fd int, name string) error {
		o, ok := a.Owners[name]
		if !ok {
			o = a.Owner
		}
		if err := unix.Fchownat(fd, name, checkpoint.OwnID(base, o.UID), checkpoint.OwnID(base, o.GID),
			unix.AT_SYMLINK_NOFOLLOW); err != nil {
			return err
		}
		if mode, ok := a.Modes[name]; ok {
			return unix.Fchmodat(fd, name, mode&0o777, 0)
		}
		return nil
	})
}

// eachCgroupFile visits a cgroup's directory as ".", and then its files.
func eachCgroupFile(dir *os.File, visit func(dir int, name string) error) error {
	fd := int(dir.Fd())
	if err := visit(fd, "."); err != nil {
		return err
	}
	for e := range proc.DirEntries(fd, make([]byte, 2*unix.PathMax)) {
		if e.Kind != unix.DT_REG {
			continue
		}
		if err := visit(fd, e.Name); err != nil {
			return fmt.Errorf("%s: %w", e.Name, err)
		}
	}
	return nil
}
