package fstree

import (
	"os"
	"path"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/confined"
)

// Ways in which Confined resolves a path.
const (
	// InRoot follows symbolic links as a process whose root is the directory would.
	InRoot = unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_MAGICLINKS
	// NoLinks fails with ELOOP at a symbolic link.
	NoLinks = unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS
	// OneMount is NoLinks, and also fails with EXDEV at a mount point.
	OneMount = NoLinks | unix.RESOLVE_NO_XDEV
)

// Confined is a Root whose paths the kernel confines.
type Confined struct {
	Dir     *os.File
	Resolve uint64 // InRoot, NoLinks or OneMount
}

// OpenFile implements Root. Errors have the path as it is seen from the directory.
func (c Confined) OpenFile(name string, flags int, mode os.FileMode) (*os.File, error) {
	n, err := confined.Open(fd(c.Dir), name, unix.OpenHow{Flags: uint64(flags), Mode: uint64(mode), Resolve: c.Resolve})
	if err != nil {
		return nil, pathError("open", path.Join("/", name), err)
	}
	return os.NewFile(uintptr(n), name), nil
}

// Lookup opens an entry. It follows a symbolic link in the last element only if a slash follows it.
func (c Confined) Lookup(name string) (*Entry, error) {
	f, err := c.OpenFile(name, unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	return newEntry(f, path.Clean(name))
}

// dirFlags opens a directory for use with the *at system calls.
const dirFlags = unix.O_PATH | unix.O_DIRECTORY

func openAt(dir *os.File, path, name string) (*Entry, error) {
	f, err := openFile(dir, path, name, unix.O_PATH|unix.O_NOFOLLOW)
	if err != nil {
		return nil, err
	}
	return newEntry(f, name)
}

// proc returns a path to the file itself, even if it is a symbolic link. Most system calls refuse O_PATH descriptors.
func (e *Entry) proc() string { return "/proc/self/fd/" + strconv.Itoa(fd(e.file)) }

// FileSystem returns the type of the file's file system, such as unix.PROC_SUPER_MAGIC, or 0 if that is unknown.
func (e *Entry) FileSystem() int64 {
	var st unix.Statfs_t
	if unix.Fstatfs(fd(e.file), &st) != nil {
		return 0
	}
	return st.Type
}

func (e *Entry) reopen(flags int) (*os.File, error) { return openFile(nil, e.proc(), e.Name, flags) }

func (e *Entry) readlink() (string, error) {
	buffer := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(fd(e.file), "", buffer)
	return string(buffer[:max(n, 0)]), pathError("readlink", e.Name, err)
}

func (e *Entry) chown(uid, gid int) error {
	return unix.Fchownat(fd(e.file), "", uid, gid, unix.AT_EMPTY_PATH)
}

// The next three prefer the descriptor, because a lookup in /proc for each call slows an import noticeably.

func (e *Entry) chmod(mode uint32) error {
	if err := unix.Fchmod(fd(e.file), mode); err != unix.EBADF {
		return err
	}
	return unix.Chmod(e.proc(), mode)
}

func (e *Entry) utimes(t []unix.Timespec) error {
	if err := unix.UtimesNanoAt(fd(e.file), "", t, unix.AT_EMPTY_PATH); err != unix.EINVAL { // before Linux 5.8
		return err
	}
	return unix.UtimesNano(e.proc(), t)
}

func (e *Entry) listxattr(b []byte) (int, error) {
	if n, err := unix.Flistxattr(fd(e.file), b); err != unix.EBADF {
		return n, err
	}
	return unix.Listxattr(e.proc(), b)
}

func (e *Entry) getxattr(x string, b []byte) (int, error) { return unix.Getxattr(e.proc(), x, b) }
func (e *Entry) setxattr(x string, b []byte) error        { return unix.Setxattr(e.proc(), x, b, 0) }
func (e *Entry) removexattr(x string) error               { return unix.Removexattr(e.proc(), x) }

func mknod(dir *os.File, base string, mode uint32) error { return unix.Mknodat(fd(dir), base, mode, 0) }
