package agenttest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/migrator"
	"github.com/vzcluster/vzcluster/runtime"
)

// Engine is the kernel of one test host. Like real containers, it outlives agents. It implements every role of
// worker.Runtime; the methods without a comment are documented there. Use its fields, except Dir, only inside With.
type Engine struct {
	Dir string // holds the data of containers and volumes

	// What has happened.
	Starts     int             // the number of starts, including the arrivals of running containers
	Order      []string        // the names of the started containers
	Boots      []string        // those of Order that neither arrived running nor restored saved memory
	Resumed    bool            // the last start restored saved memory
	Frozen     bool            // the last Freeze had no Thaw
	Edits      []runtime.Edits // of files in containers
	Unpacking  string          // the path of the latest copy into a container
	HostMount  string          // the path that MountOnHost has mounted
	Hanging    int             // the number of running commands that never exit
	Reattached int             // the number of reattachments to sessions

	// What the engine reports.
	ExitReason       runtime.ExitReason    // from WaitExit
	LoggedExitReason runtime.ExitReason    // from ExitReasonFromLog
	ProcessList      []runtime.ProcessInfo // of every container
	Counters         []runtime.Bean        // of every container
	CPU              map[int]int64         // the CPU time of each container, in microseconds

	// Faults.
	ResumeErr   error             // from Start with saved memory
	MountsErr   error             // from the next Attached
	StartErr    error             // from Start
	Kills       int               // the number of future starts whose runc is killed
	IgnoreStop  bool              // containers ignore a graceful stop
	UpdateErr   error             // from Update, Connect, Suspend, Sleep and Dump
	ResizeErr   error             // from Check; Start reports it for the layer
	EditErr     error             // from an edit of files
	UnmountErr  error             // from UnmountOnHost
	RootErr     error             // from Root
	UsageErr    error             // from DiskUsage
	DiskFullErr error             // from DiskFull
	ImageErr    error             // from WriteImage
	Integrity   sync.Map          // path -> the result of VerifyImage until MarkImage; it needs no lock
	FlowsErr    error             // from the list of tracked connections
	DiskFault   runtime.DiskFault // of all images; with ReadOnly, starts fail too
	Stalled     int               // the CTID whose private layer does not respond; 0: none

	// Fault is called at the steps "copy", "check", "reserve", "restore", "exchange", "exchanged", "volumes" and
	// "replaced" of a switch to a snapshot, and at "clear", "pass", "freeze", "suspend" and "stop". It
	// returns the step's error.
	Fault func(ctx context.Context, step string) error
	// OnStart is called before a container starts, while the engine is locked.
	OnStart func(id int)

	agent     atomic.Pointer[migrator.Host] // nil while the agent is down
	fence     fakeFence
	sleeper   fakeSleeper
	use       fakeUse
	mu        sync.Mutex
	cts       map[int]*fakeContainer
	files     map[int]map[string]string
	abandoned []string // sessions without a client
}

type fakeContainer struct {
	spec   runtime.Spec
	limits runtime.Limits
	exited chan struct{} // closed when the container exits
	paused bool
}

// NewEngine returns an engine without containers that keeps their data in dir.
func NewEngine(dir string) *Engine {
	e := &Engine{Dir: dir, cts: map[int]*fakeContainer{}}
	e.sleeper = fakeSleeper{engine: e, standIns: map[int][][]byte{}, received: map[int][]string{}}
	e.fence.engine = e
	e.fence.disconnected = map[int]bool{}
	e.fence.expiry = map[int]time.Duration{}
	return e
}

// Runtime returns e in every role.
func (e *Engine) Runtime() worker.Runtime {
	return worker.Runtime{
		Setup: e.Setup, Lifecycle: e, Inspector: e, Updater: e, Suspender: e, Checkpointer: e, RootFS: e, Execer: e,
		Mounter: fakeMounter{e},
		Layers:  e, Disks: e, Snapshots: e, Volumes: e, Network: e, Flows: &noFlows{e}, Fencer: &e.fence,
		Floating: fakeFloating{}, Stats: e, DiskStats: e, DiskHealth: fakeHealth{e}, Data: e, Sleeper: &e.sleeper,
		Memory: fakeMemory{e}, Pressure: fakeMemory{e}, DiskStalls: fakeStalls{e}, Images: fakeImages{engine: e},
		TemplateRoot: func(string) (string, error) { return e.Dir, nil },
	}
}

// noFlows is a host that tracks nothing.
type noFlows struct{ e *Engine }

func (f *noFlows) Flows() (_ []runtime.Flow, err error) {
	f.e.With(func(e *Engine) { err = e.FlowsErr })
	return nil, err
}

func (*noFlows) Anchors() ([]runtime.Anchor, error) { return nil, nil }

func (*noFlows) Clients() ([]runtime.Anchor, error) { return nil, nil }

func (*noFlows) Strays() ([]runtime.FlowEnd, error)                                  { return nil, nil }
func (*noFlows) Remind([]runtime.FlowEnd) error                                      { return nil }
func (*noFlows) Probe([]runtime.FlowEnd) error                                       { return nil }
func (*noFlows) Untrack([]runtime.Flow) error                                        { return nil }
func (*noFlows) Unanchor([]runtime.Anchor) error                                     { return nil }
func (*noFlows) Tracked([]runtime.FlowEnd) (map[runtime.FlowEnd]runtime.Flow, error) { return nil, nil }
func (*noFlows) Reset(context.Context, []runtime.Flow) error                         { return nil }

func (c *fakeContainer) running() bool {
	select {
	case <-c.exited:
		return false
	default:
		return true
	}
}

func (e *Engine) Setup(context.Context) error { return os.MkdirAll(e.Dir, 0o755) }

func (e *Engine) Start(ctx context.Context, spec runtime.Spec) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.StartErr != nil {
		return e.StartErr
	}
	if missing, _ := absent(e.MemoryDir(spec.ID)); e.ResumeErr != nil && missing == "" {
		return e.ResumeErr
	}
	if e.DiskFault.ReadOnly {
		return runtime.MountError{Err: errors.New("failed to mount the layer")}
	}
	if e.Kills > 0 {
		e.Kills--
		return errors.New("runc create: signal: killed")
	}
	if c := e.cts[spec.ID]; c != nil && c.running() {
		return nil
	}
	if err := e.CreateData(spec); err != nil {
		return err
	}
	if e.ResizeErr != nil {
		spec.NotResized(runtime.DiskError{Err: e.ResizeErr})
	}
	if spec.Mounted != nil {
		if err := spec.Mounted(ctx, e.Dir); err != nil {
			return err
		}
	}
	if e.OnStart != nil {
		e.OnStart(spec.ID)
	}
	e.Starts++
	e.Order = append(e.Order, spec.Name)
	e.Resumed = os.Remove(filepath.Join(e.MemoryDir(spec.ID), "pages.img")) == nil
	if isArrival := spec.Mounted == nil; !isArrival && !e.Resumed {
		e.Boots = append(e.Boots, spec.Name)
	}
	if err := os.RemoveAll(e.MemoryDir(spec.ID)); err != nil {
		return err
	}
	e.cts[spec.ID] = &fakeContainer{spec: spec, limits: spec.Limits, exited: make(chan struct{})}
	return os.WriteFile(e.log(spec.ID), []byte("<30>hello from "+spec.Hostname+"\n"), 0o600)
}

// Exit ends the init process of a container, if it runs.
func (e *Engine) Exit(id int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if c := e.cts[id]; c != nil && c.running() {
		close(c.exited)
	}
}

func (e *Engine) Stop(ctx context.Context, id int, timeout time.Duration) error {
	e.mu.Lock()
	c := e.cts[id]
	stubborn := e.IgnoreStop
	e.mu.Unlock()
	if c == nil {
		return nil
	}
	if err := e.at(ctx, "stop"); err != nil {
		return err
	}
	if stubborn && timeout > 0 {
		select {
		case <-c.exited:
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(timeout):
		}
	}
	e.Exit(id)
	return nil
}

func (e *Engine) StopProcesses(ctx context.Context, id int, timeout time.Duration) error {
	return e.Stop(ctx, id, timeout)
}

func (e *Engine) SetHostname(_ context.Context, s runtime.Spec) error {
	e.with(s.ID, func(c *fakeContainer) { c.spec.Hostname = s.Hostname })
	return nil
}

// Hostname returns the one that the processes of a container have.
func (e *Engine) Hostname(id int) (name string) {
	e.with(id, func(c *fakeContainer) { name = c.spec.Hostname })
	return name
}

func (e *Engine) Root(_ context.Context, s runtime.Spec) (at string, err error) {
	e.With(func(e *Engine) {
		at = filepath.Join(e.Dir, fmt.Sprint(s.ID), "root")
		err = e.RootErr
	})
	return at, err
}

func (e *Engine) MountOnHost(s runtime.Spec, snapshot, _ string) (at string, err error) {
	at = filepath.Join(e.Dir, fmt.Sprint(s.ID), "shown", snapshot)
	e.With(func(e *Engine) { e.HostMount = at })
	if snapshot == "" {
		return e.Layer(s.ID)
	}
	return at, nil
}

func (e *Engine) UnmountOnHost(int, string) (err error) {
	e.With(func(e *Engine) {
		if err = e.UnmountErr; err == nil {
			e.HostMount = ""
		}
	})
	return err
}

func (e *Engine) DiskUsage(int) (_ runtime.DiskUsage, err error) {
	e.With(func(e *Engine) { err = e.UsageErr })
	return runtime.DiskUsage{Space: runtime.Space{Bytes: 4096, Files: 3}, Own: 4096}, err
}

func (e *Engine) LayerSpace(int) (runtime.LayerSpace, error) {
	return runtime.LayerSpace{Used: 4096, Available: 8192}, nil
}

func (e *Engine) HostNeighbors() int { return 0 }

func (e *Engine) Neighbors(int, int) int { return 0 }

func (e *Engine) OpenFiles(int) (files, sockets int64, err error) { return 30, 10, nil }

func (e *Engine) ClassifyDiskFull(_ int, err error) error { return err }

func (e *Engine) Suspend(ctx context.Context, spec runtime.Spec) error {
	if err := e.at(ctx, "suspend"); err != nil {
		return err
	}
	e.mu.Lock()
	err := e.UpdateErr
	e.mu.Unlock()
	if err != nil {
		return err
	}
	if _, err := e.CreateSavedDir(spec.ID); err != nil {
		return err
	}
	e.Exit(spec.ID)
	dir := e.MemoryDir(spec.ID)
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "pages.img"), nil, 0o600)
}

func (e *Engine) Suspension(id int) (runtime.Suspension, error) {
	if _, err := os.Stat(e.MemoryDir(id)); err == nil {
		return runtime.Suspended, nil
	}
	return "", nil
}

func (e *Engine) DropMemory(_ context.Context, id int) error {
	return os.RemoveAll(e.MemoryDir(id))
}

func (e *Engine) EndSessions(context.Context, int) error  { return nil }
func (e *Engine) EndAbandoned(context.Context, int) error { return nil }

func (e *Engine) Kill(_ context.Context, id int) error {
	e.Exit(id)
	return nil
}

func (e *Engine) Destroy(_ context.Context, id int) error {
	e.Exit(id)
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.cts, id)
	return os.RemoveAll(filepath.Join(e.Dir, fmt.Sprint(id)))
}

func (e *Engine) Update(id int, l runtime.Limits) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.UpdateErr != nil {
		return e.UpdateErr
	}
	if e.cts[id] == nil { // the test has removed it since the reconciler saw it
		return runtime.ErrNotRunning
	}
	e.cts[id].limits = l
	return nil
}

func (e *Engine) Check(int, runtime.Change) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.ResizeErr
}

func (e *Engine) SetRoutes(runtime.Routes) error { return nil }

func (e *Engine) Isolate(runtime.Isolation) error { return nil }

func (e *Engine) BeforeConnect(func() error) {}

func (e *Engine) Connect(id int, nics []runtime.NIC) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.UpdateErr != nil {
		return e.UpdateErr
	}
	if e.cts[id] == nil { // the test has removed it since the reconciler saw it
		return runtime.ErrNotRunning
	}
	e.cts[id].spec.NICs = nics
	return nil
}

func (e *Engine) Status(id int) (runtime.Status, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	c := e.cts[id]
	running := c != nil && c.running()
	return runtime.Status{Running: running, Frozen: e.Frozen, Paused: running && c.paused}, nil
}

func (e *Engine) List() ([]int, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	ids, err := ownership.Store{Dir: e.Dir}.Containers()
	for id := range e.cts {
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids, err
}

func (e *Engine) WaitExit(ctx context.Context, id int) (is runtime.ExitReason, err error) {
	e.mu.Lock()
	c := e.cts[id]
	e.mu.Unlock()
	if c == nil {
		return "", nil
	}
	select {
	case <-c.exited:
		e.With(func(e *Engine) { is = e.ExitReason })
		return is, nil
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

func (e *Engine) NetworkFaults(int, []runtime.NIC) ([]string, error) { return nil, nil }

func (e *Engine) ExitReasonFromLog(int) (is runtime.ExitReason, err error) {
	e.With(func(e *Engine) { is = e.LoggedExitReason })
	return is, nil
}

// WithRootFS provides a root that is valid during the call.
func (e *Engine) WithRootFS(_ context.Context, s runtime.Spec, do func(runtime.Inside) error) error {
	return do(&fakeRoot{e, s.ID})
}

// fakeRoot stores unpacked archives unchanged.
type fakeRoot struct {
	e  *Engine
	id int
}

func (r *fakeRoot) Find(path string) (err error) {
	r.e.With(func(e *Engine) {
		if e.files[r.id][path] == "" {
			err = &fs.PathError{Op: "open", Path: path, Err: fs.ErrNotExist}
		}
	})
	return err
}

func (r *fakeRoot) Resolve(path string) string { return path }

func (r *fakeRoot) Pack(path string, w io.Writer) (err error) {
	r.e.With(func(e *Engine) { _, err = io.WriteString(w, e.files[r.id][path]) })
	if err == nil && path == "/broken" {
		err = errors.New("the disk is broken")
	}
	return err
}

func (r *fakeRoot) Unpack(path string, archive io.Reader, _ runtime.UnpackOptions) error {
	r.e.With(func(e *Engine) { e.Unpacking = path })
	b, err := io.ReadAll(archive)
	r.e.With(func(e *Engine) {
		if e.files == nil {
			e.files = map[int]map[string]string{}
		}
		if e.files[r.id] == nil {
			e.files[r.id] = map[string]string{}
		}
		e.files[r.id][path] = string(b)
	})
	return err
}

func (r *fakeRoot) Edit(e runtime.Edits) (err error) {
	r.e.With(func(f *Engine) {
		if err = f.EditErr; err == nil {
			f.Edits = append(f.Edits, e)
		}
	})
	return err
}

func (e *Engine) Processes(int) (found []runtime.ProcessInfo, err error) {
	e.With(func(e *Engine) { found = e.ProcessList })
	return found, nil
}

// FindProcess reports every process as belonging to the first container.
func (e *Engine) FindProcess(pid int) (id int, p runtime.ProcessInfo, err error) {
	ids, err := e.List()
	e.With(func(e *Engine) {
		if i := slices.IndexFunc(e.ProcessList,
			func(p runtime.ProcessInfo) bool { return p.PID == pid }); i >= 0 && len(ids) > 0 {
			id = slices.Min(ids)
			p = e.ProcessList[i]
		}
	})
	return id, p, err
}

func (r *fakeRoot) Close() error { return nil }

// Exec implements cat, exit, and tty, which reports whether there is a terminal.
func (e *Engine) Exec(ctx context.Context, id int, o runtime.ExecOptions) (int, error) {
	switch o.Args[0] {
	case "cat":
		for buf := make([]byte, 4<<10); ; {
			n, err := o.Stdin.Read(buf)
			_, failed := o.Stdout.Write(buf[:n])
			o.Taken(n)
			if err != nil || failed != nil {
				return 0, failed
			}
		}
	case "tty":
		_, err := fmt.Fprintf(o.Stdout, "a terminal of %dx%d in %d", o.Size.Rows, o.Size.Cols, id)
		return 0, err
	case "hang":
		known := true
		e.With(func(e *Engine) {
			if !o.Attach {
				e.Hanging++
				return
			}
			known = slices.Contains(e.abandoned, o.Session)
			if known {
				e.Reattached++
				e.abandoned = slices.DeleteFunc(e.abandoned, func(s string) bool { return s == o.Session })
			}
		})
		if !known {
			return 0, runtime.ErrNoSession
		}
		<-ctx.Done()
		away := errors.Is(context.Cause(ctx), runtime.ErrDetached)
		fmt.Fprint(o.Stdout, strings.Join(o.Args[1:], " ")) // to nobody
		e.With(func(e *Engine) {
			if away {
				e.abandoned = append(e.abandoned, o.Session)
			} else {
				e.Hanging--
			}
		})
		return 0, context.Cause(ctx)
	}
	fmt.Fprint(o.Stderr, "no such command")
	return 127, nil
}

// Sessions returns the number of running commands that never exit.
func (e *Engine) Sessions() (n int) {
	e.With(func(e *Engine) { n = e.Hanging })
	return n
}

func (e *Engine) TrimLog(int) error { return nil }

// Victim finds none.
func (e *Engine) Victim(int) (runtime.Victim, error) { return runtime.Victim{}, nil }

// LimitCgroups does nothing.
func (e *Engine) LimitCgroups(int) bool { return false }

// ProtectInit does nothing.
func (e *Engine) ProtectInit(int) error { return nil }

func (e *Engine) Log(id int) (*os.File, error) { return os.Open(e.log(id)) }
func (e *Engine) log(id int) string            { return filepath.Join(e.Dir, fmt.Sprintf("%d.log", id)) }

func (e *Engine) DiskFull(int) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.DiskFullErr
}

func (e *Engine) Beans(int) ([]runtime.Bean, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.Counters, nil
}

func (e *Engine) Usage(id int) (runtime.Usage, error) {
	cpu, err := e.CPUTime(id)
	return runtime.Usage{CPUUsec: cpu, RAM: 64 << 20, Own: 64 << 20, Pressure: &runtime.Pressure{IO: cpu / 2}}, err
}

func (e *Engine) CPUTime(id int) (cpu int64, err error) {
	e.With(func(e *Engine) { cpu = 5000 + e.CPU[id] })
	return cpu, nil
}

func (e *Engine) Pressure() *runtime.Pressure { return nil }

func (e *Engine) Traffic(int) (runtime.Traffic, error) { return runtime.Traffic{LocalIn: 7}, nil }

func (e *Engine) AroundReset(func(int)) {}

// InitMessages implements worker.Execer.
func (e *Engine) InitMessages(int, uint64) ([]byte, uint64) { return nil, 0 }

// RelaxedUnits implements worker.Stats.
func (e *Engine) RelaxedUnits(int) map[string][]string { return nil }

// Denials implements worker.Stats. No firewall has dropped anything.
func (e *Engine) Denials(int, []runtime.NIC) (runtime.Denials, error) { return runtime.Denials{}, nil }

// Drops implements worker.Stats. Each container has sent three frames from 192.0.2.7 on eth0.
func (e *Engine) Drops() (map[int][]runtime.Drop, error) {
	all := map[int][]runtime.Drop{}
	e.With(func(e *Engine) {
		for id := range e.cts {
			all[id] = []runtime.Drop{{Reason: runtime.DropSource, Frames: 3, Address: netip.MustParseAddr("192.0.2.7")}}
		}
	})
	return all, nil
}

// Limits returns the limits that the kernel has for a container.
func (e *Engine) Limits(id int) (l runtime.Limits) {
	e.with(id, func(c *fakeContainer) { l = c.limits })
	return l
}

// Spec returns the specification that the kernel has for a container.
func (e *Engine) Spec(id int) (s runtime.Spec) {
	e.with(id, func(c *fakeContainer) { s = c.spec })
	return s
}

// Runs reports whether a container has processes, which may be frozen.
func (e *Engine) Runs(id int) bool {
	st, _ := e.Status(id)
	return st.Running
}

// With calls do while the engine is locked. Do may read and change the fields, but must not call a method.
func (e *Engine) With(do func(*Engine)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	do(e)
}

// Forget drops all containers, stand-ins and leases, as a loss of power does. The data stays.
func (e *Engine) Forget() {
	e.With(func(e *Engine) {
		clear(e.fence.expiry)
		clear(e.fence.disconnected)
		clear(e.sleeper.standIns)
		clear(e.cts)
	})
}

func (e *Engine) with(id int, see func(*fakeContainer)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if c := e.cts[id]; c != nil {
		see(c)
	}
}

// StartCount returns Starts.
func (e *Engine) StartCount() (starts int) {
	e.With(func(e *Engine) { starts = e.Starts })
	return starts
}
