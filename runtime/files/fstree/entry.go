// Package fstree reads, writes and copies file trees. A tar.Header describes each file, whether it travels through an
// archive or not, so one set of rules applies to owners, modes, times, extended attributes, ACLs, links and holes.
// Every operation works on an open descriptor, and a Root confines every path. Package tarfile has the archive format.
//
// The one rule for callers: pass each entry of an untrusted archive to a tarfile.Policy before a Writer gets it.
package fstree

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
)

// Entry is a file of any type, with its status at the time when it was opened. It stays the same file if its name is
// replaced. No method follows a symbolic link.
type Entry struct {
	Name string // in its tree
	unix.Stat_t

	file *os.File
}

// ID identifies a file, whichever of its names it was opened by.
type ID struct{ device, inode uint64 }

// IDSet is a set of files. It takes a few bits for each, because the inode numbers of a tree are close together.
type IDSet map[ID]uint64

// Add adds a file, and reports whether the set had it already.
func (s IDSet) Add(id ID) (had bool) {
	had = s.Has(id)
	s[ID{id.device, id.inode / 64}] |= 1 << (id.inode % 64)
	return had
}

// Has reports whether the set has a file.
func (s IDSet) Has(id ID) bool { return s[ID{id.device, id.inode / 64}]&(1<<(id.inode%64)) != 0 }

// InodeID returns the ID of an inode in a set that holds the files of one file system only.
func InodeID(number uint64) ID { return ID{inode: number} }

// MostlyHoles reports whether a regular file is far larger than the space that it takes.
func MostlyHoles(st *unix.Stat_t) bool { return st.Size > 4*st.Blocks*512+256<<10 }

// ErrNotRegular is returned by Entry.Open for a directory, link or special file.
var ErrNotRegular = errors.New("not a regular file")

// ErrNoACLs is the error for an ACL that the file system cannot hold.
var ErrNoACLs = errors.New("it has an ACL, and the destination's file system does not support ACLs")

// Open opens the file at a trusted path, and gives the entry a name.
func Open(path, name string) (*Entry, error) { return openAt(nil, path, name) }

// OpenAt opens an entry of a directory.
func OpenAt(dir *os.File, base string) (*Entry, error) { return openAt(dir, base, base) }

// Of returns the entry of an open file. Closing either closes both.
func Of(f *os.File) (*Entry, error) { return newEntry(f, f.Name()) }

// newEntry takes over an open file.
func newEntry(f *os.File, name string) (*Entry, error) {
	e := &Entry{Name: name, file: f}
	if err := unix.Fstat(fd(f), &e.Stat_t); err != nil {
		f.Close()
		return nil, pathError("stat", name, err)
	}
	return e, nil
}

// Close closes the entry. Its name and status remain valid.
func (e *Entry) Close() error { return e.file.Close() }

// ID returns the identity of the file.
func (e *Entry) ID() ID { return ID{uint64(e.Dev), e.Ino} }

// Type returns the type of the file, such as tar.TypeDir. It returns 0 for a socket.
func (e *Entry) Type() byte {
	switch e.Mode & unix.S_IFMT {
	case unix.S_IFREG:
		return tar.TypeReg
	case unix.S_IFDIR:
		return tar.TypeDir
	case unix.S_IFLNK:
		return tar.TypeSymlink
	case unix.S_IFIFO:
		return tar.TypeFifo
	case unix.S_IFCHR:
		return tar.TypeChar
	case unix.S_IFBLK:
		return tar.TypeBlock
	}
	return 0
}

// IsDevice reports whether the file is a character or block device. A whiteout is one.
func (e *Entry) IsDevice() bool { return e.Type() == tar.TypeChar || e.Type() == tar.TypeBlock }

// Open opens the contents of a regular file. It never opens a device or a FIFO.
func (e *Entry) Open(flags int) (*os.File, error) {
	if e.Type() != tar.TypeReg {
		return nil, pathError("open", e.Name, ErrNotRegular)
	}
	return e.reopen(flags | unix.O_NONBLOCK) // a lease on the file would block the call
}

// Header describes the file with its ACLs and the attributes that keep selects; see Xattrs.
func (e *Entry) Header(keep func(xattr string) bool) (*tar.Header, error) {
	h := e.status()
	x, err := e.Xattrs(keep)
	if x.AddTo(h); err == nil && h.Typeflag == tar.TypeSymlink {
		h.Linkname, err = e.readlink()
	}
	return h, err
}

func (e *Entry) status() *tar.Header {
	h := &tar.Header{
		Name: e.Name, Typeflag: e.Type(), Format: tar.FormatPAX,
		Mode: int64(e.Mode & 0o7777), Uid: int(e.Uid), Gid: int(e.Gid),
		AccessTime: time.Unix(e.Atim.Unix()), ModTime: time.Unix(e.Mtim.Unix()),
		Devmajor: int64(unix.Major(uint64(e.Rdev))), Devminor: int64(unix.Minor(uint64(e.Rdev))),
	}
	if h.Typeflag == tar.TypeReg {
		h.Size = e.Size
	}
	return h
}

// maxXattrs bounds the memory for the extended attributes of one file, in bytes.
const maxXattrs = 4 << 20

// Xattrs returns the ACLs of the file, and the other extended attributes that keep selects. A nil keep selects none.
func (e *Entry) Xattrs(keep func(xattr string) bool) (tarfile.Xattrs, error) {
	names := []string{tarfile.AccessACLXattr, tarfile.DefaultACLXattr}
	if keep != nil {
		list, err := sized(e.listxattr)
		if err != nil && !absent(err) {
			return nil, pathError("listxattr", e.Name, err)
		}
		names = slices.DeleteFunc(strings.Split(list, "\x00"), func(name string) bool {
			if name == "" {
				return true
			}
			return !tarfile.IsACL(name) && !keep(name)
		})
	}
	x := tarfile.Xattrs{}
	bytes := 0
	for _, name := range names {
		value, err := sized(func(b []byte) (int, error) { return e.getxattr(name, b) })
		if bytes += len(value); bytes > maxXattrs {
			return nil, fmt.Errorf("%.200q has more than %d MiB of extended attributes; remove some",
				e.Name, maxXattrs>>20)
		}
		if err == nil {
			x[name] = value
		} else if !absent(err) {
			return nil, fmt.Errorf("failed to read the extended attribute %q of %s: %w", name, e.Name, err)
		}
	}
	return x, nil
}

// sized calls a system call that reports the size that it needs when it gets no buffer.
func sized(call func([]byte) (int, error)) (string, error) {
	for {
		n, err := call(nil)
		if err != nil || n == 0 {
			return "", err
		}
		buffer := make([]byte, n)
		if n, err = call(buffer); err != unix.ERANGE { // otherwise the value has grown
			return string(buffer[:max(n, 0)]), err
		}
	}
}

func absent(err error) bool { return err == unix.ENODATA || err == unix.EOPNOTSUPP }

// Copyable reports whether an extended attribute is one that a container can set, apart from ACLs.
func Copyable(xattr string) bool {
	return strings.HasPrefix(xattr, "user.") || xattr == tarfile.CapabilityXattr
}

// replaceable leaves out the attributes that a security module or the file system gives every file.
func replaceable(xattr string) bool { return Copyable(xattr) || strings.HasPrefix(xattr, "trusted.") }

// Apply gives the file the owner, mode, times, ACLs and extended attributes of h, and removes the ACLs and attributes
// that it had before. An owner of -1 and a zero ModTime change nothing. ACLs must have numeric IDs.
func (e *Entry) Apply(h *tar.Header) error { return e.apply(h, replaceable, 0) }

// apply removes, besides ACLs, only the attributes that stale selects. It adds extra to the mode.
func (e *Entry) apply(h *tar.Header, stale func(string) bool, extra uint32) error {
	acls, err := tarfile.HeaderACLs(h)
	if err != nil {
		return err
	}
	x, err := acls.Xattrs(tarfile.IDs{})
	if err != nil {
		return err
	}
	maps.Copy(x, tarfile.HeaderXattrs(h))
	// The order matters: chown clears capabilities and the setuid bit, and chmod would activate an inherited ACL.
	if h.Uid != -1 || h.Gid != -1 {
		if err := e.chown(h.Uid, h.Gid); err != nil {
			return os.NewSyscallError("chown", err)
		}
	}
	if err := e.RemoveXattrs(stale, func(name, _ string) bool { _, has := x[name]; return !has }); err != nil {
		return err
	}
	if err := e.SetXattrs(x); err != nil {
		return err
	}
	mode := uint32(h.Mode & 0o7777)
	// It has set the permissions; bsdtar's mode has the group's instead of the mask.
	if x[tarfile.AccessACLXattr] != "" {
		var st unix.Stat_t
		if err := unix.Fstat(fd(e.file), &st); err != nil {
			return os.NewSyscallError("fstat", err)
		}
		mode = mode&^0o777 | uint32(st.Mode)&0o777
	}
	if e.Type() != tar.TypeSymlink {
		if err := e.chmod(mode | extra); err != nil {
			return os.NewSyscallError("chmod", err)
		}
	}
	return e.SetTimes(h.AccessTime, h.ModTime)
}

// SetTimes sets the times of access and modification. A zero access time stands for the time of modification. If that
// is zero, nothing changes.
func (e *Entry) SetTimes(access, modification time.Time) error {
	if modification.IsZero() {
		return nil
	}
	var times []unix.Timespec
	for _, t := range []time.Time{cmp.Or(access, modification), modification} {
		times = append(times, unix.Timespec{Sec: t.Unix(), Nsec: int64(t.Nanosecond())})
	}
	return os.NewSyscallError("utimensat", e.utimes(times))
}

// RemoveXattrs removes those of e.Xattrs(among) that are unwanted.
func (e *Entry) RemoveXattrs(among func(xattr string) bool, unwanted func(xattr, value string) bool) error {
	x, err := e.Xattrs(among)
	for _, name := range slices.Sorted(maps.Keys(x)) {
		if err == nil && unwanted(name, x[name]) {
			err = pathError("removexattr", e.Name, e.removexattr(name))
		}
	}
	return err
}

// SetXattrs adds attributes and ACLs to the file. It returns tarfile.ErrXattr for attributes that the file system
// cannot hold, and ENOSPC only if that is full. A symbolic link gets no ACL.
func (e *Entry) SetXattrs(x tarfile.Xattrs) error {
	// What fits can depend on the order. This is the one in which ext4 lists attributes, and so the one of a later
	// copy.
	byLength := func(a, b string) int { return cmp.Or(len(a)-len(b), strings.Compare(a, b)) }
	for _, name := range slices.SortedFunc(maps.Keys(x), byLength) {
		value := x[name]
		isACL := tarfile.IsACL(name)
		if isACL && e.Type() == tar.TypeSymlink {
			continue
		}
		if len(value) > tarfile.MaxXattr || len(name) > tarfile.MaxName {
			return fmt.Errorf("%w: %.100q has a name of %d bytes and a value of %d, and Linux allows %d and %d; "+
				"remove it",
				tarfile.ErrXattr, name, len(name), len(value), tarfile.MaxName, tarfile.MaxXattr)
		}
		switch err := e.setxattr(name, []byte(value)); {
		case err == unix.ENOSPC && e.hasSpace(), err == unix.E2BIG, err == unix.ERANGE:
			return fmt.Errorf("%w: %q (%d bytes) exceeds what the file system allows for one file; remove it or others",
				tarfile.ErrXattr, name, len(value))
		case err == unix.EOPNOTSUPP && isACL:
			return ErrNoACLs
		case err != nil:
			return fmt.Errorf("failed to set the extended attribute %q: %w", name, err)
		}
	}
	return nil
}

// hasSpace reports whether the file system has the blocks and the inode that any attribute needs.
func (e *Entry) hasSpace() bool {
	var st unix.Statfs_t
	if unix.Fstatfs(fd(e.file), &st) != nil {
		return false
	}
	hasInodes := st.Files == 0 || st.Ffree > 0 // Btrfs counts no inodes
	return hasInodes && int64(st.Bavail)*int64(st.Bsize) >= 4*tarfile.MaxXattr
}

// fd returns the descriptor of a file. Nil stands for the working directory.
func fd(f *os.File) int {
	if f == nil {
		return unix.AT_FDCWD
	}
	return int(f.Fd())
}

func pathError(op, name string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: name, Err: err}
}

// openFile is openat(2). Name is for errors.
func openFile(dir *os.File, path, name string, flags int) (*os.File, error) {
	for {
		n, err := unix.Openat(fd(dir), path, flags|unix.O_CLOEXEC, 0o600)
		if err == nil {
			return os.NewFile(uintptr(n), name), nil
		}
		if err != unix.EINTR {
			return nil, pathError("open", name, err)
		}
	}
}
