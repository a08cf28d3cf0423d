package scan

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// queuePolls is the number of polls, a millisecond apart, after which a non-empty queue counts as unread.
const queuePolls = 100

// Watching implements runtime.ProcessScanner.
func (Scanner) Watching(pids []int) (unread func() bool) {
	awaitRuntimes(pids)
	all, _ := inotifyQueues(pids) // the dump fails too if there are too many
	left := slices.DeleteFunc(slices.Clone(all), Queue.empty)
	for poll := 1; poll < queuePolls && len(left) > 0; poll++ {
		time.Sleep(time.Millisecond)
		left = slices.DeleteFunc(left, Queue.empty)
	}
	read := slices.DeleteFunc(all, func(q Queue) bool { return slices.Contains(left, q) })
	return func() bool { return slices.ContainsFunc(read, Queue.unread) }
}

func isQueue(d proc.Descriptor) bool { return d.Target == proc.Inotify || d.Target == proc.Fanotify }

func inotifyQueues(pids []int) (all []Queue, err error) {
	const maxQueues = 1 << 14
	b := budget.Of(maxQueues*entryCost, budget.Time)
	for _, pid := range pids {
		_ = proc.EachDescriptor(pid, func(d proc.Descriptor) error { // it may have exited
			if !isQueue(d) {
				return nil
			}
			if err := b.Spend("the inotify descriptors", entryCost); err != nil {
				return err
			}
			all = append(all, Queue{pid, d.FD})
			return nil
		})
	}
	return all, b.Err()
}

// hasUnreadEvents reports whether a queue of a process is not known to be empty.
func hasUnreadEvents(pid int) bool {
	queues, err := inotifyQueues([]int{pid})
	return err != nil || slices.ContainsFunc(queues, Queue.unread)
}

// DiscardEvents empties the inotify queues of frozen processes.
func DiscardEvents(pids []int) error {
	queues, err := inotifyQueues(pids)
	if err != nil {
		return err
	}
	for _, q := range queues {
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
	events, err := reader.InotifyEvents(fd)
	if err != nil {
		return false
	}
	others := map[int]bool{} // the watches of the events, unless they are known to be on cgroup v2
	for _, watch := range events {
		others[watch] = true
	}
	device := fmt.Appendf(nil, " sdev:%x ", mounts[i].Device())
	err = proc.Lines(proc.Path(q.PID, "fdinfo/"+strconv.Itoa(q.FD)), func(line []byte) error {
		if !bytes.Contains(line, device) {
			return nil
		}
		var watch int
		if _, err := fmt.Sscanf(string(line), "inotify wd:%x", &watch); err == nil {
			delete(others, watch)
		}
		return nil
	})
	return err == nil && len(others) == 0
}
