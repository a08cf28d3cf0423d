package process

import (
	"fmt"
	"os"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// task is a process of the container on this host.
type task struct {
	pid         int // in our pid namespace
	inner       int // in the container's
	levels      int // the number of its IDs, which is higher in a nested pid namespace
	pidfd       int
	status      proc.Fields
	descriptors []proc.Descriptor // sorted by number
	bound       *budget.Budget    // of its inventory
}

func openTask(pid int, bound *budget.Budget) (t *task, err error) {
	t = &task{pid: pid, bound: bound}
	if t.status, err = proc.ReadStatus(pid); err != nil {
		return nil, err
	}
	if err := bound.Spend("the processes", len(t.status)); err != nil { // a long list of groups is a part of it
		return nil, err
	}
	t.inner = t.status.OuterPID()
	t.levels = len(t.status.Words("NSpid"))
	if t.descriptors, err = proc.DescriptorsWithin(bound, pid); err != nil {
		return nil, err
	}
	if t.pidfd, err = unix.PidfdOpen(pid, 0); err != nil {
		return nil, err
	}
	return t, nil
}

func (t *task) path(name string) string { return proc.Path(t.pid, name) }

// namespace returns the link of a namespace, such as "net:[4026531840]", or "" if the process has exited.
func (t *task) namespace(kind string) string { return proc.Link(t.pid, "ns/"+kind) }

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

// descriptor returns an empty target if the process does not have descriptor n.
func (t *task) descriptor(n int) proc.Descriptor {
	i, found := slices.BinarySearchFunc(t.descriptors, n, func(d proc.Descriptor, n int) int { return d.FD - n })
	if !found {
		return proc.Descriptor{FD: n}
	}
	return t.descriptors[i]
}

// keepNumber writes a number to a file in /proc unless it is there already.
func keepNumber(path string, base int, want uint64) error {
	if have, err := proc.ReadNumber(path, base); err != nil || have == want {
		return err
	}
	return os.WriteFile(path, strconv.AppendUint(nil, want, 10), 0)
}

// threadsByInnerID maps the ids that the container sees to ours.
func (t *task) threadsByInnerID() (map[int]int, error) {
	tids, err := proc.Threads(t.pid)
	if err != nil {
		return nil, err
	}
	tids = slices.DeleteFunc(tids, func(tid int) bool { return tid == t.pid })
	inner := make([]int, len(tids))
	err = proc.EachThread(len(tids), func(i int) error {
		status, err := proc.ReadStatus(tids[i])
		inner[i] = status.OuterPID()
		return err
	})
	out := map[int]int{t.inner: t.pid}
	for i, tid := range tids {
		out[inner[i]] = tid
	}
	return out, err
}

// renumber gives the threads of a nested process the IDs that the container's init sees.
func (t *task) renumber(threads []taskinfo.Thread) {
	outer := map[int]int{}
	tids, _ := proc.Threads(t.pid) // it may have exited
	for _, tid := range tids {
		status := proc.Status(tid)
		outer[status.InnerPID()] = status.OuterPID()
	}
	for i := range threads {
		threads[i].TID = outer[threads[i].TID]
	}
}
