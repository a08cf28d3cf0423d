package process

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// task is a process of the container on this host.
type task struct {
	pid         int // in our pid namespace
	inner       int // in the container's
	pidfd       int
	status      proc.Fields
	descriptors []descriptor // sorted by number
}

func openTask(pid int) (t *task, err error) {
	t = &task{pid: pid}
	if t.status, err = readFields(t.path("status")); err != nil {
		return nil, err
	}
	t.inner = t.status.InnerPID()
	if t.descriptors, err = t.listDescriptors(); err != nil {
		return nil, err
	}
	if t.pidfd, err = unix.PidfdOpen(pid, 0); err != nil {
		return nil, err
	}
	return t, nil
}

// hasExited reports whether a process is gone or a zombie.
func hasExited(pid int) bool {
	pidfd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return err == unix.ESRCH
	}
	defer unix.Close(pidfd)
	n, _ := unix.Poll([]unix.PollFd{{Fd: int32(pidfd), Events: unix.POLLIN}}, 0)
	return n > 0
}

func (t *task) path(name string) string { return proc.Path(t.pid, name) }

// withFile calls use with a copy of the process's descriptor n.
func (t *task) withFile(n int, use func(fd int) error) error {
	fd, err := unix.PidfdGetfd(t.pidfd, n, 0)
	if err == nil {
		err = use(fd)
		unix.Close(fd)
	}
	if err != nil {
		return fmt.Errorf("descriptor %d: %w", n, err)
	}
	return nil
}

// descriptor is an entry of /proc/PID/fd.
type descriptor struct {
	n    int
	link string
}

func (d descriptor) isSocket() bool { return strings.HasPrefix(d.link, "socket:") }
func (d descriptor) isPipe() bool   { return strings.HasPrefix(d.link, "pipe:") }

// descriptor returns an empty link if the process does not have descriptor n.
func (t *task) descriptor(n int) descriptor {
	i, found := slices.BinarySearchFunc(t.descriptors, n, func(d descriptor, n int) int { return d.n - n })
	if !found {
		return descriptor{n: n}
	}
	return t.descriptors[i]
}

func (t *task) fdinfo(n int) (proc.Fields, error) {
	return readFields(t.path("fdinfo/" + strconv.Itoa(n)))
}

func (t *task) listDescriptors() (out []descriptor, err error) {
	all, err := runtime.Descriptors(t.pid)
	for _, d := range all {
		out = append(out, descriptor{d.FD, d.Target})
	}
	return out, err
}

// threadIDs lists the threads of the process, in our pid namespace.
func (t *task) threadIDs() (tids []int, err error) {
	entries, err := os.ReadDir(t.path("task"))
	for _, e := range entries {
		tid, _ := strconv.Atoi(e.Name())
		tids = append(tids, tid)
	}
	return tids, err
}

func readFields(path string) (proc.Fields, error) {
	b, err := runtime.ReadProc(path)
	return proc.Fields(b), err
}

func readNumber(path string, base int) (uint64, error) {
	b, err := runtime.ReadProc(path)
	if err != nil {
		return 0, err
	}
	return strconv.ParseUint(strings.TrimSpace(string(b)), base, 64)
}

// keepNumber writes a number to a file in /proc unless it is there already.
func keepNumber(path string, base int, want uint64) error {
	if have, err := readNumber(path, base); err != nil || have == want {
		return err
	}
	return os.WriteFile(path, strconv.AppendUint(nil, want, 10), 0)
}

// threadsByInnerID maps the ids that the container sees to ours.
func (t *task) threadsByInnerID() (map[int]int, error) {
	tids, err := t.threadIDs()
	if err != nil {
		return nil, err
	}
	out := map[int]int{t.inner: t.pid}
	for _, tid := range tids {
		if tid == t.pid {
			continue
		}
		status, err := readFields(proc.Path(tid, "status"))
		if err != nil {
			return nil, err
		}
		out[status.InnerPID()] = tid
	}
	return out, nil
}
