package tmpfs

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/mounts"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// view is a private mount of a directory. It also shows the files that the container has covered with other mounts.
type view struct {
	fd   int
	path string // from the root of the file system
}

// open opens a file for reading by its path from the root of the file system.
func (v *view) open(path string, inode, flags uint64) (int, error) {
	if v.path != "." {
		path = "." + strings.TrimPrefix(path, v.path)
	}
	return openInode(v.fd, path, inode, flags|unix.O_NOATIME)
}

// openInode fails with ENOENT if the path leads to another inode by now.
func openInode(dir int, path string, inode, flags uint64) (int, error) {
	fd, err := proc.OpenAt(dir, path, flags|unix.O_NOFOLLOW, unix.RESOLVE_BENEATH|unix.RESOLVE_NO_XDEV)
	if err != nil || inode == rootID {
		return fd, err
	}
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil || st.Ino != inode {
		unix.Close(fd)
		return -1, cmp.Or(err, error(unix.ENOENT))
	}
	return fd, nil
}

// isGone reports whether an error means that the container has deleted or replaced a file.
func isGone(err error) bool {
	var errno unix.Errno
	return errors.As(err, &errno) &&
		slices.Contains([]unix.Errno{unix.ENOENT, unix.ENOTDIR, unix.ELOOP, unix.ENXIO}, errno)
}

func pathOf(fd int) string { return "/proc/self/fd/" + strconv.Itoa(fd) }

// findMounts returns the mounts of the container's own file systems in all its mount namespaces, by device.
func findMounts(ct runtime.Checkpoint, init int, pids []int) (map[uint64][]proc.Mount, error) {
	bound := budget.New()
	all, err := proc.MountsWithin(bound, init)
	if err != nil {
		return nil, err
	}
	ofHost := mounts.HostDevices(ct, all)

	rootOf := func(pid int) string { return proc.Link(pid, "ns/mnt") + proc.Link(pid, "root") }
	seen := map[string]bool{rootOf(init): true}
	for _, pid := range pids {
		if id := rootOf(pid); !seen[id] {
			more, err := proc.MountsWithin(bound, pid)
			seen[id] = err == nil // otherwise the process has exited
			all = append(all, more...)
		}
	}

	found := map[uint64][]proc.Mount{}
	for _, m := range all {
		inMemory := m.FSType == "tmpfs" || m.FSType == "ramfs"
		if inMemory && !ofHost[m.Device()] {
			found[m.Device()] = append(found[m.Device()], m)
		}
	}
	return found, bound.Err()
}

// topDirectories returns the mounted directories of a file system that lie in no other mounted directory. That is
// usually the root. For PrivateTmp=disconnected, systemd mounts only two subdirectories.
func topDirectories(mounted []proc.Mount) (tops []string) {
	var roots []string
	for _, m := range mounted {
		if m.Root == "/" {
			return []string{"."}
		}
		roots = append(roots, m.Root[1:]+"/")
	}
	slices.Sort(roots)
	for _, root := range roots {
		if len(tops) == 0 || !strings.HasPrefix(root, tops[len(tops)-1]+"/") {
			tops = append(tops, strings.TrimSuffix(root, "/"))
		}
	}
	return tops
}

// openViews returns a view of each top directory, or nil if one cannot be reached.
func openViews(mounted []proc.Mount) (views []*view) {
	for _, top := range topDirectories(mounted) {
		v := openView(mounted, top)
		if v == nil {
			closeViews(views)
			return nil
		}
		views = append(views, v)
	}
	return views
}

func openView(mounted []proc.Mount, top string) *view {
	for _, m := range mounted {
		if cmp.Or(m.Root[1:], ".") != top || strings.HasSuffix(top, "//deleted") {
			continue
		}
		if fd, err := cloneMount(m); err == nil {
			return &view{fd, top}
		}
	}
	return nil
}

// cloneMount returns a private copy of a directory's mount, without the mounts below it. Reading through the
// copy changes no access time. It fails if another mount covers m.
func cloneMount(m proc.Mount) (clone int, err error) {
	point, err := m.Open()
	if err != nil {
		return -1, err
	}
	defer unix.Close(point)
	var st unix.Statx_t
	err = unix.Statx(point, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_MNT_ID, &st)
	isRoot := st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
	if err != nil || st.Mnt_id != uint64(m.ID) || !isRoot {
		return -1, unix.EXDEV
	}
	namespace, err := m.OpenNamespace()
	if err != nil {
		return -1, err
	}
	defer unix.Close(namespace)

	err = osthread.Run(func() (err error) { // the kernel copies only mounts of the caller's namespace
		if err := unix.Unshare(unix.CLONE_FS); err != nil {
			return err
		}
		if err := unix.Setns(namespace, unix.CLONE_NEWNS); err != nil {
			return err
		}
		clone, err = unix.OpenTree(point, "", unix.AT_EMPTY_PATH|unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
		return err
	})
	if err != nil {
		return -1, err
	}
	flags := unix.MountAttr{
		Attr_set: unix.MOUNT_ATTR_NOATIME, Attr_clr: unix.MOUNT_ATTR__ATIME, Propagation: unix.MS_PRIVATE,
	}
	if err := unix.MountSetattr(clone, "", unix.AT_EMPTY_PATH, &flags); err != nil {
		unix.Close(clone)
		return -1, err
	}
	return clone, nil
}

func closeViews(views []*view) {
	for _, v := range views {
		unix.Close(v.fd)
	}
}

// mountOptions returns the options with which the builder creates the file system of a mount. CRIU makes it read-only,
// and the last pass sets its limits.
func mountOptions(m proc.Mount, uid uint32) string {
	options := []string{"source=" + cmp.Or(m.Source, "none")}
	if m.FSType == "tmpfs" { // the kernel cannot add a limit later, so 0 would not do
		options = append(options, "size=1024t", "nr_inodes=1g")
	}
	for option := range strings.SplitSeq(m.VFSOptions, ",") {
		key, value, _ := strings.Cut(option, "=")
		switch key {
		case "ro", "rw", "size", "nr_inodes", "seclabel":
		case "uid", "gid":
			id, _ := strconv.ParseUint(value, 10, 32) // the kernel has printed it
			options = append(options, key+"="+strconv.FormatUint(id-uint64(uid), 10))
		default:
			options = append(options, option)
		}
	}
	return strings.Join(options, "\x00")
}
