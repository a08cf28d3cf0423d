package cgroup

import (
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// walk visits a cgroup and its descendants. A container chooses their number, depth and names, so their paths may
// exceed PATH_MAX. A walk therefore uses a descriptor, and returns to a parent through "..": a cgroup cannot move.
type walk struct {
	// enter is called before the children of a cgroup are listed. Dir is a short path that is valid until it returns.
	enter func(dir string) error
	// leave is called after them, with a descriptor of the parent. It may be nil, and so may enter.
	leave func(parent int, name string) error

	at    int // descriptor of the current directory
	depth int // of the current cgroup, below the top
}

// run skips cgroups that do not exist, and stops at the first error.
func (w *walk) run(top string) (err error) {
	if w.at, err = openDir(unix.AT_FDCWD, filepath.Dir(top)); gone(err) {
		return nil
	} else if err != nil {
		return err
	}
	defer func() { unix.Close(w.at) }()
	w.depth = -1
	return w.visit([]string{filepath.Base(top)})
}

// visit walks cgroups in the current directory.
func (w *walk) visit(names []string) error {
	for _, name := range names {
		err := w.move(name, 1)
		if gone(err) {
			continue
		}
		if err == nil && w.enter != nil {
			err = w.enter("/proc/self/fd/" + strconv.Itoa(w.at))
		}
		if err == nil {
			err = w.visitChildren()
		}
		if err == nil {
			err = w.move("..", -1)
		}
		if err == nil && w.leave != nil {
			err = w.leave(w.at, name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// visitChildren holds one batch of names. Only a cgroup with more children than that keeps a descriptor meanwhile.
func (w *walk) visitChildren() error {
	const batch = 256
	list, err := unix.FcntlInt(uintptr(w.at), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return err
	}
	var names []string
	for e := range proc.DirEntries(list, make([]byte, 2*unix.PathMax)) { // a name may be as long as a path
		if e.Kind == unix.DT_DIR {
			names = append(names, e.Name)
		}
		if len(names) < batch {
			continue
		}
		if err = w.visit(names); err != nil {
			break
		}
		names = names[:0]
	}
	unix.Close(list)
	if err != nil {
		return err
	}
	return w.visit(names)
}

// move makes an entry the current directory.
func (w *walk) move(name string, levels int) error {
	next, err := openDir(w.at, name)
	if err != nil {
		return err
	}
	unix.Close(w.at)
	w.at = next
	w.depth += levels
	return nil
}

func openDir(parent int, name string) (int, error) {
	fd, err := unix.Openat(parent, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	return fd, os.NewSyscallError("openat", err)
}
