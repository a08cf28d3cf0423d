package migrate

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/migrate/memory"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/changes"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
)

const (
	ctid      = 101
	operation = "op1"
)

// world is two hosts, one container and a coordinator. It checks the invariants whenever a copy can run.
type world struct {
	t  *testing.T
	mu sync.Mutex

	copies     map[string]*fakeCopy // by host
	state      *state.State         // the production state machine
	volumes    string               // directory
	violations []string             // violated invariants

	loseReply   map[string]int // "commit" or "abort" -> number of replies to lose
	blockers    []runtime.Process
	footprint   runtime.Footprint
	thawDump    bool // CRIU thaws the container in the middle of the dump
	dumpFails   bool
	badRestores int     // number of restores that will fail
	restoreErr  error   // joined to the error of each bad restore
	broken      bool    // a killed CRIU has damaged the source's copy
	dies        bool    // the source's init exits when it is thawed
	packets     packets // packets that arrive during the downtime
	replayed    packets
}

// fakeCopy is one host's copy of the container.
type fakeCopy struct {
	running, frozen, open bool
	memory                string // survives only a live migration
	layer                 string // name of its image
}

// firstState returns a state with two hosts and a container on a.
func firstState() *state.State {
	capacity := cluster.Resources{MilliCPU: 8000, RAM: 8 << 30, Disk: 8 << 30}
	host := func(name string) cluster.Host {
		return cluster.Host{
			Name: name, Address: name + ":7443", Gossip: name + ":7946", State: cluster.HostActive, Capacity: capacity,
			Key: "5e" + name,
		}
	}
	digest := "sha256:" + fmt.Sprintf("%064d", 1)
	s := state.NewState()
	for _, c := range []state.Command{
		state.InitCluster{
			Settings: cluster.Settings{
				ID: "test", Pool: "10.0.0.0/24", PoolFirst: "10.0.0.100", PoolLast: "10.0.0.200", CACert: []byte("x"),
				CAKey: []byte("x"), GossipKey: make([]byte, 32),
			},
			Host: host("a"),
		},
		state.AddToken{Token: cluster.Token{
			ID: "t", Hash: fmt.Sprintf("%064d", 0), Created: time.Unix(1, 0), Expires: time.Unix(1e9, 0),
		}},
		state.AddHost{Host: host("b"), TokenID: "t", At: time.Unix(2, 0)},
		state.PutTemplate{Template: cluster.Template{
			Name: "tiny", Digest: digest, Size: 1, Init: []string{"/sbin/init"}, Hosts: []string{"a"},
		}},
		state.CreateContainer{Container: cluster.Container{
			ID: ctid, Spec: cluster.Spec{
				Name: "ct", Template: "tiny",
				Limits: cluster.Limits{RAM: 64 << 20, MilliCPU: 100, Disk: 1 << 20},
			}, Status: cluster.Status{Host: "a", Desired: cluster.WantRunning, Digest: digest},
		}},
	} {
		next, _, err := s.Apply(c)
		if err != nil {
			panic(err)
		}
		s = next
	}
	return s
}

func newWorld(t *testing.T) *world {
	w := &world{
		t: t, copies: map[string]*fakeCopy{}, state: firstState(), volumes: t.TempDir(), loseReply: map[string]int{},
	}
	w.copies["a"] = &fakeCopy{running: true, open: true, memory: "counter=42", layer: newLayer(t)}
	if err := os.WriteFile(w.copies["a"].layer, []byte("on disk"), 0o600); err != nil {
		t.Fatal(err)
	}
	return w
}

// must applies a command that cannot be refused.
func (w *world) must(c state.Command) {
	w.t.Helper()
	if _, err := w.apply(c); err != nil {
		w.t.Fatalf("%T: %v", c, err)
	}
}

func (w *world) apply(c state.Command) (any, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	next, result, err := w.state.Apply(c)
	w.state = next
	return result, err
}

func (w *world) op() *cluster.Operation {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state.Operation(operation)
}

func (w *world) container() *cluster.Container {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state.Container(ctid)
}

// checkInvariants records a violation if two copies can run, or if a copy that is not the owner's is connected. The
// caller holds the lock.
func (w *world) checkInvariants() {
	able, owner := 0, w.state.Container(ctid).Host
	for host, c := range w.copies {
		if c.running && !c.frozen {
			able++
		}
		if c.running && c.open && !c.frozen && host != owner {
			w.violations = append(w.violations, "a copy on "+host+" is connected, the owner is "+owner)
		}
	}
	if able > 1 {
		w.violations = append(w.violations, "two copies run")
	}
}

// agent is one agent process. After it is killed, its calls never return.
type agent struct {
	w    *world
	host string
	dead chan struct{}
}

func (w *world) newAgent(host string) *agent {
	return &agent{w: w, host: host, dead: make(chan struct{})}
}

func (a *agent) kill() { close(a.dead) }

// enter locks the world. It blocks forever if the agent is dead.
func (a *agent) enter() func() {
	a.w.mu.Lock()
	select {
	case <-a.dead:
		a.w.mu.Unlock()
		select {} // its process is gone
	default:
	}
	return func() {
		a.w.checkInvariants()
		a.w.mu.Unlock()
	}
}

func (a *agent) here() *fakeCopy {
	c := a.w.copies[a.host]
	if c == nil {
		c = &fakeCopy{layer: newLayer(a.w.t)}
		a.w.copies[a.host] = c
	}
	return c
}

func (a *agent) Status(int) (runtime.Status, error) {
	defer a.enter()()
	c := a.here()
	return runtime.Status{Running: c.running, Frozen: c.running && c.frozen, PID: 1}, nil
}

func (a *agent) Scan(int, ...runtime.DirMount) (runtime.Scan, error) {
	defer a.enter()()
	return runtime.Scan{Init: 1, Processes: a.w.blockers}, nil
}

func (a *agent) ExecProcesses(int) (out []runtime.Process, err error) {
	defer a.enter()()
	for _, p := range a.w.blockers {
		if p.Foreign {
			out = append(out, p)
		}
	}
	return out, nil
}

func (a *agent) Broken(int) (bool, error) {
	defer a.enter()()
	return a.w.broken, nil
}

// Wait returns at once, because nothing in this world exits by itself.
func (a *agent) Wait(context.Context, int) error {
	defer a.enter()()
	if a.w.dies {
		a.here().running = false
	}
	if !a.here().running {
		return nil
	}
	return context.DeadlineExceeded
}

func (a *agent) Freeze(context.Context, int) error {
	defer a.enter()()
	a.here().frozen, a.here().open = true, false
	return nil
}

func (a *agent) AssertFrozen(context.Context, int) (bool, error) {
	defer a.enter()()
	thawed := !a.here().frozen
	a.here().frozen = true
	return thawed, nil
}

func (a *agent) Thaw(context.Context, runtime.Spec) error {
	defer a.enter()()
	a.here().frozen, a.here().open = false, true
	return nil
}

func (a *agent) PIDs(int) ([]int, error) { defer a.enter()(); return []int{1}, nil }

// page returns the container's memory.
func (a *agent) page() []byte {
	defer a.enter()()
	return append([]byte(a.here().memory), make([]byte, memory.PageSize-len(a.here().memory))...)
}

// Round reads the single page.
func (a *agent) Round(_ context.Context, _ []int, visit memory.Visit) error {
	return visit(memory.ProcessSpace(1), 16, a.page())
}

// Serve receives what sendPages sends.
func (a *agent) Serve(criu io.ReadWriter, send *memory.Sender) error {
	return memory.Serve(criu, send, nil)
}

func (a *agent) Close() {}

// sendPages plays CRIU's part of the page server protocol.
func (a *agent) sendPages(take func(io.ReadWriter) error) error {
	ours, theirs := net.Pipe()
	taken := make(chan error, 1)
	go func() { taken <- take(theirs) }()
	command := func(cmd uint32, pages uint64) {
		b := binary.NativeEndian.AppendUint64(nil, uint64(cmd))
		b = binary.NativeEndian.AppendUint64(b, pages)
		b = binary.NativeEndian.AppendUint64(b, 16*memory.PageSize)
		_, _ = ours.Write(binary.NativeEndian.AppendUint64(b, uint64(memory.ProcessSpace(1))))
	}
	const open, add, present, end = 4, 6, 4 << 16, 0x1024
	command(open, 0)
	_, _ = io.ReadFull(ours, make([]byte, 1))
	command(add|present, 1)
	_, _ = ours.Write(a.page())
	command(end, 0)
	_, _ = io.ReadFull(ours, make([]byte, 4))
	return <-taken
}

func (a *agent) Checkpoint(
	_ runtime.Spec, _, images string, pages *runtime.Pages, ready func(),
) ([]runtime.StepTime, error) {
	return nil, a.dump(images, pages, ready)
}

func (a *agent) dump(images string, pages *runtime.Pages, ready func()) error {
	if pages != nil && !a.w.dumpFails {
		if err := a.sendPages(pages.Serve); err != nil {
			return err
		}
	}
	defer a.enter()()
	c := a.here()
	if !c.running || !c.frozen {
		return errors.New("not a frozen container")
	}
	if a.w.dumpFails {
		if err := os.WriteFile(filepath.Join(images, dumpLog), []byte("Error (criu/fsnotify.c:1): an inotify watch"),
			0o600); err != nil {
			return err
		}
		return errors.New("criu: an inotify watch cannot be dumped")
	}
	if err := os.WriteFile(filepath.Join(images, "inventory.img"), nil, 0o600); err != nil {
		return err
	}
	if a.w.thawDump {
		c.frozen = false
	}
	ready()
	return nil
}

func (a *agent) WaitForCRIU(context.Context, string) error { defer a.enter()(); return nil }

func (a *agent) Root(context.Context, runtime.Spec) (string, error) {
	defer a.enter()()
	return "/", nil
}

// images returns the paths of the layer and the volumes. A volume's image stays when the container is removed.
func (a *agent) images(volumes ...string) []string {
	defer a.enter()()
	names := []string{a.here().layer}
	for _, v := range volumes {
		names = append(names, filepath.Join(a.w.volumes, a.host+"-"+v))
	}
	return names
}

func (a *agent) ReadDisks(_ runtime.Spec, volumes []string, _ bool) (disks []runtime.DiskReader, err error) {
	for _, name := range a.images(volumes...) {
		d, err := blockcopy.OpenFile(name)
		if err != nil {
			return nil, err
		}
		disks = append(disks, d)
	}
	return disks, nil
}

func (a *agent) WriteDisks(_ runtime.Spec, volumes []string, sizes []int64) (images []runtime.RawImage, err error) {
	for i, name := range a.images(volumes...) {
		f, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o600)
		if err := errors.Join(err, f.Truncate(sizes[i])); err != nil {
			return nil, err
		}
		images = append(images, runtime.RawImage{File: f})
	}
	return images, nil
}

// SavedDir returns a directory next to the layer.
func (a *agent) SavedDir(int) string {
	defer a.enter()()
	return filepath.Join(filepath.Dir(a.here().layer), "saved")
}

func (a *agent) CreateSavedDir(id int) (string, error) {
	dir := a.SavedDir(id)
	return dir, os.MkdirAll(dir, 0o700)
}

func (a *agent) Start(context.Context, runtime.Spec) error {
	defer a.enter()()
	*a.here() = fakeCopy{running: true, open: true, memory: "fresh", layer: a.here().layer}
	return nil
}

func (a *agent) Stop(ctx context.Context, id int, _ time.Duration) error {
	return a.Kill(ctx, id)
}

func (a *agent) Kill(context.Context, int) error {
	defer a.enter()()
	*a.here() = fakeCopy{layer: a.here().layer}
	return nil
}

func (a *agent) Destroy(context.Context, int) error {
	defer a.enter()()
	delete(a.w.copies, a.host)
	return nil
}

func (a *agent) RemoveImages(path string) error { return os.RemoveAll(path) }

func (a *agent) ClassifyDiskFull(_ int, err error) error { return err }

func (a *agent) PrepareCheckpoint(int, string) error { defer a.enter()(); return nil }

func (a *agent) BeginCheckpoint(runtime.Spec, string, string, *runtime.Pages, bool) error {
	defer a.enter()()
	return nil
}

func (a *agent) PrepareRestore(context.Context, runtime.Spec, string) error {
	defer a.enter()()
	return nil
}

func (a *agent) Stage(runtime.Spec, string) (runtime.Stage, error) { return nil, nil }

func (a *agent) Restore(_ context.Context, _ runtime.Spec, images string) ([]runtime.StepTime, error) {
	return nil, a.restore(images)
}

func (a *agent) restore(images string) error {
	defer a.enter()()
	if a.w.badRestores > 0 {
		a.w.badRestores--
		return errors.Join(errors.New("criu: Can't restore an inotify watch"), a.w.restoreErr)
	}
	b, err := os.ReadFile(filepath.Join(images, "pages-1.img"))
	if err != nil {
		return err
	}
	b = bytes.TrimRight(b, "\x00")
	*a.here() = fakeCopy{running: true, frozen: true, memory: string(b), layer: a.here().layer}
	return nil
}

func (a *agent) CheckpointLazily(s runtime.Spec, root, images string, ready func()) ([]runtime.StepTime, error) {
	return a.Checkpoint(s, root, images, nil, ready)
}

func (a *agent) RestoreLazily(_ context.Context, _ runtime.Spec, images string) ([]runtime.StepTime, error) {
	return nil, a.restore(images)
}

func (a *agent) Resume(_ context.Context, _ runtime.Spec, opened func()) error {
	defer a.enter()()
	if !a.here().running {
		return errors.New("nothing is held")
	}
	a.here().frozen, a.here().open = false, true
	opened()
	return nil
}

// ask applies a command for the agent. The reply may be lost.
func (a *agent) ask(what string, c state.Command) error {
	defer a.enter()()
	next, _, err := a.w.state.Apply(c)
	a.w.state = next
	if a.w.loseReply[what] > 0 {
		a.w.loseReply[what]--
		return errors.New("the leader was lost")
	}
	return err
}

func (a *agent) Commit(_ context.Context, op string) (Outcome, error) {
	err := a.ask("commit", state.CommitMigration{Operation: op})
	if errors.Is(err, cluster.ErrStale) {
		return Aborted, nil
	}
	return Committed, err
}

func (a *agent) Abort(_ context.Context, op string, cause error) (Outcome, error) {
	err := a.ask("abort", state.AbortMigration{Operation: op, Reason: cause.Error(), At: time.Unix(9, 0)})
	if errors.Is(err, cluster.ErrStale) {
		return Committed, nil
	}
	return Aborted, err
}

func (a *agent) Read(_ context.Context, op string) (*cluster.Operation, *cluster.Container, error) {
	defer a.enter()()
	if a.w.state.Operation(op) == nil {
		return nil, nil, cluster.ErrNotFound
	}
	return a.w.state.Operation(op), a.w.state.Container(ctid), nil
}

func (a *agent) Restarted(_ context.Context, _ string, running bool) error {
	report := state.ReportContainer{
		ID: ctid, Host: a.host, Generation: a.w.container().Generation, State: cluster.Starting, Restarted: true,
		Operation: operation,
	}
	if running {
		report.State = cluster.Running
	}
	return a.ask("report", report)
}

func (a *agent) Finish(_ context.Context, op string, r cluster.MoveResult) error {
	return a.ask("finish", state.FinishMigration{Operation: op, Result: r, At: time.Unix(9, 0)})
}

// newLayer names the image of a private layer, in a directory of its own.
func newLayer(t *testing.T) string { return entry.Layer(t.TempDir()) }

// hostOf returns a Host whose roles are all those that a fake has.
func hostOf(fake any) Host {
	h := Host{
		Lifecycle: fake.(Lifecycle), Inspector: fake.(Inspector), Destroyer: fake.(Destroyer), Scanner: fake.(Scanner),
		Freezer: fake.(Freezer), Checkpointer: fake.(Checkpointer), Restorer: fake.(Restorer),
		DiskChecker: fake.(DiskChecker), SealOf: changes.SealOf,
	}
	h.Packets, _ = fake.(PacketBuffer)
	h.Snapshots, _ = fake.(SnapshotStore)
	return h
}
