package openfiles

import (
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/confined"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// FirstExclusive returns the path of a file that a second copy of the processes cannot use at the same time, or "". It
// examines only paths for which isShared is true. Such a file is open for writing other than by appending, deleted, a
// FIFO, or a Unix socket: a restore would create the last three again or write to them.
func FirstExclusive(pids []int, mounts Mounts, isShared func(path string) bool) (found string, _ error) {
	views := newViews(pids, mounts)
	for _, pid := range pids {
		view := views.of(pid)
		check := func(path string, isExclusive func() bool) {
			if found == "" && isShared(view.original(path)) && isExclusive() {
				found = view.original(path)
			}
		}
		_ = proc.EachDescriptor(pid, func(d proc.Descriptor) error { // it may have exited
			check(d.Target, func() bool { return isExclusiveDescriptor(pid, d) })
			return nil
		})
		for m := range proc.Mappings(pid) {
			writes := m.Shared() && m.Writable()
			check(m.Name, func() bool { return writes || strings.HasSuffix(m.Name, proc.Deleted) })
		}
		if cwd := proc.Link(pid, "cwd"); strings.HasSuffix(cwd, proc.Deleted) {
			check(cwd, func() bool { return true })
		}
		if proc.Status(pid).OuterPID() == 1 {
			eachSocketFile(pid, func(path string) { check(path, func() bool { return true }) })
		}
	}
	return found, views.bound.Err()
}

func isExclusiveDescriptor(pid int, d proc.Descriptor) bool {
	link := proc.Path(pid, "fd/"+strconv.Itoa(d.FD))
	var st unix.Statx_t
	_ = unix.Statx(unix.AT_FDCWD, link, unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE, &st)
	flags := proc.FDInfo(pid, d.FD).Flags()
	overwrites := flags&unix.O_ACCMODE != unix.O_RDONLY && flags&unix.O_APPEND == 0
	return overwrites || st.Mode&unix.S_IFMT == unix.S_IFIFO || strings.HasSuffix(d.Target, proc.Deleted)
}

// eachSocketFile passes on the real paths of the Unix sockets that are bound to an absolute name in the network
// namespace of init.
func eachSocketFile(init int, use func(path string)) {
	const maxNames = 1 << 12
	root, err := os.Open(proc.Path(init, "root"))
	if err != nil {
		return // without init, the dump fails
	}
	defer root.Close()
	seen := map[string]bool{}
	_ = proc.Lines(proc.Path(init, "net/unix"), func(line []byte) error {
		_, rest, isBound := strings.Cut(strings.TrimSuffix(string(line), "\n"), " /")
		if !isBound || seen[rest] {
			return nil
		}
		seen[rest] = true
		use(resolve(root, "/"+rest))
		if len(seen) == maxNames {
			return io.EOF
		}
		return nil
	})
}

// resolve returns a path without symbolic links, or the path itself if its directory is missing.
func resolve(root *os.File, path string) string {
	dir, err := confined.Open(int(root.Fd()), filepath.Dir(path), unix.OpenHow{
		Flags: unix.O_PATH, Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_MAGICLINKS,
	})
	if err != nil {
		return path
	}
	defer unix.Close(dir)
	resolved, err := os.Readlink("/proc/self/fd/" + strconv.Itoa(dir))
	if err != nil {
		return path
	}
	return filepath.Join(resolved, filepath.Base(path))
}
