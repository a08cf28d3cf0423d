// Package namespaces keeps the counters and limits of a container's PID and IPC namespaces, which CRIU starts anew.
// An ID that comes back too early can make a program take a new process or IPC object for one that has gone.
//
// The one rule for callers: the processes must not run during any call.
package namespaces

import (
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

var stateImage = checkpoint.File[State]{
	Name:     "vz-namespaces.img",
	Limit:    64 << 10,
	Encoding: checkpoint.StrictJSON[State](),
}

// State is what a checkpoint holds about the namespaces of a container.
type State struct {
	pidCounter
	// Nested has the further PID namespaces, by the ID of their first process in the container.
	Nested map[int]pidCounter `json:"nested,omitempty"`
	// IPC is in the order of ipcKinds.
	IPC [3]ipcCounter `json:"ipc"`
	// IPCLimits holds the sysctls that ipcLimits names, if CRIU restores IPC objects.
	IPCLimits map[string]string `json:"ipc_limits,omitempty"`
}

// pidCounter is the state of a PID namespace.
type pidCounter struct {
	LastPID int `json:"last_pid"`
	// PIDLimit is kernel.pid_max if the container has set it, and 0 otherwise.
	PIDLimit int `json:"pid_limit,omitempty"`
}

func readPIDCounter(v *taskinfo.View, task uint64) (c pidCounter) {
	pids := v.Load("pid_namespace", v.Follow(task, "task_struct.nsproxy", "nsproxy.pid_ns_for_children"))
	c.LastPID = max(int(pids.Get("pid_namespace.idr.idr_next"))-1, 0)
	if v.Has(pidLimitMember) && pids.Get(pidLimitMember) != defaultPIDLimit {
		c.PIDLimit = int(pids.Get(pidLimitMember))
	}
	return c
}

// nestedInits returns the host's IDs of the first processes of nested PID namespaces, by their IDs in the container.
func nestedInits(init int, pids []int) map[int]int {
	found := map[int]int{}
	first := proc.Link(init, "ns/pid")
	for _, pid := range pids {
		if proc.Link(pid, "ns/pid") == first {
			continue
		}
		if status := proc.Status(pid); status.InnerPID() == 1 {
			found[status.OuterPID()] = pid
		}
	}
	return found
}

// AnyAtCgroupRoot reports whether one of the members of a cgroup namespace is in its root in all hierarchies.
func AnyAtCgroupRoot(members []int) (found bool) {
	isAtRoot := func(pid int) bool {
		text := proc.Read(pid, "cgroup")
		return strings.Count(text, "/") == strings.Count(text, ":/\n")
	}
	_ = inNamespace(members[0], unix.CLONE_NEWCGROUP, func() error { // it may have exited
		found = slices.ContainsFunc(members, isAtRoot)
		return nil
	})
	return found
}

// From Linux 6.14 on, each PID namespace has its own limit.
const (
	pidLimitMember  = "pid_namespace.pid_max"
	defaultPIDLimit = 4 << 20
)

// Save adds the state of the namespaces of process init to the checkpoint in the directory images. It reads the
// kernel's structures, because /proc/sys shows only the namespaces of the reader. Set withIPCLimits if CRIU's image of
// the IPC namespace will not have the container's own limits.
func Save(init int, pids []int, images string, withIPCLimits bool) error {
	kernel, err := taskinfo.Open()
	if err != nil {
		return err
	}
	v := kernel.View()
	task := kernel.Task(v, init)
	s := State{pidCounter: readPIDCounter(v, task), Nested: map[int]pidCounter{}}
	for outer, pid := range nestedInits(init, pids) {
		s.Nested[outer] = readPIDCounter(v, kernel.Task(v, pid))
	}
	s.IPC = readIPCCounters(v, v.Follow(task, "task_struct.nsproxy", "nsproxy.ipc_ns"))
	if v.Err != nil {
		return fmt.Errorf("failed to read the namespaces of the container: %w", v.Err)
	}
	if withIPCLimits {
		if s.IPCLimits, err = readIPCLimits(init); err != nil {
			return fmt.Errorf("failed to read the IPC limits of the container: %w", err)
		}
	}
	return stateImage.Write(images, s)
}

// Load reads the state from the checkpoint in the directory images.
func Load(images string) (State, error) { return stateImage.Read(images) }

// Apply sets the last PID, the limits, and the IDs that were requested for the next IPC objects. CRIU must have created
// all processes, and attached their shared memory. root is the host's ID of the container's root user.
func (s State) Apply(init int, pids []int, root uint32) error {
	if err := s.writeIPCSysctls(init, root); err != nil {
		return err
	}
	if len(s.Nested) > 0 { // first, because each takes an ID in the container's own namespace too
		for outer, pid := range nestedInits(init, pids) {
			if err := s.Nested[outer].write(pid); err != nil {
				return err
			}
		}
	}
	return s.write(init)
}

func (s pidCounter) write(init int) error {
	script, err := s.pidScript()
	if err != nil {
		return err
	}
	// The sysctls apply to the PID namespace of the writer, which only the child of a thread can enter.
	return inNamespace(init, unix.CLONE_NEWPID, func() error {
		if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
			return fmt.Errorf("failed to set the container's last PID: %w: %s", err, out)
		}
		return nil
	})
}

func (s pidCounter) pidScript() (string, error) {
	kernel, err := taskinfo.Open()
	if err != nil {
		return "", err
	}
	limit := uint64(defaultPIDLimit)
	if !kernel.View().Has(pidLimitMember) {
		if s.PIDLimit != 0 { // the write would change the host's limit
			return "", errors.New("the container has set kernel.pid_max, which needs Linux 6.14; use another host")
		}
		if limit, err = proc.ReadNumber("/proc/sys/kernel/pid_max", 10); err != nil {
			return "", err
		}
	}
	script := fmt.Sprintf("echo %d >/proc/sys/kernel/ns_last_pid", min(s.LastPID, int(limit)))
	if s.PIDLimit != 0 {
		script += fmt.Sprintf("; echo %d >/proc/sys/kernel/pid_max", s.PIDLimit)
	}
	return script, nil
}

// inNamespace runs f on a thread that has entered a namespace of a process.
func inNamespace(pid, kind int, f func() error) error {
	return osthread.Run(func() error { return enterAndRun(pid, kind, f) })
}

func enterAndRun(pid, kind int, f func() error) error {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return err
	}
	defer unix.Close(process)
	if err := unix.Setns(process, kind); err != nil {
		return err
	}
	return f()
}
