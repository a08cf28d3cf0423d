package scan

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/rootfs/nested"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// readMounts adds the mounts of a process's mount namespace. Init comes first, and the others add only file systems
// that it lacks.
func (s *reader) readMounts(pid int) error {
	s.seen[proc.Link(pid, "ns/mnt")] = true
	mounts, err := proc.Mounts(pid)
	if err != nil {
		return err
	}
	fresh := pid != s.scan.Init && isNew(pid)
	for _, m := range mounts {
		s.mounts[m.ID] = m.FSType
		device := [2]int{m.Major, m.Minor}
		if pid == s.scan.Init {
			s.initDevices[device] = true
		} else if s.initDevices[device] {
			continue // a service's bind of a volume would be taken for another host directory
		}
		if nested.IsMount(m.Info) { // it is a part of the layer, but would be taken for a host directory
			continue
		}
		i := slices.IndexFunc(s.scan.Mounts,
			func(o runtime.Mount) bool { return o.Path == m.Mountpoint && o.Type == m.FSType })
		if i < 0 {
			s.scan.Mounts = append(s.scan.Mounts, runtime.Mount{Path: m.Mountpoint, Type: m.FSType, New: fresh})
		} else {
			s.scan.Mounts[i].New = s.scan.Mounts[i].New && fresh
		}
	}
	return nil
}

// files reads a process's descriptors. Descriptors of the same file are listed once.
func (s *reader) files(pid int) ([]runtime.File, error) {
	fds, err := os.ReadDir(proc.Path(pid, "fd"))
	if err != nil {
		return nil, err
	}
	var out []runtime.File
	seen := map[string]bool{}
	for _, fd := range fds {
		n, _ := strconv.Atoi(fd.Name())
		at := proc.Path(pid, "fd/"+fd.Name())
		target, err := os.Readlink(at)
		if err != nil || seen[target] {
			continue
		}
		f := runtime.File{Target: target}
		switch {
		case strings.HasPrefix(target, "socket:"):
			f.Protocol = protocol(at)
			if strings.HasPrefix(f.Protocol, "UDP") {
				s.udpGroups.add(pid, n, target)
			}
		case strings.HasPrefix(target, "/"):
			s.inspectNamed(&f, at, proc.FDInfo(pid, n))
			seen[target] = !strings.HasSuffix(target, proc.Deleted) // that name is not unique
		case target == "anon_inode:[eventfd]":
			f.Counting = proc.FDInfo(pid, n).Int("eventfd-semaphore") == 1
		case proc.Descriptor{Target: target}.IsPidfd():
			f.Outside = s.unrestorablePidfd(proc.FDInfo(pid, n))
		case target == proc.Inotify || target == proc.Fanotify:
			// Reading fdinfo encodes file handles, which can make overlayfs copy a watched directory up. Trigger that
			// now: during the dump, the final sync of the private layer could miss it.
			proc.FDInfo(pid, n)
			f.Events = !Queue{pid, n}.empty()
		case strings.HasPrefix(target, "pipe:"): // only the write end shows the mode
			f.Packets = proc.FDInfo(pid, n).Flags()&unix.O_DIRECT != 0
		default:
			seen[target] = strings.HasPrefix(target, "anon_inode:")
		}
		out = append(out, f)
	}
	return out, nil
}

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
func (s *reader) inspectNamed(f *runtime.File, at string, info proc.Fields) {
	mount := info.Int("mnt_id")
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
func (s *reader) unrestorablePidfd(info proc.Fields) bool {
	pid := info.Int("Pid")
	outside := pid >= 0 && !s.has(pid)
	ofThread := info.Flags()&unix.O_EXCL != 0 // O_EXCL is PIDFD_THREAD
	return outside || ofThread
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
	const mqueueMagic = 0x19800202
	for _, name := range filesOfMount(init, "mqueue", mqueueMagic) {
		names = append(names, "/"+name)
	}
	return names
}

// binaryFormats adds an obstacle if the container has registered a format in binfmt_misc. CRIU restores that
// file system empty.
func (s *reader) binaryFormats() {
	for _, name := range filesOfMount(s.scan.Init, "binfmt_misc", unix.BINFMTFS_MAGIC) {
		if name != "register" && name != "status" {
			Block(&s.scan, s.scan.Init, runtime.Obstacle{
				What:   fmt.Sprintf("the container has the format %q in binfmt_misc, which would be lost", name),
				Remedy: "unmount binfmt_misc, or migrate the container with --offline",
			})
			return
		}
	}
}

// filesOfMount lists the root directory of the first mount of a type.
func filesOfMount(init int, fsType string, magic int64) (names []string) {
	mounts, _ := proc.Mounts(init) // readMounts has reported an error already
	i := slices.IndexFunc(mounts, func(m proc.Mount) bool { return m.FSType == fsType && m.Root == "/" })
	if i < 0 {
		return nil
	}
	mount, err := mounts[i].Open()
	if err != nil {
		return nil
	}
	defer unix.Close(mount)
	var fs unix.Statfs_t
	dir, err := proc.OpenAt(mount, ".", unix.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil
	}
	defer unix.Close(dir)
	if unix.Fstatfs(dir, &fs) != nil || fs.Type != magic {
		return nil // another mount covers it
	}
	for e := range proc.DirEntries(dir, make([]byte, 4<<10)) {
		names = append(names, e.Name)
	}
	return names
}

// has reports whether a process belongs to the container. That includes zombies, which the cgroup does not list, and
// processes that started after the list was read.
func (s *reader) has(pid int) bool {
	if slices.Contains(s.pids, pid) {
		return true
	}
	st := proc.Status(pid)
	return st == "" || slices.Contains(s.pids, st.Int("PPid")) // if empty, it has been reaped
}

// connections inspects the sockets of the protocols that are in use.
func (s *reader) connections(init int) {
	if s.holds("UNIX") {
		s.markUnreadUnix()
	}
	if !s.holds("NETLINK") {
		return
	}
	unread := s.unreadNetlink()
	for _, p := range s.scan.Processes {
		for i, f := range p.Files {
			if f.Protocol == "NETLINK" && unread[f.Target] {
				p.Files[i].Unread = true
			}
		}
	}
}

// holds reports whether any process has a socket whose protocol name contains protocol.
func (s *reader) holds(protocol string) bool {
	return slices.ContainsFunc(s.scan.Processes, func(p runtime.Process) bool {
		return slices.ContainsFunc(p.Files, func(f runtime.File) bool { return strings.Contains(f.Protocol, protocol) })
	})
}

// unreadNetlink returns the link targets of the netlink sockets that have pending messages.
func (s *reader) unreadNetlink() map[string]bool {
	out := map[string]bool{}
	for link := range unreadNetlinkProtocols(s.networks) {
		out[link] = true
	}
	return out
}

// unreadNetlinkProtocols returns the protocol of each such socket in the network namespaces of some processes.
func unreadNetlinkProtocols(pids []int) map[string]int {
	out := map[string]int{}
	for _, pid := range pids {
		for line := range strings.Lines(proc.Read(pid, "net/netlink")) {
			if f := strings.Fields(line); len(f) >= 10 && f[4] != "0" && f[4] != "Rmem" {
				out["socket:["+f[9]+"]"], _ = strconv.Atoi(f[1])
			}
		}
	}
	return out
}
