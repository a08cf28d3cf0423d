package process

import (
	"fmt"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// inventory lists the processes of a container and their descriptors.
type inventory struct {
	Container
	tasks   []*task
	byPID   map[int]*task       // by the pid in our namespace
	holders map[string][]holder // of each socket and pipe, by its link
	unix    unixSockets

	byNamespace map[string][]*task // the results of members
	inits       map[string]*task   // of the nested PID namespaces, by their links; see initOfChildren
}

// holder is a descriptor of a process.
type holder struct {
	*task
	fd int
}

func (h holder) with(use func(fd int) error) error { return h.withFile(h.fd, use) }

// perSocket is the memory in bytes that a socket or a pipe needs besides its descriptors.
const perSocket = 160

// takeInventory skips processes that have exited. The result must be closed. A restore needs no budget,
// because the dump has had one.
func takeInventory(c Container, bound *budget.Budget) (*inventory, error) {
	in := &inventory{Container: c, byPID: map[int]*task{}, holders: map[string][]holder{}}
	for _, pid := range c.PIDs {
		t, err := openTask(pid, bound)
		if err != nil && proc.HasExited(pid) {
			continue
		}
		if err != nil {
			in.close()
			return nil, fmt.Errorf("process %s: %w", proc.Guest(pid), err)
		}
		in.tasks = append(in.tasks, t)
		in.byPID[pid] = t
		known := len(in.holders)
		for _, d := range t.descriptors {
			if d.IsSocket() || d.IsPipe() {
				in.holders[d.Target] = append(in.holders[d.Target], holder{t, d.FD})
			}
		}
		if err := bound.Spend("the sockets and pipes", perSocket*(len(in.holders)-known)); err != nil {
			in.close()
			return nil, err
		}
	}
	if len(in.tasks) == 0 {
		return nil, fmt.Errorf("the container has no processes: %w", unix.ESRCH)
	}
	in.byNamespace = map[string][]*task{}
	var err error
	if in.unix, err = listUnixSockets(in.members("net"), bound); err != nil {
		in.close()
		return nil, err
	}
	return in, nil
}

func (in *inventory) close() {
	for _, t := range in.tasks {
		unix.Close(t.pidfd)
	}
}

// init returns process 1 of the container, or else the first one.
func (in *inventory) init() *task {
	for _, t := range in.tasks {
		if t.inner == 1 {
			return t
		}
	}
	return in.tasks[0]
}

// layouts reads the mappings of the processes, unless the caller has.
func (in *inventory) layouts() (proc.Layouts, error) {
	if in.Layouts == nil {
		b := budget.New()
		layouts := proc.ReadLayoutsWithin(b, in.PIDs)
		if err := b.Err(); err != nil {
			return nil, err
		}
		in.Layouts = layouts
	}
	return in.Layouts, nil
}

// isFirstHolder reports whether a descriptor is the one under which its socket or pipe is recorded.
func (in *inventory) isFirstHolder(t *task, d proc.Descriptor) bool {
	all := in.holders[d.Target]
	return len(all) > 0 && all[0] == holder{t, d.FD}
}

// unixSocketOf returns nil if the descriptor is not a unix socket.
func (in *inventory) unixSocketOf(d proc.Descriptor) *unixSocket {
	number, _ := strings.CutPrefix(d.Target, "socket:[")
	inode, _ := strconv.ParseUint(strings.TrimSuffix(number, "]"), 10, 32)
	return in.unix[uint32(inode)]
}
