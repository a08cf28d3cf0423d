package criu

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/criu/procstate"
	"github.com/vzcluster/vzcluster/runtime/criu/taskinfo"
)

// inotifyLink is the target of the link to an inotify descriptor in /proc. CRIU keeps the watches but drops queued
// events, and no system call can put them back.
const inotifyLink = "anon_inode:inotify"

// fanotifyLink is the target of the link to a fanotify descriptor in /proc.
const fanotifyLink = "anon_inode:[fanotify]"

// queuePolls is the number of polls, a millisecond apart, after which a non-empty queue counts as unread.
const queuePolls = 100

// WaitForIO implements runtime.Checkpointer.
func (*Criu) WaitForIO(pids []int) error { return procstate.WaitForIO(pids) }

// Watching implements runtime.Checkpointer.
func (*Criu) Watching(pids []int) (unread func() bool) {
	all := inotifyQueues(pids)
	left := slices.DeleteFunc(slices.Clone(all), inotifyQueue.empty)
	for poll := 1; poll < queuePolls && len(left) > 0; poll++ {
		time.Sleep(time.Millisecond)
		left = slices.DeleteFunc(left, inotifyQueue.empty)
	}
	read := slices.DeleteFunc(all, func(q inotifyQueue) bool { return slices.Contains(left, q) })
	return func() bool { return slices.ContainsFunc(read, inotifyQueue.unread) }
}

func inotifyQueues(pids []int) (all []inotifyQueue) {
	for _, pid := range pids {
		dir := fmt.Sprintf("/proc/%d/fd", pid)
		fds, _ := os.ReadDir(dir) // it may have exited
		for _, f := range fds {
			if target, _ := os.Readlink(filepath.Join(dir, f.Name())); target == inotifyLink || target == fanotifyLink {
				fd, _ := strconv.Atoi(f.Name())
				all = append(all, inotifyQueue{pid, fd})
			}
		}
	}
	return all
}

// checkQueues fails if one of the descriptors with these fdinfo files has unread events.
func checkQueues(fdinfos []string) error {
	for _, name := range fdinfos {
		var q inotifyQueue
		if _, err := fmt.Sscanf(name, "/proc/%d/fdinfo/%d", &q.pid, &q.fd); err != nil || q.unread() {
			return fmt.Errorf("process %d has not read its inotify or fanotify events, which would be lost; "+
				"try again", q.pid)
		}
	}
	return nil
}

// inotifyQueue is an inotify or fanotify descriptor of a process.
type inotifyQueue struct{ pid, fd int }

func (q inotifyQueue) unread() bool { return !q.empty() }

// empty reports whether the queue is empty or gone.
func (q inotifyQueue) empty() bool {
	fd, err := dupFD(q.pid, q.fd)
	if err != nil {
		return true
	}
	defer unix.Close(fd)
	target, _ := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", fd))
	if target != inotifyLink && target != fanotifyLink {
		return true
	}
	n, err := unix.IoctlGetUint32(fd, unix.TIOCINQ) // FIONREAD
	return err != nil || n == 0 || target == inotifyLink && q.onlyCgroupEvents(fd)
}

// onlyCgroupEvents reports whether all queued events concern files of cgroup v2. The freeze itself causes such events,
// because systemd watches cgroup.events. fd is a copy of the descriptor.
func (q inotifyQueue) onlyCgroupEvents(fd int) bool {
	mounts, _ := readMountInfo(q.pid)
	i := slices.IndexFunc(mounts, func(m mount) bool { return m.FSType == "cgroup2" })
	reader, err := taskinfo.Open()
	if i < 0 || err != nil {
		return false
	}
	const minorBits = 20 // fdinfo shows the kernel's own encoding
	device := fmt.Sprintf(" sdev:%x ", mounts[i].Major<<minorBits|mounts[i].Minor)
	info, _ := os.ReadFile(fmt.Sprintf("/proc/%d/fdinfo/%d", q.pid, q.fd))
	onCgroup := map[int]bool{}
	for line := range strings.Lines(string(info)) {
		var watch int
		if _, err := fmt.Sscanf(line, "inotify wd:%x", &watch); err == nil {
			onCgroup[watch] = strings.Contains(line, device)
		}
	}
	events, err := reader.InotifyEvents(fd)
	return err == nil && !slices.ContainsFunc(events, func(watch int) bool { return !onCgroup[watch] })
}
