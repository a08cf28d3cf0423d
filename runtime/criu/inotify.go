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

// inotifyLink is what the descriptor of a queue of inotify's events points to. CRIU keeps its watches, and drops the events.
const inotifyLink = "anon_inode:inotify"

// fanotifyLink is the target of the link to a fanotify descriptor in /proc.
const fanotifyLink = "anon_inode:[fanotify]"

// A queue that is not empty at any of so many looks, a millisecond apart, is not being read.
const queueLooks = 10

// Watching implements runtime.Checkpointer.
func (*Criu) Watching(pids []int) (unread func() bool) {
	var all []queue
	for _, pid := range pids {
		dir := fmt.Sprintf("/proc/%d/fd", pid)
		fds, _ := os.ReadDir(dir) // it has ended
		for _, f := range fds {
			if target, _ := os.Readlink(filepath.Join(dir, f.Name())); target == inotifyLink {
				fd, _ := strconv.Atoi(f.Name())
				all = append(all, queue{pid, fd})
			}
		}
	}
	left := slices.DeleteFunc(slices.Clone(all), queue.empty)
	for look := 1; look < queueLooks && len(left) > 0; look++ {
		time.Sleep(time.Millisecond)
		left = slices.DeleteFunc(left, queue.empty)
	}
	read := slices.DeleteFunc(all, func(q queue) bool { return slices.Contains(left, q) })
	return func() bool { return slices.ContainsFunc(read, func(q queue) bool { return !q.empty() }) }
}

// queue is a process's descriptor of inotify.
type queue struct{ pid, fd int }

// empty is true of one that is gone, too.
func (q queue) empty() bool {
	fd, err := borrow(q.pid, q.fd)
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
