package process

import (
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/sandbox"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/tcp"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Capture reads the state of frozen processes, concurrently with CRIU's dump, and writes it into the checkpoint. Call
// Begin, Attached, Save and CheckAIO in this order until one fails, and Close in any case.
type Capture struct {
	container Container
	reader    *reader
	open      bool // the reader holds descriptors
	beginErr  error
}

// Begin reads what CRIU changes while it dumps. Attached reports its error, because an exit may have caused it.
func (c *Capture) Begin(container Container) {
	c.container = container
	c.reader = &reader{}
	c.open = true
	c.beginErr = c.reader.begin(container)
}

// Attached must be called when CRIU has attached to all processes. Afterwards CRIU may run its own code in them and
// read their sockets.
func (c *Capture) Attached() error {
	// A process that was killed just before the freeze exits when CRIU attaches to it, and is not restored.
	if slices.ContainsFunc(c.container.PIDs, proc.HasExited) {
		c.Close()
		c.container.PIDs = slices.DeleteFunc(slices.Clone(c.container.PIDs), proc.HasExited)
		c.Begin(c.container)
	}
	if c.beginErr != nil {
		return captureError(c.beginErr)
	}
	return captureError(c.reader.eachProcess(c.reader.readAffinities))
}

// Save reads the rest of the state while CRIU dumps, and writes it to the checkpoint in the directory images. Layouts
// were read since the freeze, or are nil.
func (c *Capture) Save(images string, layouts proc.Layouts) error {
	defer c.Close()
	c.reader.Layouts = layouts
	return captureError(c.reader.finish(images))
}

// CheckAIO fails if an AIO request has completed during the dump. Call it when CRIU has saved all processes.
func (c *Capture) CheckAIO() error { return captureError(c.reader.aioUnchanged()) }

// Close releases the descriptors of the processes (idempotent).
func (c *Capture) Close() {
	if c.open {
		c.reader.close()
		c.open = false
	}
}

func captureError(err error) error {
	if err != nil {
		return fmt.Errorf("failed to save the state of the processes: %w", err)
	}
	return nil
}

type reader struct {
	*inventory
	checker *checker
	state   state // its processes are in the order of the inventory's tasks
	options optionReader
	groups  []group
	saved   *budget.Budget // of the files in state
}

func (r *reader) close() {
	if r.inventory != nil {
		r.inventory.close()
	}
}

// begin reads what CRIU changes while it dumps: the lists of descriptors, unix sockets and leases.
func (r *reader) begin(c Container) (err error) {
	if r.inventory, err = takeInventory(c, budget.Of(budget.Memory, 0)); err != nil {
		return err
	}
	r.checker = &checker{inventory: r.inventory, frozen: true}
	err = r.checker.run(r.checker.checkThreads, r.checker.checkUnixSockets,
		r.checker.checkStoredNamespaces, r.checker.checkLeases)
	if err != nil {
		return err
	}
	r.saved = budget.Of(budget.Memory, 0)
	r.options.pidfd = r.init().pidfd
	r.state.Processes = make([]process, len(r.tasks))
	if err := r.readPending(); err != nil {
		return err
	}
	return r.eachProcess(func(t *task, p *process) error {
		return r.readFiles(t, p, func(d proc.Descriptor) bool { return r.unixSocketOf(d) != nil })
	})
}

// readAffinities lists the threads of a process with their CPUs. CRIU pins each thread to one CPU while it dumps it.
func (*reader) readAffinities(t *task, p *process) error {
	tids, err := proc.Threads(t.pid)
	for _, tid := range tids {
		cpus, err := getAffinity(tid)
		if err != nil {
			return fmt.Errorf("thread %s: failed to read the CPU affinity: %w", proc.Guest(tid), err)
		}
		p.Threads = append(p.Threads, thread{host: tid, CPUs: cpus})
	}
	return err
}

// finish reads the rest while CRIU dumps, and writes the image.
func (r *reader) finish(images string) (err error) {
	if err := r.checker.run(r.checker.checkIPC, r.checker.checkRest); err != nil {
		return err
	}
	if r.state.CPUs, err = r.CPUs(); err != nil {
		return err
	}
	for _, t := range r.members("net") {
		groups, err := joinedGroups(t)
		if err != nil {
			return err
		}
		groups = slices.DeleteFunc(groups, func(g group) bool { return slices.Contains(r.groups, g) })
		r.groups = append(r.groups, groups...)
	}
	if r.state.IPC, err = readIPCSettings(r.init(), r.checker.ipc[r.init()]); err != nil {
		return err
	}
	if err := r.eachProcess(r.readProcess); err != nil {
		return err
	}
	if dropped := r.checker.datagrams + tcp.Fragments(r.init().pid); dropped != 0 {
		if err := checkpoint.DroppedDatagrams.Write(images, int64(dropped)); err != nil {
			return err
		}
	}
	return r.state.save(images)
}

func (r *reader) eachProcess(read func(*task, *process) error) error {
	for i, t := range r.tasks {
		if err := read(t, &r.state.Processes[i]); err != nil {
			return fmt.Errorf("process %d: %w", t.inner, err)
		}
	}
	return nil
}

func (r *reader) readProcess(t *task, p *process) error {
	filter, err := proc.ReadNumber(t.path("coredump_filter"), 16)
	if err != nil {
		return err
	}
	p.PID = t.inner
	p.CoredumpFilter = uint32(filter)
	var previous proc.Fields
	for i := range p.Threads {
		th := &p.Threads[i]
		status, err := proc.ReadStatus(th.host)
		if err == nil {
			err = th.capture(status, r.state.CPUs)
		}
		if err != nil {
			return fmt.Errorf("thread %s: %w", proc.Guest(th.host), err)
		}
		if described := r.describe(status); described != previous {
			th.Status = described
			previous = described
		}
	}
	for _, l := range r.checker.locks[t] {
		p.Locks = append(p.Locks, l.lock)
	}
	if slices.Contains(r.members("net")[1:], t) {
		if p.LoopbackDown, err = sandbox.LoopbackDown(t.pidfd); err != nil {
			return fmt.Errorf("failed to read its loopback interface: %w", err)
		}
	}
	if objects := r.checker.ipc[t]; len(objects) > 0 && t != r.init() {
		if p.IPC, err = readIPCSettings(t, objects); err != nil {
			return err
		}
	}
	p.MappedLocks = r.checker.mappedLocks[t]
	if p.OneShots, err = t.readOneShots(); err != nil {
		return err
	}
	if p.QuietFIFOs, err = t.readQuietFIFOs(); err != nil {
		return err
	}
	if p.NextWatches, err = r.readNextWatches(t); err != nil {
		return err
	}
	if err := r.readHidden(t, p); err != nil {
		return err
	}
	return r.readFiles(t, p, func(d proc.Descriptor) bool { return r.unixSocketOf(d) == nil })
}

// readFiles reads the selected sockets and pipes of a process.
func (r *reader) readFiles(t *task, p *process, selected func(proc.Descriptor) bool) error {
	for _, d := range t.descriptors {
		if !r.isFirstHolder(t, d) || !selected(d) {
			continue
		}
		if err := t.withFile(d.FD, func(fd int) error { return r.readFile(p, d, fd) }); err != nil {
			return err
		}
	}
	return nil
}

// readFile adds a socket or a pipe, of which fd is a copy, to a process.
func (r *reader) readFile(p *process, d proc.Descriptor, fd int) (err error) {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}
	f := file{FD: d.FD, Failure: r.checker.failures[d.Target], Netfilter: r.checker.bindings[d.Target]}
	f.Ack = r.checker.acks[d.Target]
	f.UID, _ = r.innerID(st.Uid)
	f.GID, _ = r.innerID(st.Gid)
	if d.IsSocket() {
		if err := r.readSettings(&f, fd); err != nil {
			return err
		}
	}
	if s := r.unixSocketOf(d); s != nil && !r.isOddPair(s) {
		if f.Peer, err = r.peerOf(fd); err != nil {
			return err
		}
		// CRIU gives every unconnected datagram socket root's credentials. Such a socket must not become part of a
		// pair.
		peerIsRoot := f.Peer != nil && f.Peer.isRoot()
		if peerIsRoot && s.datagram() && !r.unix.paired(s) {
			f.Peer = nil
		}
		f.Unaccepted = r.checker.unaccepted[s.inode]
		f.Reset = !s.datagram() && s.shutdown == receiveShutdown|sendShutdown && pollNow(fd)&unix.POLLERR != 0
	}
	if s := r.unixSocketOf(d); s != nil && s.unread && !s.listens() {
		if f.Locks, err = r.checker.readQueuedLocks(fd); err != nil {
			return err
		}
		if f.Pipes, err = r.readQueuedPipes(fd); err != nil {
			return err
		}
	}

	hasCredentials := f.UID != 0 || f.GID != 0 || f.Peer != nil
	hasOptions := len(f.Options)+len(f.Interfaces)+len(f.Groups) > 0
	hasBindings := f.Portless.IsValid() || !f.Netfilter.IsZero()
	hasPending := f.Failure != "" || f.Ack != nil || len(f.Locks)+len(f.Pipes) > 0
	if hasCredentials || hasOptions || hasBindings || hasPending {
		p.Files = append(p.Files, f)
		return r.saved.Spend("the settings of the sockets", f.size())
	}
	return nil
}

// readSettings reads the options and the memberships of a socket.
func (r *reader) readSettings(f *file, fd int) (err error) {
	s := &socket{fd: fd}
	if s.kind, err = kindOf(fd); err != nil {
		return err
	}
	if f.Options, err = r.options.read(s); err != nil {
		return err
	}
	if s.isTCP() {
		f.IncomingCPU = s.chosenCPU()
	} else if s.isIP() {
		if f.Interfaces, err = readInterfaceOptions(fd); err != nil {
			return err
		}
		if f.Groups, err = readMemberships(fd, s.kind, r.groups); err != nil {
			return err
		}
		if f.Portless, err = s.portlessPeer(); err != nil {
			return err
		}
	}
	anycast, err := s.anycastMemberships()
	f.Groups = append(f.Groups, anycast...)
	return err
}
