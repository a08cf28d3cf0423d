package procstate

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// Saved is the validated state from a checkpoint.
type Saved struct{ state *state }

// Load reads the state from the checkpoint in the directory images. It fails if the state is missing or invalid.
func Load(images string) (Saved, error) {
	s, err := load(images)
	if err != nil {
		return Saved{}, fmt.Errorf("read the state of the processes: %w", err)
	}
	return Saved{s}, nil
}

// Apply sets the state on restored processes. After an error they lack some of it and must not run.
func (s Saved) Apply(c Container) error {
	if err := apply(c, s.state); err != nil {
		return fmt.Errorf("restore the state of the processes: %w", err)
	}
	return nil
}

// writer changes the restored processes of one container.
type writer struct {
	Container
	byPID map[int]*task // by the pid in the container
	cpus  cpuMap
}

func apply(c Container, s *state) error {
	all, err := openTasks(c.PIDs)
	if err != nil {
		return err
	}
	defer all.close()
	w := writer{Container: c, byPID: map[int]*task{}}
	for _, t := range all {
		w.byPID[t.inner] = t
	}
	for _, p := range s.Processes {
		if w.byPID[p.PID] == nil {
			return fmt.Errorf("process %d was not restored", p.PID)
		}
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
	for _, p := range s.Processes {
		if err := w.applyProcess(w.byPID[p.PID], p); err != nil {
			return fmt.Errorf("process %d: %w", p.PID, err)
		}
	}
	return nil
}

func (w *writer) applyProcess(t *task, p process) error {
	if err := keepNumber(t.path("coredump_filter"), 16, uint64(p.CoredumpFilter)); err != nil {
		return err
	}
	for _, f := range p.Files {
		if err := t.withFile(f.FD, func(fd int) error { return w.applyFile(fd, f) }); err != nil {
			return err
		}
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
		if err := th.apply(tid, w.cpus); err != nil {
			return fmt.Errorf("thread %d: %w", th.TID, err)
		}
	}
	return nil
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
			return fmt.Errorf("set the owner: %w", err)
		}
	}
	if err := applyOptions(fd, f); err != nil {
		return err
	}
	for _, m := range f.Groups {
		if err := m.join(fd); err != nil {
			return fmt.Errorf("join the multicast group %s: %w", m.Group, err)
		}
	}
	return nil
}
