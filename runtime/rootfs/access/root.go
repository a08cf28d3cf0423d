// Package access reads and writes the files of a container from the host. Paths and owners are those that the container
// sees, and symbolic links never resolve to anything outside of its root.
//
// The one rule for callers: the container may change anything at any time, so trust nothing from an earlier call.
package access

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/files/fstree"
)

// Root is the root of a container.
type Root struct {
	files fstree.Confined
	ids   fstree.IDRange
}

// Open opens the root at dir, which is a mount point or /proc/PID/root. The container's ids start at base.
func Open(dir string, base uint32) (*Root, error) {
	f, err := os.OpenFile(dir, unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, fmt.Errorf("failed to open the container's root: %w", err)
	}
	return &Root{fstree.Confined{Dir: f, Resolve: fstree.InRoot}, fstree.IDRange(base)}, nil
}

// Close closes the root.
func (r *Root) Close() error { return r.files.Dir.Close() }

// maxLinks is the number of symbolic links that the kernel follows in one path.
const maxLinks = 40

// Resolve implements runtime.Inside.
func (r *Root) Resolve(name string) string {
	done := "/"
	rest := strings.Split(fstree.Clean(name), "/")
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
	e, err := r.files.Lookup(fstree.Clean(name))
	if err != nil {
		return ""
	}
	defer e.Close()
	h, _ := e.Header(nil) // it has no target after an error
	return h.Linkname
}

// openDir opens a directory with O_PATH.
func (r *Root) openDir(name string) (*os.File, error) {
	return r.files.OpenFile(fstree.Clean(name), unix.O_PATH|unix.O_DIRECTORY, 0)
}

// writer returns a writer that gives missing directories to the container's root.
func (r *Root) writer() *fstree.Writer {
	return &fstree.Writer{Root: r.files, Mode: fstree.Merge, MadeParent: func(_ string, dir *os.File) error {
		return dir.Chown(r.ids.Host(0), r.ids.Host(0))
	}}
}

// readEntry returns the first bytes of a regular file, at most limit, and closes the entry.
func readEntry(e *fstree.Entry, limit int64) ([]byte, error) {
	defer e.Close()
	f, err := e.Open(os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, limit))
}

// maxFile bounds the size of a file to edit, in bytes.
const maxFile = 4 << 20

// read returns the content and status of a regular file, or fs.ErrNotExist.
func (r *Root) read(name string) ([]byte, unix.Stat_t, error) {
	e, err := r.files.Lookup(fstree.Clean(name))
	if err != nil {
		return nil, unix.Stat_t{}, err
	}
	b, err := readEntry(e, maxFile+1)
	if err == nil && len(b) > maxFile {
		err = fmt.Errorf("%s is larger than %d bytes", name, maxFile)
	}
	return b, e.Stat_t, err
}

// replace atomically replaces name with a new file. The ids are those of the container.
func (r *Root) replace(name string, content []byte, mode os.FileMode, uid, gid int) error {
	name = fstree.Clean(name)
	parent, err := r.writer().OpenDir(path.Dir(name))
	if err != nil {
		return err
	}
	defer parent.Close()
	return r.replaceIn(parent, path.Base(name), content, mode, uid, gid)
}

// replaceIn is like replace, in an open directory.
func (r *Root) replaceIn(parent *os.File, name string, content []byte, mode os.FileMode, uid, gid int) error {
	err := fstree.Replace(parent, name, func(tmp string) error {
		f, err := fstree.Create(parent, tmp)
		if err != nil {
			return err
		}
		_, err = f.Write(content)
		if err == nil {
			err = keepACL(f, parent, name)
		}
		if err == nil {
			err = f.Chown(r.ids.Host(uid), r.ids.Host(gid))
		}
		if err == nil {
			err = f.Chmod(mode)
		}
		if err == nil {
			err = f.Sync()
		}
		return errors.Join(err, f.Close())
	})
	if err != nil {
		return fmt.Errorf("failed to write %s: %w", name, err)
	}
	return nil
}

// keepACL gives f the ACL of the regular file that it is going to replace. Without the ACL, the permissions of its mask
// would pass to the owning group.
func keepACL(f, parent *os.File, name string) error {
	old, err := fstree.OpenAt(parent, name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer old.Close()
	h, err := old.Header(nil)
	if err != nil || h.Typeflag != tar.TypeReg {
		return err
	}
	e, err := fstree.Of(f)
	if err != nil {
		return err
	}
	return e.Apply(&tar.Header{Uid: -1, Gid: -1, PAXRecords: h.PAXRecords})
}
