package process

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/netfilter"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/netlinkack"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/overlays"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/tcp"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// Obstacle is state of a process that a checkpoint can neither keep nor drop without harm.
type Obstacle struct {
	PID int // in the caller's pid namespace
	runtime.Obstacle
	transient bool // it usually ends within milliseconds
}

func (o Obstacle) Error() string {
	return fmt.Sprintf("process %s: %s; %s", proc.Guest(o.PID), o.What, o.Remedy)
}

// transientTimeout is how long a transient obstacle must last until Check reports it.
const transientTimeout = time.Second

// Check returns the obstacles in a running container, and does not disturb it. It takes a second if it finds one that
// may end by itself. Capture repeats the checks when the container is frozen.
func Check(c Container) ([]Obstacle, error) {
	found, err := checkOnce(c)
	// An error can come from a process that has exited meanwhile.
	unsettled := func() bool {
		return err != nil || slices.ContainsFunc(found, func(o Obstacle) bool { return o.transient })
	}
	for end := time.Now().Add(transientTimeout); unsettled() && time.Now().Before(end); {
		time.Sleep(20 * time.Millisecond)
		c.Layouts = nil // they are out of date
		again, failed := checkOnce(c)
		switch {
		case err != nil:
			found = again
			err = failed
		case failed == nil:
			found = slices.DeleteFunc(found, func(o Obstacle) bool { return !slices.Contains(again, o) })
		}
	}
	if err != nil {
		return nil, fmt.Errorf("failed to check the state of the processes: %w", err)
	}
	return found, nil
}

func checkOnce(container Container) ([]Obstacle, error) {
	b := budget.Of(budget.Memory, 0)
	_ = b.Spend("the processes", container.Spent) // the budget keeps the error
	in, err := takeInventory(container, b)
	if err != nil {
		return nil, err
	}
	defer in.close()
	c := &checker{inventory: in}
	err = c.run(c.checkThreads, c.checkUnixSockets, c.checkStoredNamespaces, c.checkLeases, c.checkIPC, c.checkRest,
		c.checkCopies, c.checkSessions, c.checkTraps, c.checkNetworks)
	return c.found, err
}

// Unsettled reports whether a frozen container has messages or connections in transit that would make Capture fail. The
// caller should let it run for a moment and freeze it again. With hasEngine, it also looks for a nested container that
// starts or stops.
func Unsettled(container Container, hasEngine bool) (bool, error) {
	in, err := takeInventory(container, budget.Of(budget.Memory, 0))
	if err != nil {
		return false, err
	}
	defer in.close()
	c := &checker{inventory: in, frozen: true}
	err = c.checkUnixSockets()
	if err == nil && hasEngine {
		err = c.run(c.checkRuntimes, c.checkThreads, c.checkMounts, c.checkSandboxes, c.checkSessions, c.checkNetworks)
	}
	if errors.As(err, new(Obstacle)) {
		err = nil
	}
	return slices.ContainsFunc(c.found, func(o Obstacle) bool { return o.transient }), err
}

// checker collects obstacles.
type checker struct {
	*inventory
	frozen bool
	found  []Obstacle

	fileSystems  map[int]string  // the results of fileSystemOf
	overlayFiles *overlays.Files // nil if the container has mounted no overlay

	// The checks leave these for Capture.
	datagrams   int                            // that are dropped
	failures    map[string]tcp.Failure         // by the link of the socket
	unaccepted  map[uint32][]waitingConnection // by the inode number of the listener
	bindings    map[string]netfilter.Bindings  // by the link of the socket
	acks        map[string]*netlinkack.Ack     // by the link of the socket
	locks       map[*task][]lockLine
	mappedLocks map[*task][]mappedLock
	info        *taskinfo.Reader // nil if it cannot be loaded, which is an obstacle
	threads     map[*task][]taskinfo.Thread
	directories map[*task]map[int]*directories // by the ID of the thread in the container
	ipc         map[*task][]ipcObject          // by one process of each IPC namespace
	adjustments map[*task][]taskinfo.Adjustment
}

const offline = "stop it, or migrate the container with --offline"

func (c *checker) add(o Obstacle) {
	const maxObstacles = 1000
	if len(c.found) < maxObstacles && !slices.Contains(c.found, o) {
		c.found = append(c.found, o)
	}
}

func (c *checker) lasting(t *task, what, remedy string) {
	c.add(Obstacle{PID: t.pid, Obstacle: runtime.Obstacle{What: what, Remedy: remedy}})
}

func (c *checker) transient(t *task, what string) {
	c.add(Obstacle{
		PID: t.pid, Obstacle: runtime.Obstacle{What: what, Remedy: "try again, " + offline}, transient: true,
	})
}

// run runs checks until one returns an error. In a frozen container the first obstacle is an error too.
func (c *checker) run(checks ...func() error) error {
	for _, check := range checks {
		if err := check(); err != nil {
			return err
		}
		if c.frozen && len(c.found) > 0 {
			return c.found[0]
		}
	}
	return nil
}

// checkRest runs the checks that a dump does not disturb.
func (c *checker) checkRest() error {
	return c.run(c.checkSockets, c.checkMappedLocks, c.checkKeys, c.checkQueued, c.checkSandboxes, c.checkMounts,
		c.checkOverlayFiles, c.checkRuntimes, c.checkCgroupNamespaces, c.checkSocketFiles, c.checkSharedLocks)
}

// checkIPC finds System V IPC objects whose creator matters, and unreadable SEM_UNDO state.
func (c *checker) checkIPC() (err error) {
	c.ipc = map[*task][]ipcObject{}
	c.adjustments = map[*task][]taskinfo.Adjustment{}
	for _, member := range c.members("ipc") {
		if c.ipc[member], err = readIPCObjects(member); err != nil {
			return err
		}
		c.checkIPCNamespace(member)
	}
	return nil
}

func (c *checker) checkIPCNamespace(member *task) {
	sets := map[int]int{}
	for _, o := range c.ipc[member] {
		c.checkCreator(member, o)
		if o.kind == semaphoreSet && o.used {
			sets[o.id] = o.semaphores
		}
	}
	if c.info == nil || len(sets) == 0 {
		return
	}
	theirs, _ := c.firstThread(member)
	for _, t := range c.tasks {
		if first, _ := c.firstThread(t); first.Namespaces.IPC != theirs.Namespaces.IPC {
			continue
		}
		var err error
		if c.adjustments[t], err = c.info.Adjustments(t.pid, sets); err != nil {
			c.lasting(t, "vzcluster "+err.Error(), offline)
		}
	}
}
