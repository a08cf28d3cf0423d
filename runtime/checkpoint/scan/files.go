package scan

import (
	"errors"
	"fmt"
	"iter"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/netlinkack"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// files reads a process's descriptors. Of those that differ only in their targets and cannot block a checkpoint by
// them, it lists the first.
func (s *reader) files(pid int) (out []runtime.File, err error) {
	seen := map[runtime.File]bool{}
	err = proc.EachDescriptor(pid, func(d proc.Descriptor) error {
		if err := s.countDescriptor(d); err != nil {
			return err
		}
		f := s.inspect(pid, d)
		kind := kindOf(f)
		if seen[kind] {
			return s.budget.Spend("the open files", 0)
		}
		if !mayBeUnread(f) { // there may be 100,000, and few have several descriptors
			seen[kind] = true
		}
		out = append(out, f)
		return keep(s.budget, "the open files", f.Target)
	})
	return out, err
}

// countDescriptor ends a scan early if the checks that keep all descriptors are certain to exceed their budget.
func (s *reader) countDescriptor(d proc.Descriptor) error {
	s.descriptorBytes += d.Cost()
	if s.descriptorBytes > budget.Memory {
		s.budget.Note(budget.Exceeded("the open files", budget.Memory))
	}
	return s.budget.Err()
}

// mayBeUnread reports whether a scan looks for unread messages in a socket.
func mayBeUnread(f runtime.File) bool {
	return strings.HasPrefix(f.Protocol, "UNIX") || f.Protocol == "NETLINK"
}

// kindOf removes the parts of a file's target that do not affect a checkpoint.
func kindOf(f runtime.File) runtime.File {
	d := proc.Descriptor{Target: f.Target}
	switch {
	case d.IsSocket(), d.IsPipe():
		f.Target, _, _ = strings.Cut(f.Target, ":")
	case strings.HasPrefix(f.Target, "/") && !strings.HasPrefix(f.Target, "/dev/"):
		f.Target = "/"
	}
	return f
}

func (s *reader) inspect(pid int, d proc.Descriptor) runtime.File {
	at := proc.Path(pid, "fd/"+strconv.Itoa(d.FD))
	f := runtime.File{Target: d.Target}
	switch {
	case d.IsSocket():
		f.Protocol = protocol(at)
		if strings.HasPrefix(f.Protocol, "UDP") {
			s.udpGroups.add(s.budget, pid, d)
		}
	case strings.HasPrefix(d.Target, "/"):
		s.inspectNamed(&f, at, proc.FDInfoHead(pid, d.FD))
	case d.Target == "anon_inode:[eventfd]":
		f.Counting = isHiddenSemaphore(pid, d.FD)
	case d.IsPidfd():
		f.Outside = s.unrestorablePidfd(proc.FDInfoHead(pid, d.FD))
	case isQueue(d):
		// The first read of fdinfo encodes all file handles, which can make overlayfs copy a watched directory up.
		// Trigger that now: during the dump, the final sync of the private layer could miss it.
		proc.FDInfoHead(pid, d.FD)
		f.Events = !Queue{pid, d.FD}.empty()
	case d.IsPipe():
		flags := proc.FDInfoHead(pid, d.FD).Flags()
		f.Packets = flags&unix.O_DIRECT != 0 // only the write end shows the mode
		f.OnlyPath = flags&unix.O_PATH != 0
	}
	return f
}

// isHiddenSemaphore reports whether an eventfd is in semaphore mode on a kernel that does not show that to CRIU.
func isHiddenSemaphore(pid, n int) bool {
	kernel, err := taskinfo.Open() // another check reports the error
	if err != nil || proc.FDInfoHead(pid, n).Text("eventfd-semaphore") != "" {
		return false
	}
	fd, err := proc.Dup(pid, n)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	return kernel.IsSemaphore(fd)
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
	var kind string
	m, mounted := s.tables.byID[mount]
	if mounted {
		kind = m.FSType
	}
	if isRemote(kind) {
		return // its server may be in the container, and may not answer
	}
	f.Thread = kind == "proc" && isThreadFile(f.Target)
	var st unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, at, unix.AT_STATX_DONT_SYNC, unix.STATX_BASIC_STATS, &st) != nil {
		return
	}
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFSOCK:
		f.OnlyPath = true
	case unix.S_IFCHR:
		f.OnlyPath = kind == "devpts" && info.Flags()&unix.O_PATH != 0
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
func (s *reader) messageQueues() (names []string) {
	const mqueueMagic = 0x19800202
	for _, name := range s.filesOfMount("mqueue", mqueueMagic) {
		names = append(names, "/"+name)
	}
	return names
}

// binaryFormats adds an obstacle if the container has registered a format in binfmt_misc. CRIU restores that
// file system empty.
func (s *reader) binaryFormats() {
	for _, name := range s.filesOfMount("binfmt_misc", unix.BINFMTFS_MAGIC) {
		if name != "register" && name != "status" {
			Block(&s.scan, s.scan.Init, runtime.Obstacle{
				What:   fmt.Sprintf("the container has the format %q in binfmt_misc, which would be lost", name),
				Remedy: "unmount binfmt_misc, or migrate the container with --offline",
			})
			return
		}
	}
}

// filesOfMount lists the root directory of init's first mount of a type.
func (s *reader) filesOfMount(fsType string, magic int64) (names []string) {
	mounts, _ := s.tables.of(s.scan.Init) // readMounts has reported an error already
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
		if keep(s.budget, "the files in "+fsType, e.Name) != nil {
			break
		}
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
	for link := range unreadNetlinkSockets(s.networks) {
		if s.budget.Spend("the sockets", entryCost) != nil {
			break
		}
		out[link] = true
	}
	s.budget.Release(entryCost * len(out)) // callers keep it only for a moment
	forgetAcknowledgements(s.pids, out)
	return out
}

// forgetAcknowledgements removes the netlink sockets whose messages a checkpoint keeps.
func forgetAcknowledgements(pids []int, unread map[string]bool) {
	left := maps.Clone(unread)
	for _, pid := range pids {
		if len(left) == 0 {
			return
		}
		_ = proc.EachDescriptor(pid, func(d proc.Descriptor) error { // it may have exited
			if left[d.Target] && hasOnlyAcknowledgement(pid, d.FD) {
				delete(unread, d.Target)
			}
			delete(left, d.Target)
			return nil
		})
	}
}

func hasOnlyAcknowledgement(pid, n int) bool {
	fd, err := proc.Dup(pid, n)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	ack, _, err := netlinkack.Inspect(fd)
	return err == nil && ack != nil
}

// unreadNetlinkSockets yields the link and the protocol of each such socket in the network namespaces of processes.
func unreadNetlinkSockets(pids []int) iter.Seq2[string, int] {
	return func(yield func(string, int) bool) {
		for _, pid := range pids {
			err := proc.Lines(proc.Path(pid, "net/netlink"), func(line []byte) error {
				f := strings.Fields(string(line))
				if len(f) < 10 || f[4] == "0" || f[4] == "Rmem" {
					return nil
				}
				protocol, _ := strconv.Atoi(f[1])
				if !yield("socket:["+f[9]+"]", protocol) {
					return errEnough
				}
				return nil
			})
			if err == errEnough { // after another error, the process has exited
				return
			}
		}
	}
}

// errEnough ends a read early.
var errEnough = errors.New("enough was read")
