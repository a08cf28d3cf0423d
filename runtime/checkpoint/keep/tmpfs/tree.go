package tmpfs

import (
	"maps"
	"path"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// rootID stands for the inode number of the root directory, which exists from the start.
const rootID = 0

// tree is what one walk has found in a file system.
type tree struct {
	files map[uint64]*file // by inode number
	names []name           // a directory comes before its entries
	size  int              // of its memory, in bytes
}

// entry is an entry of a directory. It stays the same if the directory is renamed.
type entry struct {
	parent uint64
	base   string
	inode  uint64
}

// name is an entry with its path from the root.
type name struct {
	entry
	path string
}

// file is an inode of any type.
type file struct {
	attributes
	inode  uint64
	path   string // its first name
	view   *view  // through which it is read; nil if it is not
	target string // of a symbolic link
	rdev   uint64
	size   int64
	used   int64         // bytes of memory
	ctime  unix.Timespec // zero if it is so recent that another change could get the same
	xattrs []string      // as the data of opXattr

	sent    contents
	touched bool // this pass has changed it, so its attributes must be set again
}

// attributes holds the ids that the container sees.
type attributes struct {
	mode, uid, gid uint32
	atime, mtime   unix.Timespec
}

func (f *file) is(kind uint32) bool { return f.mode&unix.S_IFMT == kind }

func newTree() *tree { return &tree{files: map[uint64]*file{rootID: newDirectory(".")}} }

func newDirectory(path string) *file {
	return &file{attributes: attributes{mode: unix.S_IFDIR | 0o755}, path: path}
}

// add gives a file a name.
func (t *tree) add(e entry, f *file) {
	n := name{e, path.Join(t.files[e.parent].path, e.base)}
	t.names = append(t.names, n)
	if t.files[e.inode] == nil {
		f.path = n.path
		t.files[e.inode] = f
	}
}

// highest returns the highest inode number up to limit.
func (t *tree) highest(limit uint64) (highest uint64) {
	for inode := range t.files {
		if inode <= limit {
			highest = max(highest, inode)
		}
	}
	return highest
}

// createdSince returns the sorted inode numbers that old lacks.
func (t *tree) createdSince(old *tree) []uint64 {
	created := slices.Collect(maps.Keys(t.files))
	created = slices.DeleteFunc(created, func(inode uint64) bool { return old.files[inode] != nil })
	slices.Sort(created)
	return created
}

// namesSince returns the names whose entries other lacks.
func (t *tree) namesSince(other *tree) (added []name) {
	known := make(map[entry]bool, len(other.names))
	for _, n := range other.names {
		known[n.entry] = true
	}
	for _, n := range t.names {
		if !known[n.entry] {
			added = append(added, n)
		}
	}
	return added
}

// keepMissing adds the files of an earlier walk that t lacks, empty and under temporary names. A walk can miss a file
// that is being renamed, and its inode number cannot be had later.
func (t *tree) keepMissing(earlier *tree, prefix string) {
	for _, inode := range earlier.createdSince(t) {
		f := earlier.files[inode]
		empty := &file{attributes: f.attributes, target: f.target, rdev: f.rdev}
		t.add(entry{rootID, prefix + "missing-" + strconv.FormatUint(inode, 10), inode}, empty)
	}
}

// treeChange writes the records that turn the names of one tree into those of another. New and moved files pass through
// a temporary name in the root, so no two renames depend on each other.
type treeChange struct {
	out      *script
	old, now *tree
	prefix   string // of the temporary names
	numbered bool   // the file system can keep inode numbers
}

func (c treeChange) write() {
	temporary := map[uint64]string{}
	reserve := func(inode uint64) string {
		temporary[inode] = c.prefix + strconv.FormatUint(inode, 10)
		c.touch(rootID)
		return temporary[inode]
	}

	for _, n := range slices.Backward(c.old.namesSince(c.now)) {
		c.touch(n.parent)
		if c.now.files[n.inode] != nil && temporary[n.inode] == "" {
			c.out.add(opRename, n.path, []byte(reserve(n.inode)))
		} else {
			c.out.add(opRemove, n.path, nil)
		}
	}

	for _, inode := range c.now.createdSince(c.old) {
		f := c.now.files[inode]
		number := int64(0)
		if c.numbered && inode <= runtime.MaxTmpfsInode {
			number = int64(inode)
		}
		c.out.add(opCreate, reserve(inode), []byte(f.target), int64(f.mode), int64(f.rdev), number)
	}

	links := map[entry]bool{}
	for _, n := range c.now.namesSince(c.old) {
		c.touch(n.parent)
		if from := temporary[n.inode]; from != "" {
			c.out.add(opRename, from, []byte(n.path))
			delete(temporary, n.inode)
		} else {
			links[n.entry] = true
		}
	}
	for _, unused := range temporary { // the file has only lost one of its names
		c.out.add(opRemove, unused, nil)
	}
	c.link(links)
}

// link creates further names of files. All other names exist.
func (c treeChange) link(links map[entry]bool) {
	if len(links) == 0 {
		return
	}
	existing := map[uint64]string{}
	for _, n := range c.now.names {
		if !links[n.entry] {
			existing[n.inode] = n.path
		}
	}
	for _, n := range c.now.names {
		if links[n.entry] {
			c.out.add(opLink, existing[n.inode], []byte(n.path))
		}
	}
}

func (c treeChange) touch(inode uint64) {
	if f := c.now.files[inode]; f != nil {
		f.touched = true
	}
}

// writeAttributes follows all other changes to a file, because those change times and clear capabilities. Old is the
// file in the previous pass, or nil.
func (f *file) writeAttributes(out *script, old *file) {
	same := old != nil && old.attributes == f.attributes && slices.Equal(old.xattrs, f.xattrs)
	if same && !f.touched {
		return
	}
	out.add(opAttributes, f.path, nil, int64(f.uid), int64(f.gid), int64(f.mode),
		f.atime.Sec, f.atime.Nsec, f.mtime.Sec, f.mtime.Nsec)
	for _, xattr := range f.xattrs {
		out.add(opXattr, f.path, []byte(xattr))
	}
}
