package fstree

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
)

// Root opens files below a directory, and nothing outside of it. Confined and os.Root implement it.
type Root interface {
	OpenFile(name string, flags int, mode os.FileMode) (*os.File, error)
}

// Mode says what a Writer finds at its destination.
type Mode int

const (
	// Fresh writes a tree from a Reader. A name that exists is an error, and so is a missing parent.
	Fresh Mode = iota
	// Overwrite writes any archive into a tree that nobody uses yet. A later entry replaces an earlier one, unless that
	// is a directory. Entries may have any order.
	Overwrite
	// Merge writes into a tree that is in use. Each file is replaced atomically. A directory of the archive accepts a
	// symbolic link to a directory in its place, and keeps the extended attributes that it has.
	Merge
)

// Writer creates files from their headers. The only device that it creates is a whiteout.
type Writer struct {
	Root Root
	Mode Mode
	// MadeParent, if not nil, is called for each directory that is created without a header of its own.
	MadeParent func(name string, dir *os.File) error
	// Personal makes ordinary files for a user. They get no extended attributes except ACLs, and no setuid, setgid or
	// sticky bit. Directories stay writable. Devices are omitted. Below the top of the archive, a directory replaces
	// a file or a symbolic link, which an earlier copy may have left.
	Personal bool

	filling []dirTimes // the directories that may get more entries
}

type dirTimes struct {
	name                 string
	access, modification time.Time
}

// CheckName refuses a name that is absolute or has the element "..".
func CheckName(name string) error {
	if path.IsAbs(name) {
		return fmt.Errorf("the archive contains the absolute path %q; create it with paths relative to its root", name)
	}
	if slices.Contains(strings.Split(name, "/"), "..") {
		return fmt.Errorf("the archive contains the path %q, which points outside of it", name)
	}
	return nil
}

// Write creates one file. For a regular one, it calls content to fill it. The name "." is the root itself. The caller
// adds the name to an error.
func (w *Writer) Write(h *tar.Header, content func(*os.File) error) error {
	if err := CheckName(h.Name); err != nil {
		return err
	}
	name := path.Clean(h.Name)
	if name == "." && h.Typeflag != tar.TypeDir {
		return errors.New("the archive's root is not a directory")
	}
	parent, err := w.Enter(name)
	if err != nil {
		return err
	}
	defer parent.Close()
	base := path.Base(name)
	isDevice := h.Typeflag == tar.TypeChar || h.Typeflag == tar.TypeBlock
	switch {
	case h.Typeflag == tar.TypeDir:
		w.filling = append(w.filling, dirTimes{strings.Clone(name), h.AccessTime, h.ModTime})
		return w.directory(parent, name, h)
	case w.Personal && isDevice:
		return nil
	case h.Typeflag == tar.TypeFifo && runtime.GOOS != "linux": // only Linux creates one relative to a directory
		return nil
	case w.Mode == Merge:
		return Replace(parent, base, func(tmp string) error { return w.create(parent, tmp, h, content) })
	case w.Mode == Overwrite:
		if err := unix.Unlinkat(fd(parent), base, 0); err == unix.EISDIR {
			return errors.New("it replaces a directory of the same archive")
		} else if err != nil && err != unix.ENOENT {
			return os.NewSyscallError("unlink", err)
		}
	}
	return w.create(parent, base, h, content)
}

// Enter opens the parent of a clean name that is about to be created or removed.
func (w *Writer) Enter(name string) (*os.File, error) {
	if err := w.leave(name); err != nil {
		return nil, err
	}
	parent, err := w.OpenDir(path.Dir(name))
	if err != nil {
		return nil, err
	}
	if err := w.keepTimes(path.Dir(name), parent); err != nil {
		return nil, errors.Join(err, parent.Close())
	}
	return parent, nil
}

// keepTimes makes a directory get its present times back when it is left, if an archive returns to it.
func (w *Writer) keepTimes(name string, dir *os.File) error {
	isFilling := len(w.filling) > 0 && w.filling[len(w.filling)-1].name == name
	if w.Mode != Overwrite || isFilling {
		return nil
	}
	var st unix.Stat_t
	if err := unix.Fstat(fd(dir), &st); err != nil {
		return pathError("stat", name, err)
	}
	w.filling = append(w.filling, dirTimes{strings.Clone(name), time.Unix(st.Atim.Unix()), time.Unix(st.Mtim.Unix())})
	return nil
}

// OpenDir opens a directory for use with the *at system calls. Unless the mode is Fresh, it creates missing ones.
func (w *Writer) OpenDir(name string) (*os.File, error) {
	dir, err := w.Root.OpenFile(name, dirFlags, 0)
	if w.Mode == Fresh || !errors.Is(err, fs.ErrNotExist) || name == "." {
		return dir, err
	}
	parent, err := w.OpenDir(path.Dir(name))
	if err != nil {
		return nil, err
	}
	defer parent.Close()
	if err := w.keepTimes(path.Dir(name), parent); err != nil {
		return nil, err
	}
	if err := unix.Mkdirat(fd(parent), path.Base(name), 0o755); err == unix.EEXIST {
		return w.Root.OpenFile(name, dirFlags, 0)
	} else if err != nil {
		return nil, pathError("mkdir", name, err)
	}
	if dir, err = openNewDir(parent, name); err == nil && w.MadeParent != nil {
		if err = w.MadeParent(name, dir); err != nil {
			dir.Close()
			return nil, err
		}
	}
	return dir, err
}

func openNewDir(parent *os.File, name string) (*os.File, error) {
	return openFile(parent, path.Base(name), path.Join(parent.Name(), path.Base(name)),
		unix.O_DIRECTORY|unix.O_NOFOLLOW)
}

func (w *Writer) directory(parent *os.File, name string, h *tar.Header) error {
	at := fd(parent)
	base := path.Base(name)
	if w.Personal && strings.Contains(name, "/") {
		_ = unix.Unlinkat(at, base, 0) // it fails for a directory
	}
	err := unix.Mkdirat(at, base, 0o700)
	mayExist := w.Mode != Fresh || name == "."
	if err == unix.EEXIST && mayExist {
		dir, failed := w.Root.OpenFile(name, dirFlags, 0)
		if failed == nil {
			return w.apply(dir, h)
		}
		if w.Mode != Overwrite || !NotThere(failed) {
			return failed
		}
		if err = unix.Unlinkat(at, base, 0); err == nil {
			err = unix.Mkdirat(at, base, 0o700)
		}
	}
	if err != nil {
		return os.NewSyscallError("mkdir", err)
	}
	dir, err := openNewDir(parent, name)
	if err != nil {
		return err
	}
	return w.apply(dir, h)
}

// create creates any file but a directory under a name that is free.
func (w *Writer) create(parent *os.File, base string, h *tar.Header, content func(*os.File) error) (err error) {
	switch {
	case h.Typeflag == tar.TypeLink:
		return w.link(parent, base, h.Linkname)
	case h.Typeflag == tar.TypeReg:
		f, err := Create(parent, base)
		if err != nil {
			return err
		}
		if err := content(f); err != nil {
			f.Close()
			return err
		}
		return w.apply(f, h)
	case h.Typeflag == tar.TypeSymlink:
		err = os.NewSyscallError("symlink", unix.Symlinkat(h.Linkname, fd(parent), base))
	case h.Typeflag == tar.TypeFifo:
		err = os.NewSyscallError("mknod", mknod(parent, base, unix.S_IFIFO))
	case h.Typeflag == tar.TypeChar && h.Devmajor == 0 && h.Devminor == 0:
		err = os.NewSyscallError("mknod", mknod(parent, base, unix.S_IFCHR))
	default:
		err = fmt.Errorf("its type %q is unknown", h.Typeflag)
	}
	if err != nil {
		return err
	}
	e, err := OpenAt(parent, base)
	if err != nil {
		return err
	}
	return w.apply(e.file, h)
}

func (w *Writer) link(parent *os.File, base, target string) error {
	if err := CheckName(target); err != nil {
		return err
	}
	target = path.Clean(target)
	from, err := w.Root.OpenFile(path.Dir(target), dirFlags, 0)
	if err == nil {
		err = unix.Linkat(fd(from), path.Base(target), fd(parent), base, 0)
		from.Close()
	}
	if err != nil {
		return fmt.Errorf("failed to make it a hard link to %q: %w", target, err)
	}
	return nil
}

// apply gives a file its metadata and closes it.
func (w *Writer) apply(f *os.File, h *tar.Header) error {
	e, err := newEntry(f, h.Name)
	if err != nil {
		return err
	}
	stale := replaceable
	extra := uint32(0)
	if w.Mode == Merge {
		stale = nil
	}
	if w.Personal {
		h.Mode &= 0o777
		for name := range tarfile.HeaderXattrs(h) {
			delete(h.PAXRecords, tarfile.XattrRecord+name)
		}
		if e.Type() == tar.TypeDir {
			extra = 0o700
		}
	}
	if e.Type() != h.Typeflag {
		err = errors.New("it was replaced while it was written")
	} else {
		err = e.apply(h, stale, extra)
	}
	return errors.Join(err, e.Close())
}

// Finish must be called after the last entry.
func (w *Writer) Finish() error { return w.leave("") }

// leave sets the times of the directories that the next entry shows to be complete. Each of their entries changed them.
func (w *Writer) leave(next string) error {
	n := len(w.filling)
	if next == "" || next == "." {
		n = 0
	}
	for n > 0 && !contains(w.filling[n-1].name, next) {
		n--
	}
	for _, d := range w.filling[n:] {
		dir, err := w.Root.OpenFile(d.name, dirFlags, 0)
		if err == nil {
			err = errors.Join((&Entry{file: dir}).SetTimes(d.access, d.modification), dir.Close())
		}
		if err != nil {
			return fmt.Errorf("failed to set the times of %q: %w", d.name, err)
		}
	}
	w.filling = w.filling[:n]
	return nil
}

func contains(dir, name string) bool { return dir == "." || strings.HasPrefix(name, dir+"/") }

// NotThere reports whether a path is missing, or has a file or a refused symbolic link in place of a directory.
func NotThere(err error) bool {
	return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP)
}

// Unpack writes an archive into the directory dir, as cp does. Names that point outside are taken relative to dir. A
// rename that is not empty replaces the name of the top entry, which may be ".". Admit may change each header, or
// return ErrOmit.
func (w *Writer) Unpack(archive io.Reader, dir, rename string, admit func(*tar.Header) error) error {
	fromRoot := false // the top entry is ".", so the other names do not begin with it
	place := func(name string) string {
		if name = Clean(name); rename != "" && !fromRoot {
			_, name, _ = strings.Cut(name, "/")
		}
		return path.Join(dir, rename, name)
	}
	for in := tarfile.NewReader(archive); ; {
		h, err := in.Next()
		if err == io.EOF {
			return w.Finish()
		}
		if err != nil {
			return fmt.Errorf("failed to read the archive: %w", err)
		}
		if Clean(h.Name) == "." {
			fromRoot = true
			if rename == "" {
				continue
			}
		}
		shown := place(h.Name)
		h.Name = Clean(shown)
		if h.Typeflag == tar.TypeLink {
			h.Linkname = Clean(place(h.Linkname))
		}
		if err = admit(h); err == nil {
			err = w.Write(h, in.Extract)
		}
		if err != nil && err != ErrOmit {
			return pathError("failed to write", shown, err)
		}
	}
}

// Clean makes a path relative to a root, without "..". The root itself becomes ".".
func Clean(name string) string { return path.Clean("." + path.Clean("/"+name)) }

// Replace calls build with a temporary name and renames the result to base, which must not be a directory. After an
// error, base is unchanged.
func Replace(dir *os.File, base string, build func(tmp string) error) error {
	const mark = ".vzcluster-new"
	tmp := base[:min(len(base), tarfile.MaxName-len(mark))] + mark
	remove := func() error {
		if err := unix.Unlinkat(fd(dir), tmp, 0); err != unix.ENOENT {
			return pathError("replace", tmp, err)
		}
		return nil
	}
	err := remove() // left by a crash
	if err == nil {
		err = build(tmp)
	}
	if err == nil {
		err = unix.Renameat(fd(dir), tmp, fd(dir), base)
	}
	return errors.Join(err, remove()) // rename keeps both names if they are links to the same file
}

// Create creates a regular file that only its owner may use.
func Create(dir *os.File, base string) (*os.File, error) {
	return openFile(dir, base, base, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_NOFOLLOW)
}
