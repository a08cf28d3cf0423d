package files

import (
	"errors"
	"fmt"
	"path"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// tree is a descriptor of a directory whose contents a container controls. Its methods take relative paths. They follow
// no symbolic link, cross no mount point and never leave the directory.
type tree int

func openTree(dir string) (tree, error) {
	fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, fmt.Errorf("failed to open %s: %w", dir, err)
	}
	return tree(fd), nil
}

func (t tree) close() { unix.Close(int(t)) }

func (t tree) open(name string, flags uint64) (int, error) {
	return proc.OpenAt(int(t), name, flags|unix.O_NOFOLLOW, unix.RESOLVE_BENEATH|unix.RESOLVE_NO_XDEV)
}

func (t tree) lstat(name string) (st unix.Stat_t, err error) {
	fd, err := t.open(name, unix.O_PATH)
	if err != nil {
		return st, err
	}
	defer unix.Close(fd)
	return st, unix.Fstat(fd, &st)
}

// at calls do with a descriptor of the parent directory of name and with the last element of name.
func (t tree) at(name string, do func(dir int, base string) error) error {
	dir, err := t.open(path.Dir(name), unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer unix.Close(dir)
	return do(dir, path.Base(name))
}

func (t tree) rename(from, to string, flags uint) error {
	return t.at(from, func(fromDir int, from string) error {
		return t.at(to, func(toDir int, to string) error { return unix.Renameat2(fromDir, from, toDir, to, flags) })
	})
}

// remove deletes a file or an empty directory.
func (t tree) remove(name string) error {
	return t.at(name, func(dir int, base string) error {
		err := unix.Unlinkat(dir, base, 0)
		if errors.Is(err, unix.EISDIR) {
			err = unix.Unlinkat(dir, base, unix.AT_REMOVEDIR)
		}
		return err
	})
}

// existingParent returns the nearest ancestor of name that is a directory.
func (t tree) existingParent(name string) string {
	for name = path.Dir(name); name != "."; name = path.Dir(name) {
		if st, err := t.lstat(name); err == nil && st.Mode&unix.S_IFMT == unix.S_IFDIR {
			break
		}
	}
	return name
}

// names reports whether name refers to the inode.
func (t tree) names(name string, inode uint64) bool {
	st, err := t.lstat(name)
	return err == nil && st.Ino == inode
}

// find returns a path for each of the inodes that has one below the directory start. The search is breadth-first and
// ends when all are found. It reads directories and examines only the files whose entry has a wanted inode number.
func (t tree) find(start string, inodes map[uint64]bool) map[uint64]string {
	s := search{tree: t, wanted: inodes, found: map[uint64]string{}, queue: []string{start}}
	for len(s.queue) > 0 && len(s.found) < len(inodes) {
		next := s.queue[0]
		s.queue = s.queue[1:]
		s.queued -= len(next) + perQueued
		s.list(next)
	}
	return s.found
}

// search is the state of find.
type search struct {
	tree
	wanted map[uint64]bool
	found  map[uint64]string
	queue  []string // directories
	queued int      // their memory, in bytes
}

// With a full queue, a search continues depth-first. PATH_MAX limits its depth.
const (
	maxQueued = 4 << 20 // bytes
	perQueued = 32      // bytes besides the path
)

func (s *search) list(name string) {
	dir, err := s.open(name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOATIME)
	if err != nil {
		return // a mount point, or removed meanwhile
	}
	defer unix.Close(dir)
	// On overlayfs the entry of a directory may have another inode number than the directory.
	if st := new(unix.Stat_t); unix.Fstat(dir, st) == nil && s.wanted[st.Ino] {
		s.found[st.Ino] = name
	}
	for e := range proc.DirEntries(dir, make([]byte, 4<<10)) {
		if s.wanted[e.Inode] && s.found[e.Inode] == "" && s.names(path.Join(name, e.Name), e.Inode) {
			s.found[e.Inode] = path.Join(name, e.Name)
		}
		if e.Kind != unix.DT_DIR && e.Kind != unix.DT_UNKNOWN {
			continue
		}
		below := path.Join(name, e.Name)
		if s.queued < maxQueued {
			s.queue = append(s.queue, below)
			s.queued += len(below) + perQueued
		} else if len(s.found) < len(s.wanted) {
			s.list(below)
		}
	}
}

// openMount opens the directory that is mounted.
func openMount(m proc.Mount) (tree, error) {
	fd, err := m.Open()
	return tree(fd), err
}
