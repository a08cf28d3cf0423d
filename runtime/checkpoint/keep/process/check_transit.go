package process

import (
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// unkeptInTransit names a descriptor from the queue of a unix socket, unless a checkpoint keeps it completely. All
// other checks and repairs find files through the descriptors of processes. So only the kinds that need none may be in
// transit.
func (c *checker) unkeptInTransit(fd int, receiver holder) string {
	link := proc.OwnLink(fd)
	info := proc.FDInfo(os.Getpid(), fd)
	d := proc.Descriptor{Target: link}
	switch {
	case d.IsSocket():
		return "a socket"
	case d.IsPipe() && info.Flags()&unix.O_DIRECT != 0:
		return "a pipe in packet mode"
	case slices.ContainsFunc(ownLocks(fd), lock.isLease):
		return "a leased file"
	case link == "anon_inode:[eventfd]" && c.info != nil && c.info.IsSemaphore(fd):
		return "an eventfd in semaphore mode"
	case link == epollLink && c.keepsQueuedEpoll(fd, receiver):
		return ""
	case d.IsPipe(), link == "anon_inode:[eventfd]", link == "anon_inode:[signalfd]":
		return ""
	case strings.HasPrefix(link, "/memfd:"):
		return ""
	case !strings.HasSuffix(link, proc.Deleted) && c.isPlainFile(fd, info.Int("mnt_id")):
		return ""
	}
	return "a descriptor of " + link
}

// keepsQueuedEpoll reports whether CRIU would fill an epoll set in transit with the right files. It takes them by their
// numbers from any process that has an end of the connection. Nothing disarms an entry or attaches a TUN device there.
func (c *checker) keepsQueuedEpoll(epoll int, receiver holder) bool {
	s := c.unixSocketOf(receiver.descriptor(receiver.fd))
	watches, err := (&task{pid: os.Getpid()}).watches(epoll)
	if err != nil || !c.unix.paired(s) {
		return false
	}
	seen := map[int]bool{}
	for _, w := range watches {
		if seen[w.fd] || w.disarmed() || receiver.descriptor(w.fd).Target == runtime.TUNDevice {
			return false
		}
		seen[w.fd] = true
		for _, h := range slices.Concat(c.holders[s.link()], c.holders[c.unix[s.peer].link()]) {
			if !w.hasTargetIn(h.task) {
				return false
			}
		}
	}
	return true
}

// isPlainFile reports whether a descriptor belongs to a device like /dev/null, or to a file or a directory that holds
// only data. It asks no server of a file system, because that may be frozen.
func (c *checker) isPlainFile(fd, mount int) bool {
	const memoryDevices = 1
	var st unix.Statx_t
	if unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE, &st) != nil {
		return false
	}
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFCHR:
		return st.Rdev_major == memoryDevices
	case unix.S_IFREG, unix.S_IFDIR:
		unsuitable := []string{"", "proc", "cgroup2", "nsfs", "mqueue"}
		return !slices.Contains(unsuitable, c.fileSystemOf(mount))
	}
	return false
}

// fileSystemOf returns the type of the mount with an ID, or "" if no process of the container has that mount.
func (c *checker) fileSystemOf(mount int) string {
	if c.fileSystems == nil {
		c.fileSystems = map[int]string{}
		for _, t := range c.members("mnt") {
			mounts, _ := proc.Mounts(t.pid) // it may have exited
			for _, m := range mounts {
				c.fileSystems[m.ID] = m.FSType
			}
		}
	}
	return c.fileSystems[mount]
}
