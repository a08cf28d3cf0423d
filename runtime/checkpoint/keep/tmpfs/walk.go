package tmpfs

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

// All trees of a container may take maxListing bytes of the agent's memory. A name takes about perName bytes besides
// its text, with what a pass needs for it.
const (
	maxListing = 44 << 20
	perName    = 384
	perXattr   = 32
)

// madeUp marks the number of a directory that no mount shows.
const madeUp = 1 << 63

var errTooManyFiles = fmt.Errorf("%w; delete some, or migrate the container with --offline",
	budget.Exceeded("the names and attributes of the files in memory", maxListing))

// walker lists the files of a file system. It skips those that disappear meanwhile.
type walker struct {
	ctx      context.Context
	uid      uint32 // of the container's root, on the host
	earlier  *tree  // spares the reading of extended attributes
	highest  uint64 // files with higher inode numbers are left out
	capacity int    // what is left of maxListing
	buffer   []byte

	began unix.Timespec
	tree  *tree
}

func (w *walker) walk(views []*view) (*tree, error) {
	w.tree = newTree()
	_ = unix.ClockGettime(unix.CLOCK_REALTIME_COARSE, &w.began) // every kernel has this clock
	for _, v := range views {
		top, err := w.addTop(v)
		if err != nil {
			return nil, err
		}
		for queue := []uint64{top}; len(queue) > 0; queue = queue[1:] {
			below, err := w.addEntries(v, queue[0])
			if err != nil && !isGone(err) {
				return nil, fmt.Errorf("%.200s: %w", w.tree.files[queue[0]].path, err)
			}
			queue = append(queue, below...)
		}
	}
	return w.tree, nil
}

// addTop adds the directory that a view shows, and its ancestors.
func (w *walker) addTop(v *view) (uint64, error) {
	inode, top, err := w.describe(v, v.fd, ".")
	if err != nil {
		return 0, err
	}
	if v.path == "." {
		top.path = "."
		w.tree.files[rootID] = top
		return rootID, nil
	}

	parent := uint64(rootID)
	elements := strings.Split(v.path, "/")
	for i, base := range elements[:len(elements)-1] {
		id := xxh3.HashString(path.Join(elements[:i+1]...)) | madeUp
		if w.tree.files[id] == nil {
			w.tree.add(entry{parent, base, id}, newDirectory(""))
		}
		parent = id
	}
	w.tree.add(entry{parent, path.Base(v.path), inode}, top)
	return inode, nil
}

// addEntries adds the entries of a directory, and returns its subdirectories.
func (w *walker) addEntries(v *view, parent uint64) (below []uint64, err error) {
	at := w.tree.files[parent].path
	fd, err := v.open(at, parent, unix.O_DIRECTORY)
	if err != nil {
		return nil, err
	}
	dir := os.NewFile(uintptr(fd), at)
	defer dir.Close()
	bases, err := w.readNames(dir)
	if err != nil {
		return nil, err
	}

	for _, base := range slices.Backward(bases) { // a directory lists its newest entry first
		if len(at)+1+len(base) >= unix.PathMax {
			return nil, unix.ENAMETOOLONG
		}
		inode, f, err := w.describe(v, fd, base)
		if isGone(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		moved := f.is(unix.S_IFDIR) && w.tree.files[inode] != nil
		if moved || inode > w.highest {
			continue
		}
		w.tree.add(entry{parent, base, inode}, f)
		if f.is(unix.S_IFDIR) {
			below = append(below, inode)
		}
	}
	return below, nil
}

// readNames returns each name once, even if its file is replaced meanwhile.
func (w *walker) readNames(dir *os.File) (bases []string, err error) {
	seen := map[string]bool{}
	for w.ctx.Err() == nil {
		batch, err := dir.Readdirnames(1024)
		if errors.Is(err, io.EOF) {
			return bases, nil
		}
		if err != nil {
			return nil, err
		}
		for _, base := range batch {
			if err := w.take(perName + len(dir.Name()) + 2*len(base)); err != nil {
				return nil, err
			}
			if !seen[base] {
				seen[base] = true
				bases = append(bases, base)
			}
		}
	}
	return nil, w.ctx.Err()
}

func (w *walker) take(bytes int) error {
	w.capacity -= bytes
	w.tree.size += bytes
	if w.capacity < 0 {
		return errTooManyFiles
	}
	return nil
}

// describe reads everything but the contents of a file.
func (w *walker) describe(v *view, dir int, base string) (uint64, *file, error) {
	var st unix.Stat_t
	if err := unix.Fstatat(dir, base, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return 0, nil, err
	}
	f := &file{
		attributes: attributes{st.Mode, st.Uid - w.uid, st.Gid - w.uid, st.Atim, st.Mtim},
		inode:      st.Ino, view: v, rdev: st.Rdev, size: st.Size, used: st.Blocks * 512,
	}
	if st.Ctim.Nano() < w.began.Nano() {
		f.ctime = st.Ctim
	}

	if old := w.earlier.files[st.Ino]; old != nil && old.ctime == st.Ctim {
		f.target = old.target
		f.xattrs = old.xattrs
	} else if err := w.readDetails(f, dir, base, st.Ino); err != nil {
		return 0, nil, err
	}
	size := len(f.target)
	for _, xattr := range f.xattrs {
		size += len(xattr) + perXattr
	}
	return st.Ino, f, w.take(size)
}

// readDetails reads the target of a link and the extended attributes.
func (w *walker) readDetails(f *file, dir int, base string, inode uint64) error {
	fd, err := openInode(dir, base, inode, unix.O_PATH)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	if f.is(unix.S_IFLNK) {
		n, err := unix.Readlinkat(fd, "", w.buffer)
		if err != nil {
			return err
		}
		f.target = string(w.buffer[:n])
	}

	n, err := unix.Listxattr(pathOf(fd), w.buffer)
	if err != nil {
		return err
	}
	size := 0
	for name := range strings.SplitSeq(string(w.buffer[:n]), "\x00") {
		isHostLabel := name == "security.selinux" || strings.HasPrefix(name, "security.SMACK")
		if name == "" || isHostLabel {
			continue
		}
		n, err := unix.Getxattr(pathOf(fd), name, w.buffer)
		if errors.Is(err, unix.ENODATA) {
			continue
		}
		if err != nil {
			return err
		}
		if size += n; size > w.capacity {
			return errTooManyFiles
		}
		toContainerIDs(name, w.buffer[:n], w.uid)
		f.xattrs = append(f.xattrs, name+"\x00"+string(w.buffer[:n]))
	}
	return nil
}

// toContainerIDs converts the ids in the value of an extended attribute.
func toContainerIDs(name string, value []byte, base uint32) {
	const (
		aclHeader, aclEntry, aclID = 4, 8, 4 // bytes
		aclUser, aclGroup          = 2, 8    // tags
		capabilityRoot             = 20      // offset in struct vfs_ns_cap_data
	)
	convert := func(id []byte) { binary.LittleEndian.PutUint32(id, binary.LittleEndian.Uint32(id)-base) }
	switch name {
	case "system.posix_acl_access", "system.posix_acl_default":
		for at := aclHeader; at+aclEntry <= len(value); at += aclEntry {
			if value[at] == aclUser || value[at] == aclGroup {
				convert(value[at+aclID:])
			}
		}
	case "security.capability":
		if len(value) == capabilityRoot+4 {
			convert(value[capabilityRoot:])
		}
	}
}
