package trial

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/files"
)

// A stub has the name, owner, mode and size of a file, and no contents. Overlayfs would otherwise copy every file that
// the restore opens for writing, such as a whole database.

// stubs creates stubs below a directory.
type stubs struct {
	root    *os.Root
	created map[string]bool
	// stat returns the attributes that a stub gets.
	stat func(name string) (syscall.Stat_t, error)
}

// stubWritten gives the directory upper the stubs of those files in lower that are open for writing.
func stubWritten(lower, upper string, open []openFile) error {
	originals, err := os.OpenRoot(lower)
	if err != nil {
		return err
	}
	defer originals.Close()
	stat := func(name string) (syscall.Stat_t, error) { return lstat(originals, name) }

	names := []string{"."}
	for _, f := range open {
		st, err := stat(f.path)
		if errors.Is(err, fs.ErrPermission) {
			return err
		}
		regular := err == nil && st.Mode&unix.S_IFMT == unix.S_IFREG // the restore creates or misses the others
		mayHaveLease := st.Size == 0                                 // which a reader would break
		if regular && (f.written || mayHaveLease) {
			names = append(names, f.path)
		}
	}
	return createStubs(upper, names, stat)
}

func lstat(root *os.Root, name string) (syscall.Stat_t, error) {
	info, err := root.Lstat(name)
	if err != nil {
		return syscall.Stat_t{}, err
	}
	return *info.Sys().(*syscall.Stat_t), nil
}

// stubChanged is stubWritten for a directory lower that the container has used since its dump. The stubs show the files
// as the checkpoint describes them.
func stubChanged(lower, upper string, open []openFile, uid uint32) error {
	originals, err := os.OpenRoot(lower)
	if err != nil {
		return err
	}
	defer originals.Close()
	isWatchedFile := func(f openFile) bool { // the checkpoint does not know its type
		st, err := lstat(originals, f.path)
		return f.mode == 0 && err == nil && st.Mode&unix.S_IFMT != unix.S_IFDIR
	}
	if _, err := lstat(originals, "."); err != nil {
		return err
	}
	return stubAll(upper, slices.DeleteFunc(slices.Clone(open), isWatchedFile), uid)
}

// stubAll gives a directory the stubs of all open files, as the checkpoint describes them.
func stubAll(dir string, open []openFile, uid uint32) error {
	names := []string{"."}
	known := map[string]openFile{}
	for _, f := range open {
		if strings.HasPrefix(path.Base(f.path), files.TempPrefix) { // the restore creates it
			f = openFile{path: path.Dir(f.path)}
		}
		names = append(names, f.path)
		if f.mode != 0 {
			known[f.path] = f
		}
	}
	return createStubs(dir, names, func(name string) (syscall.Stat_t, error) {
		st := syscall.Stat_t{Mode: unix.S_IFDIR | 0o755, Uid: uid, Gid: uid}
		if f, ok := known[name]; ok {
			st.Mode = f.mode
			st.Size = f.size
		}
		return st, nil
	})
}

func createStubs(dir string, names []string, stat func(string) (syscall.Stat_t, error)) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	s := stubs{root: root, created: map[string]bool{}, stat: stat}
	for _, name := range names {
		if err := s.create(name); err != nil {
			return err
		}
	}
	return nil
}

// create creates a stub and the directories above it.
func (s stubs) create(name string) error {
	if s.created[name] {
		return nil
	}
	s.created[name] = true
	if err := s.create(path.Dir(name)); err != nil {
		return err
	}
	st, err := s.stat(name)
	if err != nil {
		return err
	}
	parent, err := s.root.Open(path.Dir(name))
	if err != nil {
		return err
	}
	defer parent.Close()
	if err := createAt(int(parent.Fd()), path.Base(name), st); err != nil {
		return &fs.PathError{Op: "create a stub of", Path: name, Err: err}
	}
	return nil
}

// createAt creates a directory, a FIFO or a sparse file. It creates no link, so no later call can follow one.
func createAt(dir int, name string, st syscall.Stat_t) (err error) {
	switch kind := st.Mode & unix.S_IFMT; {
	case name == ".":
	case kind == unix.S_IFDIR:
		err = unix.Mkdirat(dir, name, 0o700)
	case kind == unix.S_IFIFO:
		err = unix.Mkfifoat(dir, name, 0o600)
	default:
		err = createSparse(dir, name, st.Size)
	}
	if err != nil {
		return err
	}
	if err := unix.Fchownat(dir, name, int(st.Uid), int(st.Gid), 0); err != nil {
		return err
	}
	return unix.Fchmodat(dir, name, st.Mode&^unix.S_IFMT, 0)
}

func createSparse(dir int, name string, size int64) error {
	fd, err := unix.Openat(dir, name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return unix.Ftruncate(fd, size)
}
