package rootfs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
)

// below returns a path to an entry of an open directory. Only its last element can be a link that a container controls.
func below(dir *os.File, name string) string {
	return fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), name)
}

// treeCopy copies a directory without following any symbolic link.
type treeCopy struct {
	top    *os.File          // of the copy
	device uint64            // of the source
	links  map[uint64]string // the first copy of each inode with several names, relative to top
	linked int               // bytes of memory that links takes
	buffer []byte            // for extended attributes
}

// maxLinkBytes bounds the agent's memory for the hard links of one copy, which a container controls.
const maxLinkBytes = 32 << 20

var errTooManyLinks = errors.New("the directory has too many hard links; mount the volume at another path and copy the files")

// copyTree gives the empty directory to the attributes and contents of from. It keeps owners, modes, times, extended
// attributes, ACLs, links and holes. It omits sockets, devices and the contents of other mounts.
func copyTree(ctx context.Context, from, to *os.File) error {
	var st unix.Stat_t
	if err := unix.Fstat(int(from.Fd()), &st); err != nil {
		return os.NewSyscallError("fstat", err)
	}
	const maxXattr = 64 << 10 // the kernel's limit for a value and for the list of names
	c := treeCopy{top: to, device: st.Dev, links: map[uint64]string{}, buffer: make([]byte, maxXattr)}
	if err := c.contents(ctx, from, to, ""); err != nil {
		return err
	}
	return c.attributes(below(from, "."), below(to, "."), &st)
}

// contents copies the entries of the directory at the relative path at.
func (c *treeCopy) contents(ctx context.Context, from, to *os.File, at string) error {
	if len(at) >= unix.PathMax { // this also bounds the number of open directories
		return unix.ENAMETOOLONG
	}
	for {
		names, err := from.Readdirnames(256)
		if err == io.EOF {
			return nil
		}
		for i := 0; err == nil && i < len(names); i++ {
			err = errors.Join(ctx.Err(), c.entry(ctx, below(from, names[i]), below(to, names[i]), path.Join(at, names[i])))
		}
		if err != nil {
			return err
		}
	}
}

func (c *treeCopy) entry(ctx context.Context, from, to, at string) (err error) {
	var st unix.Stat_t
	if err := unix.Lstat(from, &st); err != nil {
		return &os.PathError{Op: "stat", Path: at, Err: err}
	}
	kind := st.Mode & unix.S_IFMT
	switch first := c.links[st.Ino]; {
	case kind == unix.S_IFDIR:
		if err := c.directory(ctx, from, to, at, st.Dev == c.device); err != nil {
			return err
		}
	case first != "":
		return os.Link(below(c.top, first), to)
	case kind == unix.S_IFREG:
		err = copyFile(from, to, st.Size)
	case kind == unix.S_IFLNK:
		var target string
		if target, err = os.Readlink(from); err == nil {
			err = os.Symlink(target, to)
		}
	case kind == unix.S_IFIFO:
		err = unix.Mkfifo(to, 0o600)
	default:
		return nil
	}
	if kind != unix.S_IFDIR && st.Nlink > 1 {
		const perEntry = 64
		if c.linked += perEntry + len(at); c.linked > maxLinkBytes {
			return errTooManyLinks
		}
		c.links[st.Ino] = at
	}
	if err == nil {
		err = c.attributes(from, to, &st) // last, so that no entry inherits an ACL or changes a time
	}
	if err != nil {
		return fmt.Errorf("%s: %w", at, err)
	}
	return nil
}

func (c *treeCopy) directory(ctx context.Context, from, to, at string, withContents bool) error {
	if err := os.Mkdir(to, 0o700); err != nil || !withContents {
		return err
	}
	in, err := os.OpenFile(from, unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer out.Close()
	return c.contents(ctx, in, out, at)
}

func copyFile(from, to string, size int64) error {
	in, err := os.OpenFile(from, unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer in.Close()
	extents, err := blockcopy.DataExtents(in)
	if err != nil {
		return err
	}
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	for i := 0; err == nil && i < len(extents); i++ {
		e := extents[i]
		_, err = io.Copy(io.NewOffsetWriter(out, e.Start), io.NewSectionReader(in, e.Start, e.End-e.Start))
	}
	return errors.Join(err, out.Truncate(size), out.Close())
}

// attributes copies the owner first, because changing it clears setuid bits and capabilities.
func (c *treeCopy) attributes(from, to string, st *unix.Stat_t) error {
	if err := unix.Lchown(to, int(st.Uid), int(st.Gid)); err != nil {
		return os.NewSyscallError("chown", err)
	}
	if st.Mode&unix.S_IFMT != unix.S_IFLNK {
		if err := errors.Join(c.xattrs(from, to), chmodNoFollow(to, st.Mode&0o7777)); err != nil {
			return err
		}
	}
	return os.NewSyscallError("utimensat", unix.UtimesNanoAt(unix.AT_FDCWD, to, []unix.Timespec{st.Atim, st.Mtim}, unix.AT_SYMLINK_NOFOLLOW))
}

// chmodNoFollow is chmod, but refuses a symbolic link. Linux has a flag for that only since 6.6.
func chmodNoFollow(path string, mode uint32) error {
	fd, err := unix.Open(path, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return os.NewSyscallError("open", err)
	}
	defer unix.Close(fd)
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return os.NewSyscallError("fstat", err)
	}
	if st.Mode&unix.S_IFMT == unix.S_IFLNK {
		return os.NewSyscallError("chmod", unix.ELOOP)
	}
	return os.NewSyscallError("chmod", unix.Chmod(fmt.Sprintf("/proc/self/fd/%d", fd), mode))
}

// xattrs copies the extended attributes that belong to the container, which include ACLs.
func (c *treeCopy) xattrs(from, to string) error {
	n, err := unix.Llistxattr(from, c.buffer)
	if err != nil {
		return os.NewSyscallError("listxattr", err)
	}
	for name := range strings.SplitSeq(string(c.buffer[:n]), "\x00") {
		if !strings.HasPrefix(name, "user.") && !strings.HasPrefix(name, "system.posix_acl_") && name != "security.capability" {
			continue
		}
		if n, err = unix.Lgetxattr(from, name, c.buffer); err == nil {
			err = unix.Lsetxattr(to, name, c.buffer[:n], 0)
		}
		if err != nil {
			return fmt.Errorf("extended attribute %s: %w", name, err)
		}
	}
	return nil
}
