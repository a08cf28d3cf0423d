package process

import (
	"bytes"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// checkThreads finds state of threads that CRIU would drop. It must end before CRIU runs its code in a process, whose
// system calls might be dispatched to a signal handler. The obstacles are transient, because programs such as runc and
// dockerd are in these states for a moment.
func (c *checker) checkThreads() (err error) {
	if c.info, err = taskinfo.Open(); err != nil {
		c.lasting(c.init(), "this host cannot see state of the processes that would be lost: "+err.Error(),
			"use Linux 6.1 or later with BTF, or migrate the container with --offline")
		return nil
	}
	c.threads = map[*task][]taskinfo.Thread{}
	for _, t := range c.tasks {
		if c.threads[t], err = c.info.Threads(t.pid); err != nil {
			return fmt.Errorf("process %d: %w", t.inner, err)
		}
		if c.depth(t) > 0 {
			t.renumber(c.threads[t])
		}
	}

	c.directories = map[*task]map[int]*directories{}
	owners := map[uint64]*task{}
	for _, t := range c.tasks {
		first, alive := c.firstThread(t)
		if !alive {
			continue
		}
		for _, th := range c.threads[t] {
			c.checkThread(t, th, first)
		}
		c.checkRelations(t, first, owners)
		c.checkDirectories(t)
		c.checkProtectionKeys(t, first)
	}
	return nil
}

// firstThread reports false if the first thread of a process has exited.
func (c *checker) firstThread(t *task) (taskinfo.Thread, bool) {
	for _, th := range c.threads[t] {
		if th.TID == t.inner {
			return th, true
		}
	}
	return taskinfo.Thread{}, false
}

// lost adds a transient obstacle for state that a restore would not bring back.
func (c *checker) lost(t *task, format string, args ...any) {
	o := Obstacle{PID: t.pid, transient: true}
	o.What = fmt.Sprintf(format, args...) + ", which a checkpoint does not keep"
	o.Remedy = offline
	c.add(o)
}

func (c *checker) checkThread(t *task, th, first taskinfo.Thread) {
	if th.Landlock {
		c.lasting(t, "it has restricted itself with Landlock, and a restore would lift the restriction", offline)
	}
	for _, name := range th.Settings {
		if !taskinfo.SettingNamed(name).Kept {
			c.lost(t, "it uses %s", name)
		}
	}
	if th.Namespaces != first.Namespaces {
		c.lost(t, "its thread %d is in another namespace than its first thread", th.TID)
	}
	if th.Descriptors != first.Descriptors {
		c.lost(t, "its thread %d has a table of file descriptors of its own", th.TID)
	}
	// CRIU forks each process from the first thread of its parent.
	if parent := c.byPID[t.status.Int("PPid")]; th.DiesWithThread && parent != nil && !parent.isGo() {
		c.lost(t, "it gets a signal when a certain thread of process %d ends (PR_SET_PDEATHSIG)", parent.inner)
	}
}

// isGo reports whether a process runs a Go program. Go forks from any of its threads, and keeps them until it exits. A
// death signal therefore stands for the end of the process, as with dockerd and containerd.
func (t *task) isGo() bool {
	const buildIDNote = "\x04\x00\x00\x00Go\x00\x00" // its type and its name
	program, err := os.Open(t.path("exe"))
	if err != nil {
		return false
	}
	defer program.Close()
	head, _ := io.ReadAll(io.LimitReader(program, 32<<10))
	return bytes.Contains(head, []byte(buildIDNote))
}

// checkRelations finds what clone and unshare can set up between processes, and fork cannot. Owners has the objects of
// the processes that were checked before.
func (c *checker) checkRelations(t *task, first taskinfo.Thread, owners map[uint64]*task) {
	if hasParent := c.byPID[t.status.Int("PPid")] != nil; hasParent && first.ExitSignal != int(unix.SIGCHLD) {
		c.lost(t, "its parent gets another signal than SIGCHLD when it exits")
	}
	init, _ := c.firstThread(c.init())
	if first.Frozen && !init.Frozen {
		c.lasting(t, "it is paused",
			"resume it (docker unpause, systemctl thaw), or migrate the container with --offline")
	}
	if first.Namespaces.PIDOfChildren != init.Namespaces.PIDOfChildren && c.initOfChildren(t) == nil {
		c.lost(t, "it has chosen another pid namespace for its children")
	}
	if first.Namespaces.TimeOfChildren != first.Namespaces.Time {
		c.lost(t, "it has chosen another time namespace for its children")
	}
	for _, object := range []struct {
		name    string
		address uint64
	}{
		{"memory (CLONE_VM)", first.Memory},
		{"working directory (CLONE_FS)", first.Directories},
		{"semaphore adjustments (CLONE_SYSVSEM)", first.Adjustments},
	} {
		other := owners[object.address]
		owners[object.address] = t
		if object.address == 0 || other == nil {
			continue
		}
		if inVfork := c.info.BlocksParent(t.pid) || c.info.BlocksParent(other.pid); !inVfork { // see checkVfork
			c.lost(t, "it shares its %s with process %d", object.name, other.inner)
		}
	}
}
