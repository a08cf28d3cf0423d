package migrate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/migrate/memory"
	"github.com/vzcluster/vzcluster/runtime"
)

// run is one migration from a to b in a world.
type run struct {
	*world
	dirs       map[string]string // by host; they survive an agent restart
	agents     map[string]*agent
	conn       net.Conn // the source's end
	sourceDone chan error
	targetDone chan error
	hook       Hook
	tmpfs      TmpfsHost           // of both sides
	progress   ProgressTracker     // the source's
	last       *cluster.MoveResult // the container's last migration
	closed     chan struct{}       // closed when the source closes its connection
}

// notifyConn signals when it is closed.
type notifyConn struct {
	net.Conn
	once sync.Once
	tell chan struct{}
}

func (h *notifyConn) Close() error {
	h.once.Do(func() { close(h.tell) })
	return h.Conn.Close()
}

func newRun(t *testing.T, mode string) *run { return newRunWithLimit(t, mode, 0) }

// newRunWithLimit returns a migration with a downtime limit.
func newRunWithLimit(t *testing.T, mode string, most time.Duration) *run {
	r := &run{
		world: newWorld(t), dirs: map[string]string{"a": t.TempDir(), "b": t.TempDir()}, agents: map[string]*agent{},
		sourceDone: make(chan error, 1), targetDone: make(chan error, 1),
	}
	r.must(state.BeginMigration{Operation: cluster.Operation{
		ID: operation, Kind: cluster.OpMigrate, Container: ctid, Generation: r.container().Generation, From: "a",
		Migration: cluster.Migration{To: "b", Mode: mode, MaxDowntimeMS: most.Milliseconds()}, Started: time.Unix(5, 0),
	}})
	r.agents["a"], r.agents["b"] = r.newAgent("a"), r.newAgent("b")
	return r
}

// connect returns the two ends of a connection over loopback.
func connect(t *testing.T) (net.Conn, net.Conn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	a, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	b, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Close(); b.Close() })
	return a, b
}

func spec() runtime.Spec { return runtime.Spec{ID: ctid} }

func (r *run) source(a *agent) *Source {
	return &Source{
		Host: hostOf(a), Coordinator: a, Copy: BlockCopier{a}, Memory: func() Memory { return a }, Disk: LocalDisk{},
		Dir: r.dirs["a"], Tmpfs: r.tmpfs, Hook: r.hook, Log: slog.New(slog.DiscardHandler),
		LastMigration: func(int) *cluster.MoveResult { return r.last }, Progress: &r.progress,
		Dial: func(context.Context, string) (io.ReadWriteCloser, error) {
			if r.conn == nil {
				return nil, errors.New("connection refused")
			}
			return r.conn, nil
		},
	}
}

func openPages(images string, charge func(int64) error) (PageStore, error) {
	return memory.Open(images, charge)
}

func (r *run) target(a *agent) *Target {
	return &Target{
		Name: "b", Host: hostOf(a), Coordinator: a, Copy: BlockCopier{a}, Memory: openPages, Disk: LocalDisk{},
		Dir: r.dirs["b"], Tmpfs: r.tmpfs, Hook: r.hook, Log: slog.New(slog.DiscardHandler),
		Spec:      func(context.Context, *cluster.Container) (runtime.Spec, error) { return spec(), nil },
		FetchSize: func(*cluster.Container) int64 { return 180 << 20 },
	}
}

// start starts both sides.
func (r *run) start(ctx context.Context) {
	ours, theirs := connect(r.t)
	r.closed = make(chan struct{})
	r.conn = &notifyConn{Conn: ours, tell: r.closed}
	source, target := r.source(r.agents["a"]), r.target(r.agents["b"]) // settle may replace the agents
	go func() { r.targetDone <- target.Serve(ctx, theirs, "a", func(string) error { return nil }) }()
	go func() { r.sourceDone <- source.Run(ctx, r.op(), spec()) }()
}

// settle finishes the migration as the agents would. It waits for live agents, lets a new agent recover for a dead one,
// and removes the copy on the host that does not own the container.
func (r *run) settle(ctx context.Context, died string) {
	r.t.Helper()
	ended := map[string]bool{died: true}
	wait := func(side string, done chan error) {
		if ended[side] {
			return
		}
		select {
		case <-done:
			ended[side] = true
		case <-ctx.Done():
			r.t.Fatalf("host %s did not finish", side)
		}
	}
	if died == "a" {
		r.agents["a"] = r.newAgent("a")
		if err := r.source(r.agents["a"]).Recover(ctx, r.op(), spec()); errors.Is(err, ErrRecoveryNeeded) {
			r.t.Errorf("source recovery: %v", err)
		}
	}
	if died == "b" {
		wait("a", r.sourceDone)
		r.agents["b"] = r.newAgent("b")
		tg := r.target(r.agents["b"])
		if op := r.op(); op.Status == cluster.OpCommitted || tg.HasJournal(operation) {
			if err := tg.Recover(ctx, op, spec()); err != nil {
				r.t.Errorf("target recovery: %v", err)
			}
		}
	}
	wait("a", r.sourceDone)
	wait("b", r.targetDone)
	if op := r.op(); op.Status == cluster.OpCommitted { // the source has left it unfinished
		if err := r.target(r.agents["b"]).Recover(ctx, op, spec()); err != nil {
			r.t.Errorf("the target cannot finish: %v", err)
		}
	}
	for host, a := range map[string]*agent{"a": r.agents["a"], "b": r.agents["b"]} {
		if r.container().Host != host {
			_ = a.Destroy(ctx, ctid)
		}
	}
}

// verify checks the invariants that hold after any failure.
func (r *run) verify() {
	r.t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, w := range r.violations {
		r.t.Errorf("invariant violated: %s", w)
	}
	op, ct := r.state.Operation(operation), r.state.Container(ctid)
	if !op.Final() || ct.Operation != "" {
		r.t.Errorf("the operation is %s and the lock is %q", op.Status, ct.Operation)
	}
	if len(r.copies) != 1 {
		r.t.Errorf("%d hosts have a copy", len(r.copies))
	}
	c := r.copies[ct.Host]
	if c == nil || !c.running || c.frozen || !c.open {
		r.t.Fatalf("the owner %s has %+v, not a running copy", ct.Host, c)
	}
	if c.memory != "counter=42" && ct.Restarted == 0 {
		r.t.Errorf("the memory was lost, and no restart was reported")
	}
	if c.memory == "counter=42" && ct.Restarted != 0 {
		r.t.Errorf("a restart was reported, but the memory was kept")
	}
	if b, err := os.ReadFile(c.layer); err != nil || string(b) != "on disk" {
		r.t.Errorf("the layer holds %q, %v", b, err)
	}
	if (ct.Host == "b") != (op.Status == cluster.OpDone) {
		r.t.Errorf("the owner is %s, but the operation is %s", ct.Host, op.Status)
	}
}

// complete runs the migration to its end and verifies the invariants.
func (r *run) complete(died string) {
	r.t.Helper()
	ctx := testContext(r.t)
	r.start(ctx)
	r.settle(ctx, died)
	r.verify()
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	t.Cleanup(cancel)
	return ctx
}

func TestMigration(t *testing.T) {
	for _, mode := range []string{cluster.ModeLive, cluster.ModeOffline} {
		t.Run(mode, func(t *testing.T) {
			ctx := testContext(t)
			r := newRun(t, mode)
			seen := map[Failpoint]bool{}
			r.hook = func(p Failpoint, _ string) error {
				r.mu.Lock()
				defer r.mu.Unlock()
				seen[p] = true
				return nil
			}
			kept, err := r.agents["a"].CreateSavedDir(ctid)
			snapshot := filepath.Join(runtime.SnapshotsDir, "a")
			if err == nil {
				err = errors.Join(os.Mkdir(filepath.Join(kept, runtime.SnapshotsDir), 0o700),
					os.WriteFile(filepath.Join(kept, snapshot), []byte("of yesterday"), 0o600))
			}
			if err != nil {
				t.Fatal(err)
			}
			r.start(ctx)
			r.settle(ctx, "")
			if b, err := os.ReadFile(filepath.Join(r.agents["b"].SavedDir(ctid),
				snapshot)); string(b) != "of yesterday" {
				t.Errorf("the snapshot arrived as %q, %v", b, err)
			}
			if mode == cluster.ModeOffline { // the memory is given up on purpose
				r.copies["b"].memory = "counter=42"
			}
			r.verify()
			if r.container().Host != "b" {
				t.Fatal("the container was not migrated")
			}
			onlyLive := []Failpoint{
				FailpointTargetPrepare, FailpointTargetMemory, FailpointTargetPrepared, FailpointTargetImages,
				FailpointTargetStage, FailpointTargetStaged, FailpointTargetResuming,
			}
			for _, p := range Failpoints() {
				if !seen[p] && (mode == cluster.ModeLive || !slices.Contains(onlyLive, p)) {
					t.Errorf("failpoint %s was not reached", p)
				}
			}
			if left, _ := filepath.Glob(r.dirs["b"] + "/*"); len(left) > 0 {
				t.Errorf("files left on the target: %v", left)
			}
		})
	}
}

// TestFailure returns an error at each failpoint in turn. Both agents stay alive.
func TestFailure(t *testing.T) {
	for _, p := range Failpoints() {
		t.Run(string(p), func(t *testing.T) {
			t.Parallel()
			ctx := testContext(t)
			r := newRun(t, cluster.ModeLive)
			failed := false
			r.hook = func(at Failpoint, _ string) error {
				r.mu.Lock()
				defer r.mu.Unlock()
				if at == p && !failed {
					failed = true
					return fmt.Errorf("fault at %s", p)
				}
				return nil
			}
			r.start(ctx)
			r.settle(ctx, "")
			if !failed {
				t.Fatal("the failpoint was not reached")
			}
			r.verify()
			if r.container().Restarted != 0 {
				t.Error("a failed step cost the memory")
			}
		})
	}
}

// TestKill kills an agent at each failpoint in turn. Its connection breaks, and a new agent takes over.
func TestKill(t *testing.T) {
	for _, p := range Failpoints() {
		t.Run(string(p), func(t *testing.T) {
			t.Parallel()
			ctx := testContext(t)
			r := newRun(t, cluster.ModeLive)
			side := map[bool]string{true: "a", false: "b"}[strings.HasPrefix(string(p), "source.")]
			killed := make(chan struct{})
			r.hook = func(at Failpoint, _ string) error {
				r.mu.Lock()
				if at != p || r.isKilled(killed) {
					r.mu.Unlock()
					return nil
				}
				r.agents[side].kill()
				close(killed)
				r.mu.Unlock()
				r.conn.Close()
				select {}
			}
			r.start(ctx)
			select {
			case <-killed:
			case <-ctx.Done():
				t.Fatal("the failpoint was not reached")
			}
			r.settle(ctx, side)
			r.verify()
		})
	}
}

// TestKillAfterAbort kills the source after its abort is recorded, while the container is still frozen.
func TestKillAfterAbort(t *testing.T) {
	ctx := testContext(t)
	r := newRun(t, cluster.ModeLive)
	killed := make(chan struct{})
	r.hook = func(at Failpoint, _ string) error {
		switch {
		case at == FailpointSourceImages:
			return errors.New("fault")
		case at == FailpointSourceRollback && !r.isKilled(killed):
			r.mu.Lock()
			r.agents["a"].kill()
			r.mu.Unlock()
			close(killed)
			r.conn.Close()
			select {}
		}
		return nil
	}
	r.start(ctx)
	<-killed
	r.settle(ctx, "a")
	r.verify()
}

// The marker of an old migration must not affect a container that has returned since.
func TestRecoverIgnoresOldMigration(t *testing.T) {
	ctx := testContext(t)
	r := newRun(t, cluster.ModeLive)
	r.must(state.CommitMigration{Operation: operation})
	r.must(state.FinishMigration{Operation: operation, At: time.Unix(6, 0)})
	r.must(state.BeginMigration{Operation: cluster.Operation{
		ID: "op2", Kind: cluster.OpMigrate, Container: ctid, Generation: r.container().Generation, From: "b",
		Migration: cluster.Migration{To: "a"}, Started: time.Unix(7, 0),
	}})
	r.must(state.CommitMigration{Operation: "op2"})
	r.must(state.FinishMigration{Operation: "op2", At: time.Unix(8, 0)})
	if err := r.source(r.agents["a"]).Recover(ctx, r.op(), spec()); err != nil {
		t.Fatal(err)
	}
	if c := r.copies["a"]; !c.running || c.memory != "counter=42" {
		t.Errorf("the container that came back is %+v", c)
	}
}

// A committed copy that died before it ran must be restored again.
func TestRecoverRestoresLostCopy(t *testing.T) {
	ctx := testContext(t)
	r := newRun(t, cluster.ModeLive)
	r.must(state.CommitMigration{Operation: operation})
	a := r.agents["b"]
	images := filepath.Join(r.dirs["b"], operation)
	content := append([]byte("counter=42"), make([]byte, 100)...)
	err := errors.Join(os.MkdirAll(images, 0o755), os.WriteFile(filepath.Join(images, "pages-1.img"), content, 0o600),
		r.writePreparedJournal(images))
	if err != nil {
		t.Fatal(err)
	}
	r.copies["b"] = &fakeCopy{layer: r.copies["a"].layer}
	if err := r.target(a).Recover(ctx, r.op(), spec()); err != nil {
		t.Fatal(err)
	}
	if c := r.copies["b"]; !c.running || c.frozen || c.memory != "counter=42" || r.container().Restarted != 0 {
		t.Errorf("the copy is %+v, restarts: %d", c, r.container().Restarted)
	}
}

// writePreparedJournal writes the journals of a target that has prepared a restore.
func (r *run) writePreparedJournal(images string) error {
	j := journal{Operation: operation, Container: ctid, Boot: LocalDisk{}.Boot(), Stage: stagePrepared}
	next := j
	next.Stage = stageResuming
	return errors.Join(j.save(LocalDisk{}, r.dirs["b"]),
		next.write(LocalDisk{}, (&incoming{images: images}).nextJournal()))
}

// noLeader is a Coordinator whose Restarted fails at first.
type noLeader struct {
	*agent
	asked bool
}

func (n *noLeader) Restarted(ctx context.Context, op string, running bool) error {
	if !n.asked {
		n.asked = true
		return errors.New("no leader")
	}
	return n.agent.Restarted(ctx, op, running)
}

// committedCheckpoint returns a committed migration of which the target has only the images.
func committedCheckpoint(t *testing.T) *run {
	r := newRun(t, cluster.ModeLive)
	r.must(state.CommitMigration{Operation: operation})
	images := filepath.Join(r.dirs["b"], operation)
	err := errors.Join(os.MkdirAll(images, 0o755),
		os.WriteFile(filepath.Join(images, "pages-1.img"), []byte("counter=42"), 0o600),
		r.writePreparedJournal(images))
	if err != nil {
		t.Fatal(err)
	}
	r.copies["b"] = &fakeCopy{layer: r.copies["a"].layer}
	return r
}

// Images that may have run are restored neither by this attempt nor by a retry.
func TestRecoverNeverRestoresWhatMayHaveRun(t *testing.T) {
	ctx := testContext(t)
	r := committedCheckpoint(t)
	restores := 0
	r.hook = func(at Failpoint, _ string) error {
		if at != FailpointTargetRetry {
			return nil
		}
		restores++
		return runtime.ErrCopyRan
	}
	tg := r.target(r.agents["b"])
	tg.Coordinator = &noLeader{agent: r.agents["b"]}
	if err := tg.Recover(ctx, r.op(), spec()); err == nil {
		t.Fatal("Recover succeeded although the restart was not reported")
	}
	if err := tg.Recover(ctx, r.op(), spec()); err != nil {
		t.Fatal(err)
	}
	if restores != 1 || r.container().Restarted != 1 {
		t.Errorf("it was restored %d times, and is %+v", restores, r.container())
	}
}

// A checkpoint that could not be restored is kept until the container is started from disk: the next try may succeed.
func TestRecoverKeepsTheCheckpoint(t *testing.T) {
	ctx := testContext(t)
	r := committedCheckpoint(t)
	r.badRestores = committedTries
	tg := r.target(r.agents["b"])
	tg.Coordinator = &noLeader{agent: r.agents["b"]}
	if err := tg.Recover(ctx, r.op(), spec()); err == nil {
		t.Fatal("Recover succeeded although the restart was not reported")
	}
	if err := tg.Recover(ctx, r.op(), spec()); err != nil {
		t.Fatal(err)
	}
	if c := r.copies["b"]; !c.running || c.frozen || c.memory != "counter=42" {
		t.Errorf("the copy is %+v", c)
	}
}

func (r *run) isKilled(killed chan struct{}) bool {
	select {
	case <-killed:
		return true
	default:
		return false
	}
}

func TestLostReplies(t *testing.T) {
	for _, what := range []string{"commit", "abort"} {
		for _, p := range append([]Failpoint{""}, FailpointSourceAllow, FailpointTargetHeld, FailpointTargetCommit,
			FailpointTargetCommitted) {
			t.Run(what+" "+string(p), func(t *testing.T) {
				t.Parallel()
				ctx := testContext(t)
				r := newRun(t, cluster.ModeLive)
				r.loseReply[what] = 2
				failed := false
				r.hook = func(at Failpoint, _ string) error {
					r.mu.Lock()
					defer r.mu.Unlock()
					if at == p && !failed {
						failed = true
						return errors.New("fault")
					}
					return nil
				}
				r.start(ctx)
				r.settle(ctx, "")
				r.verify()
			})
		}
	}
}

func TestRefusedByPreflight(t *testing.T) {
	ctx := testContext(t)
	r := newRun(t, cluster.ModeLive)
	r.blockers = []runtime.Process{
		{PID: 1, Name: "init"},
		{PID: 7, Name: "dockerd", Unit: "docker.service", Files: []runtime.File{{Target: "anon_inode:bpf-prog"}}},
	}
	r.start(ctx)
	r.settle(ctx, "b") // the target is never contacted
	r.verify()
	if r.container().Host != "a" || !strings.Contains(r.op().Error, "7 dockerd (docker.service)") {
		t.Errorf("the container is on %s, the reason is %q", r.container().Host, r.op().Error)
	}
}

func TestThawedByCRIU(t *testing.T) {
	r := newRun(t, cluster.ModeLive)
	r.thawDump = true
	r.complete("")
	if r.container().Host != "a" {
		t.Error("a container that ran after its checkpoint was migrated")
	}
}

func TestFailedDumpRollsBack(t *testing.T) {
	r := newRun(t, cluster.ModeLive)
	r.dumpFails = true
	r.complete("")
	if r.container().Host != "a" || !strings.Contains(r.op().Error, "inotify") {
		t.Errorf("the container is on %s, the reason is %q", r.container().Host, r.op().Error)
	}
}

// TestDamagedSource kills CRIU during a dump. A container that cannot resume is started from disk and reported.
func TestDamagedSource(t *testing.T) {
	for _, how := range []string{"infected", "dies"} {
		t.Run(how, func(t *testing.T) {
			r := newRun(t, cluster.ModeLive)
			r.dumpFails, r.broken, r.dies = true, how == "infected", how == "dies"
			r.complete("")
			if ct := r.container(); ct.Host != "a" || ct.Restarted != 1 {
				t.Errorf("the container is on %s, restarted %d times", ct.Host, ct.Restarted)
			}
		})
	}
}

func TestResumedCopyIsNotRestoredAgain(t *testing.T) {
	r := newRun(t, cluster.ModeLive)
	r.badRestores, r.restoreErr = 1, runtime.ErrCopyRan
	r.complete("")
	if r.container().Host != "a" {
		t.Error("the memory was restored over files that may be newer")
	}
}

func TestRestoreIsTriedTwice(t *testing.T) {
	r := newRun(t, cluster.ModeLive)
	r.badRestores = 1
	r.complete("")
	if r.container().Host != "b" {
		t.Error("one failed restore undid the migration")
	}
}

func TestUnreachableTarget(t *testing.T) {
	ctx := testContext(t)
	r := newRun(t, cluster.ModeLive)
	r.sourceDone <- r.source(r.agents["a"]).Run(ctx, r.op(), spec())
	r.settle(ctx, "b")
	r.verify()
}

// The source aborts just before the target commits. The held copy must never resume.
func TestAbortWinsTheRace(t *testing.T) {
	r := newRun(t, cluster.ModeLive)
	r.hook = func(at Failpoint, _ string) error {
		if at == FailpointTargetCommit {
			r.conn.Close()
			for !r.op().Final() {
				time.Sleep(time.Millisecond)
			}
		}
		return nil
	}
	r.complete("")
	if r.container().Host != "a" || r.op().Status != cluster.OpAborted {
		t.Errorf("the container is on %s, the migration is %s", r.container().Host, r.op().Status)
	}
}

// slowLast is a disk whose last pass blocks until it is canceled.
type slowLast struct {
	Copier
	DiskSender
}

func (s slowLast) Read(spec runtime.Spec, volumes []string) (_ DiskSender, err error) {
	s.DiskSender, err = s.Copier.Read(spec, volumes)
	return s, err
}

func (s slowLast) Send(ctx context.Context, w io.Writer, last bool) (int64, error) {
	if last {
		<-ctx.Done()
		return 0, ctx.Err()
	}
	return s.DiskSender.Send(ctx, w, last)
}

// A failed dump rolls back at once, reports CRIU's error and keeps CRIU's log.
func TestFailedDumpCancelsDiskPass(t *testing.T) {
	ctx := testContext(t)
	r := newRun(t, cluster.ModeLive)
	r.dumpFails = true
	ours, theirs := connect(t)
	r.conn = ours
	go func() {
		r.targetDone <- r.target(r.agents["b"]).Serve(ctx, theirs, "a", func(string) error { return nil })
	}()
	src := r.source(r.agents["a"])
	src.Copy = slowLast{Copier: src.Copy}
	mgr, early := NewManager(nil, src, r.target(r.agents["b"])), 0
	src.Hook = func(at Failpoint, _ string) error {
		if at == FailpointSourceRollback { // the dump has failed, and the log is not saved yet
			early = logsOf(t, mgr)
		}
		return nil
	}
	r.sourceDone <- src.Run(ctx, r.op(), spec())
	r.settle(ctx, "")
	r.verify()
	if c := r.copies["a"]; r.container().Host != "a" || !c.running || c.frozen || c.memory != "counter=42" {
		t.Errorf("the container is %+v", c)
	}
	if got := r.op().Error; got != "criu: an inotify watch cannot be dumped" {
		t.Errorf("the reason is %q", got)
	}
	logs, err := mgr.Logs(operation)
	if err != nil || !strings.Contains(string(logs["dump.log"]), "an inotify watch") || len(logs) != 1 || early != 1 {
		t.Errorf("the logs are %q (%v), and there were %d at first", logs, err, early)
	}
	old := time.Now().Add(-2 * minLogAge)
	if err := os.Chtimes(filepath.Join(r.dirs["a"], operation+"."+dumpLog), old, old); err != nil {
		t.Fatal(err)
	}
	if mgr.pruneLogs(r.state); logsOf(t, mgr) != 1 {
		t.Error("the log of a known operation was removed")
	}
	if mgr.pruneLogs(state.NewState()); logsOf(t, mgr) != 0 {
		t.Error("the log of a removed operation was kept")
	}
}

func logsOf(t *testing.T, mgr *Manager) int {
	t.Helper()
	logs, err := mgr.Logs(operation)
	if err != nil {
		t.Fatal(err)
	}
	return len(logs)
}

func TestLargeLogIsTruncated(t *testing.T) {
	dir := t.TempDir()
	text := append([]byte("begin"), make([]byte, 3*maxLog)...)
	if err := errors.Join(os.Mkdir(filepath.Join(dir, operation), 0o700),
		os.WriteFile(filepath.Join(dir, operation, dumpLog), append(text, "end"...), 0o600)); err != nil {
		t.Fatal(err)
	}
	if err := saveLog(LocalDisk{}, dir, operation, dumpLog); err != nil {
		t.Fatal(err)
	}
	kept, err := os.ReadFile(filepath.Join(dir, operation+"."+dumpLog))
	if err != nil || len(kept) > maxLog+100 || !strings.HasPrefix(string(kept), "begin") ||
		!strings.HasSuffix(string(kept), "end") {
		t.Errorf("%d bytes are kept (%v)", len(kept), err)
	}
}

// An unsuitable target refuses before anything is copied or frozen.
func TestUnsuitableTargetRefuses(t *testing.T) {
	ctx := testContext(t)
	r := newRun(t, cluster.ModeLive)
	r.hook = func(at Failpoint, _ string) error {
		if at == FailpointSourceCopy || at == FailpointSourceFreeze || at == FailpointTargetHello {
			t.Errorf("reached failpoint %s", at)
		}
		return nil
	}
	ours, theirs := connect(t)
	r.conn = ours
	target, src := r.target(r.agents["b"]), r.source(r.agents["a"])
	src.Describe = func(_ int, live bool) (SourceInfo, error) {
		return SourceInfo{
			Level: cluster.CurrentLevel, Host: "a", Live: live,
			Facts: runtime.Facts{CRIU: 40201, CPU: runtime.CPUClass{Kind: "amd64", Features: []string{"avx2"}}},
		}, nil
	}
	target.Check = func(_ context.Context, _ *cluster.Container, o SourceInfo) []Blocker {
		return CheckTarget(o, TargetInfo{
			Host: "b", Facts: runtime.Facts{CRIU: 40201, CPU: runtime.CPUClass{Kind: "amd64"}},
		})
	}
	go func() { r.targetDone <- target.Serve(ctx, theirs, "a", func(string) error { return nil }) }()
	r.sourceDone <- src.Run(ctx, r.op(), spec())
	r.settle(ctx, "")
	r.verify()
	if op := r.op(); op.Status != cluster.OpAborted || !strings.Contains(op.Error, "(it lacks avx2)") {
		t.Errorf("it is %s: %s", op.Status, op.Error)
	}
	if reason := r.op().Error; !RefusedBy("b", reason) || RefusedBy("a", reason) {
		t.Errorf("a plan cannot tell who has refused: %s", reason)
	}
}

func TestAbortAfterTheStopReportsTheRestart(t *testing.T) {
	for _, mode := range []string{cluster.ModeNearLive, cluster.ModeOffline} {
		r := newRun(t, mode)
		r.hook = func(p Failpoint, _ string) error {
			if p == FailpointSourceDelta {
				return errors.New("the link is down")
			}
			return nil
		}
		r.complete("")
		if ct := r.container(); ct.Host != "a" || ct.Restarted != 1 {
			t.Errorf("%s: the container is on %s, restarted %d times", mode, ct.Host, ct.Restarted)
		}
	}
}
