package criu

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// readMounts adds the mounts of a process's mount namespace.
func (s *scanner) readMounts(pid int) error {
	if id, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/mnt", pid)); err == nil {
		s.seen[id] = true
	}
	mounts, err := readMountInfo(pid)
	if err != nil {
		return err
	}
	fresh := pid != s.scan.Init && isNew(pid)
	for _, m := range mounts {
		s.mounts[m.ID] = m.FSType
		i := slices.IndexFunc(s.scan.Mounts, func(o runtime.Mount) bool { return o.Path == m.Mountpoint && o.Type == m.FSType })
		if i < 0 {
			s.scan.Mounts = append(s.scan.Mounts, runtime.Mount{Path: m.Mountpoint, Type: m.FSType, New: fresh})
		} else {
			s.scan.Mounts[i].New = s.scan.Mounts[i].New && fresh
		}
	}
	return nil
}

// files reads a process's descriptors. Descriptors of the same file are listed once.
func (s *scanner) files(dir string) ([]runtime.File, error) {
	fds, err := os.ReadDir(dir + "/fd")
	if err != nil {
		return nil, err
	}
	pid, _ := strconv.Atoi(filepath.Base(dir))
	var out []runtime.File
	seen := map[string]bool{}
	for _, fd := range fds {
		at := filepath.Join(dir, "fd", fd.Name())
		target, err := os.Readlink(at)
		if err != nil || seen[target] {
			continue
		}
		f := runtime.File{Target: target}
		switch {
		case strings.HasPrefix(target, "socket:"):
			f.Protocol = protocol(at)
		case strings.HasPrefix(target, "/"):
			s.inspectNamed(&f, at, filepath.Join(dir, "fdinfo", fd.Name()))
			seen[target] = !strings.HasSuffix(target, deleted) // that name is not unique
		case target == "anon_inode:[eventfd]":
			f.Counting = fdinfoInt(filepath.Join(dir, "fdinfo", fd.Name()), "eventfd-semaphore:") == 1
		case target == "anon_inode:[pidfd]" || strings.HasPrefix(target, "pidfd:"):
			f.Outside = s.unrestorablePidfd(filepath.Join(dir, "fdinfo", fd.Name()))
		case target == inotifyLink || target == fanotifyLink:
			// Reading fdinfo encodes file handles, which can make overlayfs copy a watched directory up. Trigger that
			// now: during the dump, the final sync of the private layer could miss it.
			_, _ = os.ReadFile(filepath.Join(dir, "fdinfo", fd.Name()))
			n, _ := strconv.Atoi(fd.Name())
			f.Events = !inotifyQueue{pid, n}.empty()
		case strings.HasPrefix(target, "pipe:"): // only the write end shows the mode
			f.Packets = openFlags(filepath.Join(dir, "fdinfo", fd.Name()))&unix.O_DIRECT != 0
		default:
			seen[target] = strings.HasPrefix(target, "anon_inode:")
		}
		out = append(out, f)
	}
	return out, nil
}

// deleted is the suffix that /proc adds to the path of a deleted file.
const deleted = " (deleted)"

// protocol returns the kernel's protocol name of a socket.
func protocol(at string) string {
	var name [64]byte
	n, err := unix.Getxattr(at, "system.sockprotoname", name[:])
	if err != nil {
		return ""
	}
	return strings.TrimRight(string(name[:n]), "\x00")
}

// inspectNamed inspects a file that has or had a path.
func (s *scanner) inspectNamed(f *runtime.File, at, info string) {
	mount := fdinfoInt(info, "mnt_id:")
	if mount < 0 {
		return // it was closed
	}
	kind, mounted := s.mounts[mount]
	if isRemote(kind) {
		return // its server may be in the container, and may not answer
	}
	f.Thread = kind == "proc" && isThreadFile(f.Target)
	var st unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, at, unix.AT_STATX_DONT_SYNC, unix.STATX_BASIC_STATS, &st) != nil {
		return
	}
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFCHR:
		f.Device = fmt.Sprintf("char %d:%d", st.Rdev_major, st.Rdev_minor)
	case unix.S_IFBLK:
		f.Device = fmt.Sprintf("block %d:%d", st.Rdev_major, st.Rdev_minor)
	case unix.S_IFREG:
		if strings.HasPrefix(f.Target, "/memfd:") || strings.HasPrefix(f.Target, "/SYSV") || kind == "hugetlbfs" {
			return
		}
		// mq_open uses an internal mount. The queue itself is reported.
		f.Detached = !mounted && !slices.Contains(s.scan.Queues, f.Target)
	case unix.S_IFDIR:
		f.Detached = !mounted
	}
}

// unrestorablePidfd reports whether a pidfd refers to a thread or to a process outside of the container.
func (s *scanner) unrestorablePidfd(info string) bool {
	pid := fdinfoInt(info, "Pid:")
	return pid >= 0 && !s.has(pid) || openFlags(info)&unix.O_EXCL != 0 // O_EXCL is PIDFD_THREAD
}

// openFlags reads the flags of a descriptor from its fdinfo file. It returns 0 if the descriptor was closed.
func openFlags(info string) int64 {
	b, _ := os.ReadFile(info)
	_, after, _ := strings.Cut(string(b), "flags:")
	flags, _ := strconv.ParseInt(strings.TrimSpace(strings.SplitN(after, "\n", 2)[0]), 8, 64)
	return flags
}

var threadFile = regexp.MustCompile(`/(\d+)/task/(\d+)(/|$| )`)

// isThreadFile reports whether a path in /proc belongs to a thread other than the first. CRIU opens files before it
// creates those threads.
func isThreadFile(path string) bool {
	ids := threadFile.FindStringSubmatch(path)
	return ids != nil && ids[1] != ids[2]
}

// messageQueues lists the POSIX message queues that the container's init sees. CRIU dumps none, not even an empty one.
func messageQueues(init int) (names []string) {
	mounts, _ := readMountInfo(init) // Scan has reported an error already
	i := slices.IndexFunc(mounts, func(m mount) bool { return m.FSType == "mqueue" && m.Root == "/" })
	if i < 0 {
		return nil
	}
	t, err := mounts[i].open()
	if err != nil {
		return nil
	}
	defer t.close()
	var fs unix.Statfs_t
	const mqueueMagic = 0x19800202
	dir, err := t.open(".", unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return nil
	}
	defer unix.Close(dir)
	if unix.Fstatfs(dir, &fs) != nil || fs.Type != mqueueMagic {
		return nil // another mount covers it
	}
	for e := range dirEntries(dir, make([]byte, 4<<10)) {
		names = append(names, "/"+e.name)
	}
	return names
}

// has reports whether a process belongs to the container. That includes zombies, which the cgroup does not list, and
// processes that started after the list was read.
func (s *scanner) has(pid int) bool {
	if slices.Contains(s.pids, pid) {
		return true
	}
	st, err := readStatus(fmt.Sprintf("/proc/%d", pid))
	return err != nil || slices.Contains(s.pids, st.parent) // on error it has been reaped
}

// fdinfoInt reads a number from an fdinfo file. It returns -1 if the key is missing.
func fdinfoInt(info, key string) int {
	b, err := os.ReadFile(info)
	if err != nil {
		return -1
	}
	for line := range strings.Lines(string(b)) {
		if v, ok := strings.CutPrefix(line, key); ok {
			if n, err := strconv.Atoi(strings.TrimSpace(v)); err == nil {
				return n
			}
		}
	}
	return -1
}

// connections inspects the sockets in init's network namespace, for the protocols that are in use.
func (s *scanner) connections(init int) {
	if s.holds("UNIX") {
		s.markUnreadUnix()
	}
	if !s.holds("NETLINK") {
		return
	}
	unread := s.unreadNetlink()
	for _, p := range s.scan.Processes {
		for i, f := range p.Files {
			p.Files[i].Unread = f.Unread || f.Protocol == "NETLINK" && unread[f.Target]
		}
	}
}

// holds reports whether any process has a socket whose protocol name contains protocol.
func (s *scanner) holds(protocol string) bool {
	return slices.ContainsFunc(s.scan.Processes, func(p runtime.Process) bool {
		return slices.ContainsFunc(p.Files, func(f runtime.File) bool { return strings.Contains(f.Protocol, protocol) })
	})
}

// unreadNetlink returns the link targets of the netlink sockets that have pending messages.
func (s *scanner) unreadNetlink() map[string]bool {
	out := map[string]bool{}
	for f := range rows(fmt.Sprintf("/proc/%d/net/netlink", s.scan.Init)) {
		if len(f) >= 10 && f[4] != "0" && f[4] != "Rmem" {
			out["socket:["+f[9]+"]"] = true
		}
	}
	return out
}

// rows yields the fields of each line of a table in /proc.
func rows(path string) func(yield func([]string) bool) {
	return func(yield func([]string) bool) {
		b, _ := os.ReadFile(path) // a missing file has no rows
		for line := range strings.Lines(string(b)) {
			if !yield(strings.Fields(line)) {
				return
			}
		}
	}
}
