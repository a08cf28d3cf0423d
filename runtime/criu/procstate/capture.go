package procstate

import (
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sys/unix"
)

// Capture reads the state of frozen processes, concurrently with CRIU's dump, and writes it into the checkpoint.
type Capture struct {
	seized      func()
	ready, done func() error
}

// StartCapture begins to read the state of a container for the checkpoint in the directory images.
func StartCapture(c Container, images string) *Capture {
	seized, ready, done := make(chan struct{}), make(chan error, 1), make(chan error, 1)
	go func() {
		r, err := readProcesses(c)
		<-seized
		// A process that was killed just before the freeze ends when CRIU attaches to it, and is not restored.
		if alive := slices.DeleteFunc(slices.Clone(c.PIDs), hasEnded); len(alive) < len(c.PIDs) {
			r.tasks.close()
			c.PIDs = alive
			r, err = readProcesses(c)
		}
		ready <- err
		if err == nil {
			err = r.readTCP()
		}
		if err == nil {
			err = r.state.save(images)
		}
		r.tasks.close()
		done <- err
	}()
	wait := func(result chan error) func() error {
		return sync.OnceValue(func() error {
			if err := <-result; err != nil {
				return fmt.Errorf("save the state of the processes: %w", err)
			}
			return nil
		})
	}
	return &Capture{seized: sync.OnceFunc(func() { close(seized) }), ready: wait(ready), done: wait(done)}
}

// Ready must be called when CRIU has attached to all processes. It waits until CRIU may run its own code in them and
// read their sockets.
func (c *Capture) Ready() error {
	c.seized()
	return c.ready()
}

// Wait waits until the state is in the checkpoint. It must be called after a failed dump too.
func (c *Capture) Wait() error {
	c.seized()
	return c.done()
}

type reader struct {
	Container
	state   state
	tasks   tasks // in the order of state.Processes
	options optionReader
	groups  []group
	seen    map[string]bool // links of the sockets and pipes that were read
	tcp     []tcpSocket
}

// tcpSocket is a socket that readProcesses has left to readTCP.
type tcpSocket struct {
	process, fd int
	kind        kind
}

// readProcesses reads everything but TCP sockets. The tasks of the result must be closed, also after an error.
func readProcesses(c Container) (*reader, error) {
	r := &reader{Container: c, seen: map[string]bool{}}
	return r, r.read()
}

func (r *reader) read() (err error) {
	if r.tasks, err = openTasks(r.PIDs); err != nil || len(r.tasks) == 0 {
		return err
	}
	if r.state.CPUs, err = r.CPUs(); err != nil {
		return err
	}
	r.options.pidfd = r.tasks[0].pidfd
	if r.groups, err = joinedGroups(r.tasks[0]); err != nil {
		return err
	}
	r.state.Processes = make([]process, len(r.tasks))
	for i, t := range r.tasks {
		if err := r.readProcess(i); err != nil {
			return fmt.Errorf("process %d: %w", t.pid, err)
		}
	}
	return nil
}

func (r *reader) readProcess(i int) error {
	t, p := r.tasks[i], &r.state.Processes[i]
	filter, err := readNumber(t.path("coredump_filter"), 16)
	if err != nil {
		return err
	}
	p.PID, p.CoredumpFilter = t.inner, uint32(filter)
	tids, err := t.threadIDs()
	if err != nil {
		return err
	}
	for _, tid := range tids {
		th, err := captureThread(tid, r.state.CPUs)
		if err != nil {
			return fmt.Errorf("thread %d: %w", tid, err)
		}
		p.Threads = append(p.Threads, th)
	}
	descriptors, err := t.descriptors()
	if err != nil {
		return err
	}
	for _, d := range descriptors {
		if !d.isSocket() && !d.isPipe() || r.seen[d.link] {
			continue
		}
		r.seen[d.link] = true
		err := t.withFile(d.n, func(fd int) (err error) {
			var k kind
			if d.isSocket() {
				if k, err = kindOf(fd); err != nil {
					return err
				}
			}
			if k.isTCP() {
				r.tcp = append(r.tcp, tcpSocket{i, d.n, k})
				return nil
			}
			return r.readFile(p, d.n, fd, k)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// readTCP reads the TCP sockets. There can be thousands, and a dump changes none of the options that are read, so CRIU
// need not wait for it.
func (r *reader) readTCP() error {
	for _, s := range r.tcp {
		t, p := r.tasks[s.process], &r.state.Processes[s.process]
		if err := t.withFile(s.fd, func(fd int) error { return r.readFile(p, s.fd, fd, s.kind) }); err != nil {
			return fmt.Errorf("process %d: %w", t.pid, err)
		}
	}
	return nil
}

// readFile adds descriptor n, of which fd is a copy, to a process. The kind of a pipe is zero.
func (r *reader) readFile(p *process, n, fd int, k kind) (err error) {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}
	f := file{FD: n}
	f.UID, _ = r.innerID(st.Uid)
	f.GID, _ = r.innerID(st.Gid)
	if k != (kind{}) {
		if f.Options, err = r.options.read(fd, k); err != nil {
			return err
		}
	}
	if k.isIP() && !k.isTCP() {
		if f.Interfaces, err = readInterfaceOptions(fd); err != nil {
			return err
		}
		if f.Groups, err = readMemberships(fd, k, r.groups); err != nil {
			return err
		}
	}
	if f.UID != 0 || f.GID != 0 || len(f.Options)+len(f.Interfaces)+len(f.Groups) > 0 {
		p.Files = append(p.Files, f)
	}
	return nil
}
