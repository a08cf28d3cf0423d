package scan

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// queuePolls is the number of polls, a millisecond apart, after which a non-empty queue counts as unread.
const queuePolls = 100

// Watching implements runtime.ProcessScanner.
func (Scanner) Watching(pids []int) (unread func() bool) {
	all := inotifyQueues(pids)
	left := slices.DeleteFunc(slices.Clone(all), Queue.empty)
	for poll := 1; poll < queuePolls && len(left) > 0; poll++ {
		time.Sleep(time.Millisecond)
		left = slices.DeleteFunc(left, Queue.empty)
	}
	read := slices.DeleteFunc(all, func(q Queue) bool { return slices.Contains(left, q) })
	return func() bool { return slices.ContainsFunc(read, Queue.unread) }
}

func inotifyQueues(pids []int) (all []Queue) {
	for _, pid := range pids {
		fds, _ := proc.Descriptors(pid) // it may have exited
		for _, f := range fds {
			if f.Target == proc.Inotify || f.Target == proc.Fanotify {
				all = append(all, Queue{pid, f.FD})
			}
		}
	}
	return all
}

// DiscardEvents empties the inotify queues of frozen processes.
func DiscardEvents(pids []int) error {
	for _, q := range inotifyQueues(pids) {
		if err := q.discard(); err != nil {
			return fmt.Errorf("failed to empty an inotify queue of process %s: %w", proc.Guest(q.PID), err)
		}
	}
	return nil
}

// CheckQueues fails if one of the queues has unread events.
func CheckQueues(queues []Queue) error {
	for _, q := range queues {
		if q.unread() {
			return fmt.Errorf("process %s has not read its inotify or fanotify events, which would be lost; "+
				"try again", proc.Guest(q.PID))
		}
	}
	return nil
}

// Queue is an inotify or fanotify descriptor of a process. CRIU keeps its watches but drops queued events, and no
// system call can put them back.
type Queue struct{ PID, FD int }

func (q Queue) unread() bool { return !q.empty() }

func (q Queue) discard() error {
	fd, err := proc.Dup(q.PID, q.FD)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	queued, err := unix.IoctlGetUint32(fd, unix.TIOCINQ) // FIONREAD
	if err != nil || queued == 0 {                       // a read could block
		return err
	}
	_, err = unix.Read(fd, make([]byte, queued))
	return err
}

// empty reports whether the queue is empty or gone.
func (q Queue) empty() bool {
	fd, err := proc.Dup(q.PID, q.FD)
	if err != nil {
		return true
	}
	defer unix.Close(fd)
	target := proc.OwnLink(fd)
	if target != proc.Inotify && target != proc.Fanotify {
		return true
	}
	n, err := unix.IoctlGetUint32(fd, unix.TIOCINQ) // FIONREAD
	if err != nil || n == 0 {
		return true
	}
	return target == proc.Inotify && q.onlyCgroupEvents(fd)
}

// onlyCgroupEvents reports whether all queued events concern files of cgroup v2. The freeze itself causes such events,
// because systemd watches cgroup.events. fd is a copy of the descriptor.
func (q Queue) onlyCgroupEvents(fd int) bool {
	mounts, _ := proc.Mounts(q.PID)
	i := slices.IndexFunc(mounts, func(m proc.Mount) bool { return m.FSType == "cgroup2" })
	reader, err := taskinfo.Open()
	if i < 0 || err != nil {
		return false
	}
	device := fmt.Sprintf(" sdev:%x ", mounts[i].Device())
	onCgroup := map[int]bool{}
	for line := range strings.Lines(string(proc.FDInfo(q.PID, q.FD))) {
		var watch int
		if _, err := fmt.Sscanf(line, "inotify wd:%x", &watch); err == nil {
			onCgroup[watch] = strings.Contains(line, device)
		}
	}
	events, err := reader.InotifyEvents(fd)
	return err == nil && !slices.ContainsFunc(events, func(watch int) bool { return !onCgroup[watch] })
}
