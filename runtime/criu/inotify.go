package criu

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// inotifyLink is the target of the link to an inotify descriptor in /proc. CRIU keeps the watches but drops queued
// events.
const inotifyLink = "anon_inode:inotify"

// fanotifyLink is the target of the link to a fanotify descriptor in /proc.
const fanotifyLink = "anon_inode:[fanotify]"

// A queue counts as unread if it is non-empty at queuePolls polls, a millisecond apart.
const queuePolls = 10

// Watching implements runtime.Checkpointer.
func (*Criu) Watching(pids []int) (unread func() bool) {
	var all []inotifyQueue
	for _, pid := range pids {
		dir := fmt.Sprintf("/proc/%d/fd", pid)
		fds, _ := os.ReadDir(dir) // it may have exited
		for _, f := range fds {
			if target, _ := os.Readlink(filepath.Join(dir, f.Name())); target == inotifyLink {
				fd, _ := strconv.Atoi(f.Name())
				all = append(all, inotifyQueue{pid, fd})
			}
		}
	}
	left := slices.DeleteFunc(slices.Clone(all), inotifyQueue.empty)
	for poll := 1; poll < queuePolls && len(left) > 0; poll++ {
		time.Sleep(time.Millisecond)
		left = slices.DeleteFunc(left, inotifyQueue.empty)
	}
	read := slices.DeleteFunc(all, func(q inotifyQueue) bool { return slices.Contains(left, q) })
	return func() bool { return slices.ContainsFunc(read, func(q inotifyQueue) bool { return !q.empty() }) }
}

// inotifyQueue is an inotify descriptor of a process.
type inotifyQueue struct{ pid, fd int }

// empty reports whether the queue is empty or gone.
func (q inotifyQueue) empty() bool {
	fd, err := dupFD(q.pid, q.fd)
	if err != nil {
		return true
	}
	defer unix.Close(fd)
	if target, _ := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", fd)); target != inotifyLink {
		return true
	}
	n, err := unix.IoctlGetUint32(fd, unix.TIOCINQ) // FIONREAD
	return err != nil || n == 0
}
