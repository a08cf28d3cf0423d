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
	found := map[uint64]string{}
	buffer := make([]byte, 32<<10)
	for queue := []string{start}; len(queue) > 0 && len(found) < len(inodes); queue = queue[1:] {
		dir, err := t.open(queue[0], unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOATIME)
		if err != nil {
			continue // a mount point, or removed meanwhile
		}
		// On overlayfs the entry of a directory may have another inode number than the directory.
		if st := new(unix.Stat_t); unix.Fstat(dir, st) == nil && inodes[st.Ino] {
			found[st.Ino] = queue[0]
		}
		for e := range proc.DirEntries(dir, buffer) {
			if e.Kind == unix.DT_DIR || e.Kind == unix.DT_UNKNOWN {
				queue = append(queue, path.Join(queue[0], e.Name))
			}
			if inodes[e.Inode] && found[e.Inode] == "" && t.names(path.Join(queue[0], e.Name), e.Inode) {
				found[e.Inode] = path.Join(queue[0], e.Name)
			}
		}
		unix.Close(dir)
	}
	return found
}

// openMount opens the directory that is mounted.
func openMount(m proc.Mount) (tree, error) {
	fd, err := m.Open()
	return tree(fd), err
}
