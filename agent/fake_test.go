package agent

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/migrator"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/migrate"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/image"
)

// fakeEngine is the kernel of one test host. Like real containers, it outlives agents.
type fakeEngine struct {
	agent atomic.Pointer[migrator.Host] // nil while the agent is down

	dir   string
	fence fakeFence
	flows noFlows

	mu         sync.Mutex
	cts        map[int]*fakeContainer
	starts     int
	resumed    bool               // the last start restored saved memory
	exitReason runtime.ExitReason // returned by WaitExit
	files      map[int]map[string]string

	processes        []runtime.ProcessInfo // listed for every container
	edits            []runtime.Edits
	unpacking        string                                       // the path of the latest copy into a container
	editErr          error                                        // returned by Edit
	loggedExitReason runtime.ExitReason                           // returned by ExitReasonFromLog
	order            []string                                     // start order
	hostMount        string                                       // path mounted by MountOnHost
	unmountErr       error                                        // returned by UnmountOnHost
	rootErr          error                                        // returned by Root
	hanging          int                                          // number of running commands that never exit
	abandoned        []string                                     // sessions without a client
	reattached       int                                          // number of session reattachments
	startErr         error                                        // returned by Start
	kills            int                                          // number of future starts whose runc is killed
	updateErr        error                                        // returned by Update
	frozen           bool                                         // the last Freeze had no Thaw
	ignoreStop       bool                                         // containers ignore a graceful stop
	fault            func(ctx context.Context, step string) error // see at
	resizeErr        error                                        // returned by Check, and reported by Start for the layer
	beans            []runtime.Bean
	diskFullErr      error
	diskFault        runtime.DiskFault // of all images; with ReadOnly, starts fail too
	imageErr         error             // returned by WriteImage
	onStart          func(id int)      // called before a container starts, with the mutex held
	cpu              map[int]int64     // CPU time per container, in microseconds
}

type fakeContainer struct {
	spec   runtime.Spec
	limits runtime.Limits
	exited chan struct{} // closed when the container exits
	paused bool
}

func newFakeEngine(dir string) *fakeEngine {
	e := &fakeEngine{dir: dir, cts: map[int]*fakeContainer{}}
	e.fence.engine, e.fence.expiry = e, map[int]time.Duration{}
	return e
}

// runtime returns e in every role.
func (e *fakeEngine) runtime() worker.Runtime {
	return worker.Runtime{
		Setup: e.Setup, Lifecycle: e, Inspector: e, Updater: e, Suspender: e, Checkpointer: e, RootFS: e, Execer: e,
		Layers: e, Disks: e, Snapshots: e, Volumes: e, Network: e, Flows: &e.flows, Fencer: &e.fence,
		Floating: fakeFloating{}, Stats: e, DiskStats: e, DiskHealth: fakeHealth{e}, Data: e,
	}
}

// noFlows is a host that tracks nothing.
type noFlows struct{ err atomic.Pointer[error] }

func (f *noFlows) Flows() ([]runtime.Flow, error) {
	if err := f.err.Load(); err != nil {
		return nil, *err
	}
	return nil, nil
}

func (*noFlows) Anchors() ([]runtime.Anchor, error)                                  { return nil, nil }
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

func (e *fakeEngine) Setup(context.Context) error { return os.MkdirAll(e.dir, 0o755) }

func (e *fakeEngine) Start(ctx context.Context, spec runtime.Spec) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.startErr != nil {
		return e.startErr
	}
	if e.diskFault.ReadOnly {
		return fmt.Errorf("%wfailed to mount the layer", runtime.ErrDisk)
	}
	if e.kills > 0 {
		e.kills--
		return errors.New("runc create: signal: killed")
	}
	if c := e.cts[spec.ID]; c != nil && c.running() {
		return nil
	}
	if err := e.createData(spec); err != nil {
		return err
	}
	if e.resizeErr != nil {
		spec.NotResized(runtime.DiskError{Err: e.resizeErr})
	}
	if spec.Mounted != nil {
		if err := spec.Mounted(ctx, e.dir); err != nil {
			return err
		}
	}
	if e.onStart != nil {
		e.onStart(spec.ID)
	}
	e.starts++
	e.order = append(e.order, spec.Name)
	e.resumed = os.Remove(filepath.Join(e.MemoryDir(spec.ID), "pages.img")) == nil
	if err := os.RemoveAll(e.MemoryDir(spec.ID)); err != nil {
		return err
	}
	e.cts[spec.ID] = &fakeContainer{spec: spec, limits: spec.Limits, exited: make(chan struct{})}
	return os.WriteFile(e.log(spec.ID), []byte("hello from "+spec.Hostname+"\n"), 0o600)
}

func (e *fakeEngine) exit(id int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if c := e.cts[id]; c != nil && c.running() {
		close(c.exited)
	}
}

func (e *fakeEngine) Stop(ctx context.Context, id int, timeout time.Duration) error {
	e.mu.Lock()
	c, stubborn := e.cts[id], e.ignoreStop
	e.mu.Unlock()
	if c == nil {
		return nil
	}
	if stubborn && timeout > 0 {
		select {
		case <-c.exited:
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(timeout):
		}
	}
	e.exit(id)
	return nil
}

func (e *fakeEngine) StopProcesses(ctx context.Context, id int, timeout time.Duration) error {
	return e.Stop(ctx, id, timeout)
}

func (e *fakeEngine) SetHostname(_ context.Context, s runtime.Spec) error {
	e.with(s.ID, func(c *fakeContainer) { c.spec.Hostname = s.Hostname })
	return nil
}

func (e *fakeEngine) Root(_ context.Context, s runtime.Spec) (at string, err error) {
	e.set(func(e *fakeEngine) { at, err = filepath.Join(e.dir, fmt.Sprint(s.ID), "root"), e.rootErr })
	return at, err
}

func (e *fakeEngine) MountOnHost(s runtime.Spec, snapshot, _ string) (at string, err error) {
	at = filepath.Join(e.dir, fmt.Sprint(s.ID), "shown", snapshot)
	e.set(func(e *fakeEngine) { e.hostMount = at })
	if snapshot == "" {
		return e.Layer(s.ID)
	}
	return at, nil
}

func (e *fakeEngine) UnmountOnHost(int, string) (err error) {
	e.set(func(e *fakeEngine) {
		if err = e.unmountErr; err == nil {
			e.hostMount = ""
		}
	})
	return err
}

func (e *fakeEngine) DiskUsage(int) (runtime.DiskUsage, error) {
	return runtime.DiskUsage{Space: runtime.Space{Bytes: 4096, Files: 3}, Own: 4096}, nil
}

func (e *fakeEngine) LayerSpace(int) (runtime.LayerSpace, error) {
	return runtime.LayerSpace{Used: 4096, Available: 8192}, nil
}

func (e *fakeEngine) OpenFiles(int) (files, sockets int64, err error) { return 30, 10, nil }

func (e *fakeEngine) ClassifyDiskFull(_ int, err error) error { return err }

func (e *fakeEngine) Suspend(_ context.Context, spec runtime.Spec) error {
	e.mu.Lock()
	err := e.updateErr
	e.mu.Unlock()
	if err != nil {
		return err
	}
	if _, err := e.CreateSavedDir(spec.ID); err != nil {
		return err
	}
	e.exit(spec.ID)
	dir := e.MemoryDir(spec.ID)
	return errors.Join(os.Mkdir(dir, 0o755), os.WriteFile(filepath.Join(dir, "pages.img"), nil, 0o600))
}

func (e *fakeEngine) Suspension(id int) (runtime.Suspension, error) {
	if _, err := os.Stat(e.MemoryDir(id)); err == nil {
		return runtime.Suspended, nil
	}
	return "", nil
}

func (e *fakeEngine) DropMemory(_ context.Context, id int) error {
	return os.RemoveAll(e.MemoryDir(id))
}

func (e *fakeEngine) EndSessions(context.Context, int) error  { return nil }
func (e *fakeEngine) EndAbandoned(context.Context, int) error { return nil }

func (e *fakeEngine) Kill(_ context.Context, id int) error {
	e.exit(id)
	return nil
}

func (e *fakeEngine) Destroy(_ context.Context, id int) error {
	e.exit(id)
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.cts, id)
	return os.RemoveAll(filepath.Join(e.dir, fmt.Sprint(id)))
}

func (e *fakeEngine) Update(id int, l runtime.Limits) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.updateErr != nil {
		return e.updateErr
	}
	if e.cts[id] == nil { // the test has removed it since the reconciler saw it
		return runtime.ErrNotRunning
	}
	e.cts[id].limits = l
	return nil
}

func (e *fakeEngine) Check(int, runtime.Change) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.resizeErr
}

func (e *fakeEngine) SetRoutes(runtime.Routes) error { return nil }

func (e *fakeEngine) Isolate(runtime.Isolation) error { return nil }

func (e *fakeEngine) BeforeConnect(func() error) {}

func (e *fakeEngine) Flushed(context.Context) (bool, error) { return false, nil }

func (e *fakeEngine) Connect(id int, nics []runtime.NIC) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.updateErr != nil {
		return e.updateErr
	}
	if e.cts[id] == nil { // the test has removed it since the reconciler saw it
		return runtime.ErrNotRunning
	}
	e.cts[id].spec.NICs = nics
	return nil
}

func (e *fakeEngine) Status(id int) (runtime.Status, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	c := e.cts[id]
	running := c != nil && c.running()
	return runtime.Status{Running: running, Frozen: e.frozen, Paused: running && c.paused}, nil
}

func (e *fakeEngine) List() ([]int, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	ids, err := ownership.Store{Dir: e.dir}.Containers()
	for id := range e.cts {
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids, err
}

func (e *fakeEngine) WaitExit(ctx context.Context, id int) (is runtime.ExitReason, err error) {
	e.mu.Lock()
	c := e.cts[id]
	e.mu.Unlock()
	if c == nil {
		return "", nil
	}
	select {
	case <-c.exited:
		e.set(func(e *fakeEngine) { is = e.exitReason })
		return is, nil
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

func (e *fakeEngine) NetworkFaults(int, []runtime.NIC) ([]string, error) { return nil, nil }

func (e *fakeEngine) ExitReasonFromLog(int) (is runtime.ExitReason, err error) {
	e.set(func(e *fakeEngine) { is = e.loggedExitReason })
	return is, nil
}

// WithRootFS provides a root that is valid during the call.
func (e *fakeEngine) WithRootFS(_ context.Context, s runtime.Spec, do func(runtime.Inside) error) error {
	return do(&fakeRoot{e, s.ID})
}

// fakeRoot stores unpacked archives unchanged.
type fakeRoot struct {
	e  *fakeEngine
	id int
}

func (r *fakeRoot) Find(path string) (err error) {
	r.e.set(func(e *fakeEngine) {
		if e.files[r.id][path] == "" {
			err = &fs.PathError{Op: "open", Path: path, Err: fs.ErrNotExist}
		}
	})
	return err
}

func (r *fakeRoot) Resolve(path string) string { return path }

func (r *fakeRoot) Pack(path string, w io.Writer) (err error) {
	r.e.set(func(e *fakeEngine) { _, err = io.WriteString(w, e.files[r.id][path]) })
	if err == nil && path == "/broken" {
		err = errors.New("the disk is broken")
	}
	return err
}

func (r *fakeRoot) Unpack(path string, archive io.Reader, _ runtime.UnpackOptions) error {
	r.e.set(func(e *fakeEngine) { e.unpacking = path })
	b, err := io.ReadAll(archive)
	r.e.set(func(e *fakeEngine) {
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
	r.e.set(func(f *fakeEngine) {
		if err = f.editErr; err == nil {
			f.edits = append(f.edits, e)
		}
	})
	return err
}

func (e *fakeEngine) Processes(int) (found []runtime.ProcessInfo, err error) {
	e.set(func(e *fakeEngine) { found = e.processes })
	return found, nil
}

// FindProcess reports every process as belonging to the first container.
func (e *fakeEngine) FindProcess(pid int) (id int, p runtime.ProcessInfo, err error) {
	ids, err := e.List()
	e.set(func(e *fakeEngine) {
		if i := slices.IndexFunc(e.processes, func(p runtime.ProcessInfo) bool { return p.PID == pid }); i >= 0 && len(ids) > 0 {
			id, p = slices.Min(ids), e.processes[i]
		}
	})
	return id, p, err
}

func (r *fakeRoot) Close() error { return nil }

// Exec implements cat, exit, and tty, which reports whether there is a terminal.
func (e *fakeEngine) Exec(ctx context.Context, id int, o runtime.ExecOptions) (int, error) {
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
		e.set(func(e *fakeEngine) {
			if !o.Attach {
				e.hanging++
				return
			}
			if known = slices.Contains(e.abandoned, o.Session); known {
				e.reattached++
				e.abandoned = slices.DeleteFunc(e.abandoned, func(s string) bool { return s == o.Session })
			}
		})
		if !known {
			return 0, runtime.ErrNoSession
		}
		<-ctx.Done()
		away := errors.Is(context.Cause(ctx), runtime.ErrDetached)
		fmt.Fprint(o.Stdout, strings.Join(o.Args[1:], " ")) // to nobody
		e.set(func(e *fakeEngine) {
			if away {
				e.abandoned = append(e.abandoned, o.Session)
			} else {
				e.hanging--
			}
		})
		return 0, context.Cause(ctx)
	}
	fmt.Fprint(o.Stderr, "no such command")
	return 127, nil
}

func (e *fakeEngine) sessions() (n int) {
	e.set(func(e *fakeEngine) { n = e.hanging })
	return n
}

func (e *fakeEngine) TrimLog(int) error { return nil }

func (e *fakeEngine) Log(id int) (*os.File, error) { return os.Open(e.log(id)) }
func (e *fakeEngine) log(id int) string            { return filepath.Join(e.dir, fmt.Sprintf("%d.log", id)) }

func (e *fakeEngine) DiskFull(int) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.diskFullErr
}

func (e *fakeEngine) Beans(int) ([]runtime.Bean, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.beans, nil
}

func (e *fakeEngine) Usage(id int) (runtime.Usage, error) {
	cpu, err := e.CPUTime(id)
	return runtime.Usage{CPUUsec: cpu, RAM: 64 << 20, Own: 64 << 20, Pressure: &runtime.Pressure{IO: cpu / 2}}, err
}

func (e *fakeEngine) CPUTime(id int) (cpu int64, err error) {
	e.set(func(e *fakeEngine) { cpu = 5000 + e.cpu[id] })
	return cpu, nil
}

func (e *fakeEngine) Pressure() *runtime.Pressure { return nil }

func (e *fakeEngine) Traffic(int) (runtime.Traffic, error) { return runtime.Traffic{LocalIn: 7}, nil }

func (e *fakeEngine) limits(id int) (l runtime.Limits) {
	e.with(id, func(c *fakeContainer) { l = c.limits })
	return l
}

func (e *fakeEngine) runs(id int) (yes bool) { st, _ := e.Status(id); return st.Running }

func (e *fakeEngine) set(change func(*fakeEngine)) { e.mu.Lock(); defer e.mu.Unlock(); change(e) }

func (e *fakeEngine) with(id int, see func(*fakeContainer)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if c := e.cts[id]; c != nil {
		see(c)
	}
}

func (e *fakeEngine) startCount() (starts int) {
	e.set(func(e *fakeEngine) { starts = e.starts })
	return starts
}

// fakeTemplates is a template store in memory.
type fakeTemplates struct {
	mu    sync.Mutex
	blobs map[string][]byte
	used  map[string]time.Time // when each template was last imported or touched
}

func (t *fakeTemplates) Has(digest string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.blobs[digest] != nil
}

func (t *fakeTemplates) Archive(digest string) (io.ReadCloser, int64, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	b := t.blobs[digest]
	if b == nil {
		return nil, 0, runtime.ErrNoTemplate
	}
	return io.NopCloser(bytes.NewReader(b)), int64(len(b)), nil
}

func (t *fakeTemplates) Import(_ context.Context, r io.Reader, o image.ImportOptions) (image.Info, error) {
	b, err := io.ReadAll(r)
	if err != nil {
		return image.Info{}, err
	}
	if bytes.Contains(b, []byte("hostile")) {
		return image.Info{}, errors.New("the archive is hostile")
	}
	sum := sha256.Sum256(b)
	digest := "sha256:" + hex.EncodeToString(sum[:])
	t.mu.Lock()
	defer t.mu.Unlock()
	t.blobs[digest] = b
	t.touch(digest, time.Now())
	if o.Init == nil {
		o.Init = []string{"/init"}
	}
	return image.Info{Digest: digest, Size: int64(len(b)), Init: o.Init, Systemd: true}, nil
}

func (t *fakeTemplates) Fetch(ctx context.Context, digest string, r io.Reader) (image.Info, error) {
	info, err := t.Import(ctx, r, image.ImportOptions{})
	if err == nil && info.Digest != digest {
		err = errors.New("another digest")
	}
	return info, err
}

func (t *fakeTemplates) Remove(digest string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.blobs, digest)
	return nil
}

func (t *fakeTemplates) List() ([]image.Info, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var out []image.Info
	for d := range t.blobs {
		out = append(out, image.Info{Digest: d, Size: int64(len(t.blobs[d])), Used: t.used[d]})
	}
	return out, nil
}

func (t *fakeTemplates) Touch(digest string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.touch(digest, time.Now())
	return nil
}

func (t *fakeTemplates) touch(digest string, at time.Time) {
	if t.used == nil {
		t.used = map[string]time.Time{}
	}
	t.used[digest] = at
}

// age backdates the last use of every template.
func (t *fakeTemplates) age(by time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for d := range t.blobs {
		t.touch(d, time.Now().Add(-by))
	}
}

// fakeMigrator commits every migration immediately. The source copies the container to the target's fake kernel.
type fakeMigrator struct {
	a              *migrator.Host
	engines        map[string]*fakeEngine
	fail           func(op *cluster.Operation) string                                 // returns the reason to abort; may be nil
	targetBlockers func(c *cluster.Container, o migrate.SourceInfo) []migrate.Blocker // may be nil
	sourceBlockers func(id int) []api.Blocker                                         // may be nil
	copies         *copyWorld                                                         // if set, it runs the migrations
}

func (f *fakeMigrator) Run(ctx context.Context) error {
	engine := f.engines[f.a.Config.Name]
	engine.agent.Store(f.a)
	defer engine.agent.Store(nil)
	begun := map[string]bool{}
	var all sync.WaitGroup
	defer all.Wait()
	for {
		changed, s := f.a.Changed(), f.a.State()
		for _, op := range s.Operations() {
			if op.Kind == cluster.OpMigrate && (op.Status == cluster.OpRunning || f.copies != nil && !op.Final()) && op.From == f.a.Config.Name && !begun[op.ID] {
				begun[op.ID] = true
				all.Go(func() { f.migrate(ctx, op) })
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

func (f *fakeMigrator) migrate(ctx context.Context, op *cluster.Operation) {
	if f.fail != nil {
		if why := f.fail(op); why != "" {
			_, _ = f.a.Store.Commit(ctx, state.AbortMigration{Operation: op.ID, Reason: why, At: time.Now()})
			f.a.Enqueue(op.Container)
			return
		}
	}
	if f.copies != nil {
		f.copies.migrate(ctx, f.a, op)
		return
	}
	from, to := f.engines[op.From], f.engines[op.To]
	var spec runtime.Spec
	running := from.runs(op.Container)
	from.with(op.Container, func(c *fakeContainer) { spec = c.spec })
	awaitTarget(ctx, to.agent.Load(), op)
	if to.receive(f.a.State(), op, from) != nil {
		return
	}
	spec.Mounted = nil // it belongs to the source's agent
	if _, err := f.a.Store.Commit(ctx, state.CommitMigration{Operation: op.ID}); err != nil {
		return
	}
	if running {
		_ = from.Destroy(ctx, op.Container)
		_ = to.Start(ctx, spec)
	}
	_, _ = f.a.Store.Commit(ctx, state.FinishMigration{
		Operation: op.ID, At: time.Now(), Result: cluster.MoveResult{From: op.From, To: op.To, Mode: op.Mode, DowntimeMS: 42},
	})
}

// awaitTarget waits, like a real target, until the target's reconciler knows the migration and has ended its last step.
// That step may delete the data of an earlier stay. The wait is bounded, because tests also stall targets.
func awaitTarget(ctx context.Context, target *migrator.Host, op *cluster.Operation) {
	if target == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	if target.Store.WaitFor(ctx, func(s *state.State) bool { return s.Operation(op.ID) != nil }) == nil {
		_ = target.Quiesce(ctx, op.Container)
	}
}

// Progress returns fake progress that identifies its origin.
func (f *fakeMigrator) Progress(operation string) cluster.Progress {
	return cluster.Progress{Stages: []cluster.Stage{{Name: operation + " on " + f.a.Config.Name, Bytes: 1, Of: 2}}}
}

func (f *fakeMigrator) CachedLayers() []api.CachedLayer { return f.copies.cachedOn(f.a.Config.Name) }

func (f *fakeMigrator) Handle(_ context.Context, conn net.Conn, peer string) {
	_, _ = io.WriteString(conn, "from "+peer)
	conn.Close()
}

func (f *fakeMigrator) SourceInfo(id int, live bool) (migrate.SourceInfo, error) {
	return migrate.SourceInfo{Version: migrate.Version, Host: f.a.Config.Name, Live: live, Need: runtime.Requirements{Capacity: runtime.Capacity{RAM: int64(id)}}}, nil
}

// CheckTarget accepts every container unless targetBlockers is set.
func (f *fakeMigrator) CheckTarget(_ context.Context, c *cluster.Container, o migrate.SourceInfo) []migrate.Blocker {
	if f.targetBlockers == nil {
		return nil
	}
	return f.targetBlockers(c, o)
}

func (f *fakeMigrator) Logs(operation string) (map[string][]byte, error) {
	return map[string][]byte{"dump.log": []byte("Error of " + operation + " on " + f.a.Config.Name)}, nil
}

func (f *fakeMigrator) Check(_ context.Context, id int, _ runtime.KeepsIdentity) (api.PreflightResult, error) {
	v := api.PreflightResult{OK: id%2 == 1, Blockers: []api.Blocker{}}
	if f.sourceBlockers != nil {
		v.Blockers = f.sourceBlockers(id)
		v.OK = len(v.Blockers) == 0
	}
	return v, nil
}

func sorted[T ~string](in []T) []T { return slices.Sorted(slices.Values(in)) }
