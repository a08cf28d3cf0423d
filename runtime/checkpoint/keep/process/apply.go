package process

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/sandbox"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Saved is the validated state from a checkpoint.
type Saved struct{ state *state }

// Load reads the state from the checkpoint in the directory images. It fails if the state is missing or invalid.
func Load(images string) (Saved, error) {
	s, err := stateImage.Read(images)
	if err != nil {
		return Saved{}, fmt.Errorf("failed to read the state of the processes: %w", err)
	}
	return Saved{&s}, nil
}

// Apply sets the state on restored processes. It must be called in CRIU's notification "post-restore", when they wait
// in CRIU's code and still have all capabilities. After an error they lack some of the state and must not run.
func (s Saved) Apply(c Container) error {
	err := osthread.Run(func() error {
		// The container is down meanwhile; without the right to this priority it only takes longer.
		const niceValue = -15
		_ = unix.Setpriority(unix.PRIO_PROCESS, unix.Gettid(), niceValue)
		return apply(c, s.state)
	})
	if err != nil {
		return fmt.Errorf("failed to restore the state of the processes: %w", err)
	}
	return nil
}

// Finish sets the rest of the state after Apply. It must be called when the container's firewall exists and CRIU has
// ended the repair of the TCP connections, and before the processes run.
func (s Saved) Finish() error {
	for _, p := range s.state.Processes {
		for _, f := range p.Files {
			if err := f.finish(p.host); err != nil {
				return fmt.Errorf("failed to restore descriptor %d of process %d: %w", f.FD, p.PID, err)
			}
		}
	}
	return nil
}

func (f file) finish(pid int) error {
	if f.IncomingCPU == 0 && f.Ack == nil && f.Netfilter.IsZero() {
		return nil
	}
	fd, err := proc.Dup(pid, f.FD)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	if f.IncomingCPU != 0 { // the end of the repair makes both ends exchange a segment, which overwrites it
		return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_INCOMING_CPU, f.IncomingCPU)
	}
	if f.Ack != nil {
		return f.Ack.Queue(fd)
	}
	return f.Netfilter.Apply(fd)
}

// writer changes the restored processes of one container.
type writer struct {
	Container
	remotes      *remotes
	cpus         cpuMap
	keyringUsers map[int]int      // threads that have yet to join each session keyring
	searchable   map[uintptr]bool // the new keyrings that they can find, by serial number
	threads      []thread         // those that were restored
}

func apply(c Container, s *state) error {
	in, err := takeInventory(c, nil)
	if err != nil {
		return err
	}
	defer in.close()
	rs := &remotes{byInner: map[int]*task{}, attached: map[int]*remote{}, standIns: map[int]*remote{}}
	defer rs.abandon()
	for _, t := range in.tasks {
		rs.byInner[t.inner] = t
	}
	if rs.byInner[1] == nil {
		return errors.New("process 1 was not restored")
	}
	w := writer{Container: c, remotes: rs, keyringUsers: map[int]int{}, searchable: map[uintptr]bool{}}
	for i, p := range s.Processes {
		if rs.byInner[p.PID] == nil {
			return fmt.Errorf("process %d was not restored", p.PID)
		}
		s.Processes[i].host = rs.byInner[p.PID].pid
		for _, th := range p.Threads {
			w.keyringUsers[th.Keyring]++
		}
	}
	if err := restoreContinued(in, rs, s); err != nil {
		return err
	}
	if pinned := s.pinnedCPUs(); len(pinned) > 0 {
		here, err := c.CPUs()
		if err != nil {
			return err
		}
		if len(here) == 0 {
			return errors.New("the container has no CPUs on this host")
		}
		w.cpus = newCPUMap(pinned, s.CPUs, here)
	}
	if err := restorePeers(in, rs, s); err != nil { // first, because it replaces sockets
		return err
	}
	if err := restoreQuietFIFOs(in, rs, s); err != nil {
		return err
	}
	if err := s.IPC.apply(rs.byInner[1]); err != nil {
		return err
	}
	for _, p := range s.Processes {
		if err := w.applyProcess(rs.byInner[p.PID], p); err != nil {
			return fmt.Errorf("process %d: %w", p.PID, err)
		}
	}
	if err := rs.release(); err != nil {
		return err
	}
	// This comes last, because the calls in a thread use its CPU affinity.
	return proc.EachThread(len(w.threads), func(i int) error {
		th := w.threads[i]
		if err := th.apply(th.host, w.cpus); err != nil {
			return fmt.Errorf("thread %d: %w", th.TID, err)
		}
		return nil
	})
}

func (w *writer) applyProcess(t *task, p process) error {
	if err := keepNumber(t.path("coredump_filter"), 16, uint64(p.CoredumpFilter)); err != nil {
		return err
	}
	for _, f := range p.Files {
		apply := func(fd int) error {
			if err := f.Failure.Apply(t.pid, fd); err != nil {
				return err
			}
			return w.applyFile(fd, f)
		}
		if err := t.withFile(f.FD, apply); err != nil {
			return err
		}
	}
	if err := t.setNextWatches(p.NextWatches); err != nil {
		return err
	}
	if err := p.pending.apply(w.remotes, t); err != nil {
		return err
	}
	if err := w.applyNamespaces(t, p); err != nil {
		return err
	}
	for _, l := range p.MappedLocks { // first, because closing a descriptor releases the POSIX locks on its file
		r, err := w.remotes.of(t)
		if err == nil {
			err = l.restore(r)
		}
		if err != nil {
			return fmt.Errorf("failed to lock the file of the mapping at %#x: %w", l.Address, err)
		}
	}
	if err := restoreLocks(w.remotes, t, p.Locks); err != nil {
		return err
	}
	for _, o := range p.OneShots {
		r, err := w.remotes.of(t)
		if err == nil {
			err = o.disarm(r)
		}
		if err != nil {
			return fmt.Errorf("failed to disarm the EPOLLONESHOT entries of descriptor %d: %w", o.Epoll, err)
		}
	}
	if err := p.hidden.apply(w.remotes, t); err != nil {
		return err
	}
	tids, err := t.threadsByInnerID()
	if err != nil {
		return err
	}
	for _, th := range p.Threads {
		tid, ok := tids[th.TID]
		if !ok {
			return fmt.Errorf("thread %d was not restored", th.TID)
		}
		th.host = tid
		w.threads = append(w.threads, th)
		if err := w.restoreInThread(t, tid, th); err != nil {
			return fmt.Errorf("thread %d: %w", th.TID, err)
		}
	}
	return nil
}

// applyNamespaces sets what CRIU drops of the further namespaces of a process.
func (w *writer) applyNamespaces(t *task, p process) error {
	if p.LoopbackDown {
		if err := sandbox.ResetLoopback(t.pidfd); err != nil {
			return fmt.Errorf("failed to set its loopback interface down: %w", err)
		}
	}
	if p.ChildrenBeside != 0 {
		r, err := w.remotes.of(t)
		if err == nil {
			err = r.startChildrenBeside(p.ChildrenBeside)
		}
		if err != nil {
			return fmt.Errorf("failed to choose the pid namespace of its children: %w", err)
		}
	}
	return p.IPC.apply(t)
}

func (w *writer) applyFile(fd int, f file) error {
	if f.UID != 0 || f.GID != 0 {
		var fs unix.Statfs_t
		if err := unix.Fstatfs(fd, &fs); err != nil {
			return err
		}
		if fs.Type != unix.SOCKFS_MAGIC && fs.Type != unix.PIPEFS_MAGIC { // an image must not give files away
			return errors.New("it is neither a socket nor a pipe")
		}
		if err := unix.Fchown(fd, int(w.UIDBase+f.UID), int(w.UIDBase+f.GID)); err != nil {
			return fmt.Errorf("failed to set the owner: %w", err)
		}
	}
	if err := f.Locks.apply(fd); err != nil {
		return err
	}
	if err := f.Pipes.apply(fd, w.UIDBase); err != nil {
		return err
	}
	if err := applyOptions(fd, f); err != nil {
		return err
	}
	for _, m := range f.Groups {
		if err := m.join(fd); err != nil {
			return fmt.Errorf("failed to join the group %s: %w", m.Group, err)
		}
	}
	return connectPortless(fd, f.Portless)
}
