// Package inside reads and writes the files of a container from the host. Paths and owners are those that the container
// sees, and symbolic links never resolve to anything outside of its root.
//
// The one rule for callers: the container may change anything at any time, so trust nothing from an earlier call.
package inside

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// Root is the root of a container.
type Root struct {
	dir  *os.File
	base uint32 // host uid of the container's uid 0
}

// Open opens the root at dir, which is a mount point or /proc/PID/root. The container's ids start at base.
func Open(dir string, base uint32) (*Root, error) {
	f, err := os.OpenFile(dir, unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, fmt.Errorf("failed to open the container's root: %w", err)
	}
	return &Root{f, base}, nil
}

// Close closes the root.
func (r *Root) Close() error { return r.dir.Close() }

// clean makes a path relative to the root; "" and "/" become ".". The kernel still resolves links.
func clean(name string) string {
	if name = path.Clean("/" + name)[1:]; name == "" {
		return "."
	}
	return name
}

// open opens a path, resolving links within the root. With O_NOFOLLOW the last element may itself be a link.
func (r *Root) open(name string, flags int, mode uint32) (*os.File, error) {
	how := &unix.OpenHow{Flags: uint64(flags | unix.O_CLOEXEC), Mode: uint64(mode), Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_MAGICLINKS}
	for {
		fd, err := unix.Openat2(int(r.dir.Fd()), name, how)
		if err == unix.EAGAIN || err == unix.EINTR { // a concurrent rename
			continue
		}
		if err != nil {
			return nil, &os.PathError{Op: "open", Path: "/" + strings.TrimPrefix(name, "."), Err: err}
		}
		return os.NewFile(uintptr(fd), name), nil
	}
}

// maxLinks is the number of symbolic links that the kernel follows in one path.
const maxLinks = 40

// Resolve implements runtime.Inside.
func (r *Root) Resolve(name string) string {
	done, rest := "/", strings.Split(clean(name), "/")
	for links := 0; len(rest) > 0; {
		next := path.Join(done, rest[0])
		rest = rest[1:]
		target := r.readlink(next)
		if target == "" || links == maxLinks {
			done = next
			continue
		}
		links++
		if path.IsAbs(target) {
			done = "/"
		}
		rest = append(strings.Split(target, "/"), rest...)
	}
	return done
}

// readlink returns the target of a symbolic link, or "" if name is not one.
func (r *Root) readlink(name string) string {
	f, err := r.open(clean(name), unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return ""
	}
	defer f.Close()
	buf := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(int(f.Fd()), "", buf)
	if err != nil {
		return ""
	}
	return string(buf[:n])
}

// openDir opens a directory with O_PATH. With create, it creates missing directories.
func (r *Root) openDir(name string, create bool) (*os.File, error) {
	f, err := r.open(name, unix.O_PATH|unix.O_DIRECTORY, 0)
	if !create || !errors.Is(err, fs.ErrNotExist) || name == "." {
		return f, err
	}
	parent, err := r.openDir(path.Dir(name), true)
	if err != nil {
		return nil, err
	}
	defer parent.Close()
	if err := unix.Mkdirat(int(parent.Fd()), path.Base(name), 0o755); err == nil {
		err = unix.Fchownat(int(parent.Fd()), path.Base(name), int(r.base), int(r.base), unix.AT_SYMLINK_NOFOLLOW)
		if err != nil {
			return nil, &os.PathError{Op: "chown", Path: "/" + name, Err: err}
		}
	} else if err != unix.EEXIST {
		return nil, &os.PathError{Op: "mkdir", Path: "/" + name, Err: err}
	}
	return r.open(name, unix.O_PATH|unix.O_DIRECTORY, 0)
}

// openRegular opens a regular file in a directory for reading. It never opens another type of file.
func openRegular(dir *os.File, name string) (*os.File, unix.Stat_t, error) {
	var st unix.Stat_t
	fd, err := unix.Openat(int(dir.Fd()), name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, st, &os.PathError{Op: "open", Path: name, Err: err}
	}
	defer unix.Close(fd)
	if err := unix.Fstat(fd, &st); err != nil {
		return nil, st, &os.PathError{Op: "stat", Path: name, Err: err}
	}
	if st.Mode&unix.S_IFMT != unix.S_IFREG {
		return nil, st, &os.PathError{Op: "open", Path: name, Err: errNotRegular}
	}
	f, err := os.OpenFile(fmt.Sprintf("/proc/self/fd/%d", fd), os.O_RDONLY|unix.O_NONBLOCK, 0)
	return f, st, err
}

var errNotRegular = errors.New("not a regular file")

// maxFile bounds the size of a file to edit, in bytes.
const maxFile = 4 << 20

// read returns the content and status of a regular file, or fs.ErrNotExist.
func (r *Root) read(name string) ([]byte, unix.Stat_t, error) {
	parent, err := r.openDir(path.Dir(clean(name)), false)
	if err != nil {
		return nil, unix.Stat_t{}, err
	}
	defer parent.Close()
	f, st, err := openRegular(parent, path.Base(name))
	if err != nil {
		return nil, st, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, maxFile+1))
	if err == nil && len(b) > maxFile {
		err = fmt.Errorf("%s is larger than %d bytes", name, maxFile)
	}
	return b, st, err
}

// replace atomically replaces name with a new file. The ids are those of the container.
func (r *Root) replace(name string, content []byte, mode os.FileMode, uid, gid int) error {
	name = clean(name)
	parent, err := r.openDir(path.Dir(name), true)
	if err != nil {
		return err
	}
	defer parent.Close()
	return r.replaceIn(parent, path.Base(name), content, mode, uid, gid)
}

// replaceIn is like replace, in an open directory.
func (r *Root) replaceIn(parent *os.File, name string, content []byte, mode os.FileMode, uid, gid int) error {
	err := swap(parent, name, func(tmp string) error {
		f, err := create(parent, tmp)
		if err != nil {
			return err
		}
		_, err = f.Write(content)
		return errors.Join(err, keepACL(f, parent, name), f.Chown(r.hostID(uid), r.hostID(gid)), f.Chmod(mode),
			f.Sync(), f.Close())
	})
	if err != nil {
		return fmt.Errorf("failed to write %s: %w", name, err)
	}
	return nil
}

// swap calls build with a temporary name and renames the result to name, which must not be a directory. After an error,
// name is unchanged.
func swap(parent *os.File, name string, build func(tmp string) error) error {
	const mark = ".vzcluster-new"
	fd, tmp := int(parent.Fd()), name[:min(len(name), unix.NAME_MAX-len(mark))]+mark
	remove := func() error {
		if err := unix.Unlinkat(fd, tmp, 0); err != nil && err != unix.ENOENT {
			return &os.PathError{Op: "replace", Path: tmp, Err: err}
		}
		return nil
	}
	err := remove() // left by a crash
	if err == nil {
		err = build(tmp)
	}
	if err == nil {
		err = unix.Renameat(fd, tmp, fd, name)
	}
	return errors.Join(err, remove()) // rename keeps both names if they are links to the same file
}

// create creates a new file in a directory.
func create(parent *os.File, name string) (*os.File, error) {
	fd, err := unix.Openat(int(parent.Fd()), name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return nil, &os.PathError{Op: "create", Path: name, Err: err}
	}
	return os.NewFile(uintptr(fd), name), nil
}

// containerID maps a host id to the container's. Ids outside of its range become nobody.
func (r *Root) containerID(id uint32) int {
	const nobody = 65534
	if id < r.base || id-r.base >= runtime.UIDs {
		return nobody
	}
	return int(id - r.base)
}

// hostID maps a container's id to the host's.
func (r *Root) hostID(id int) int {
	if id < 0 || id >= runtime.UIDs {
		return int(r.base)
	}
	return int(r.base) + id
}
