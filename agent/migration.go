package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate"
	"github.com/vzcluster/vzcluster/migrate/memory"
	"github.com/vzcluster/vzcluster/runtime"
)

// MigrationEngine is what migrations need of this host's kernel besides Engine; runtime/engine implements it.
type MigrationEngine interface {
	migrate.SourceHost
	migrate.TargetHost
	migrate.LayerStore
	migrate.Holder
	migrate.Replayer
	migrate.Counter
	migrate.UsageReader
	migrate.Keeper
	migrate.DiskHost
	EndSessions(ctx context.Context, id int) error
	// Facts says what this host is like, Room what it has left, Need what a container takes with it.
	Facts() (runtime.Facts, error)
	Room() (runtime.Room, error)
	Need(s runtime.Spec, volumes ...string) (runtime.Need, error)
	// CheckIdentity returns why this host could not give a container's files their device and inode numbers.
	CheckIdentity(want runtime.Identity, digest string) error
	// Ready says what of this host's network is in the way of a container that comes, "" for nothing.
	Ready(ctx context.Context, nics []runtime.NIC) (string, error)
}

// mover carries out this host's part of migrations: it implements Migrator with package migrate.
type mover struct {
	a      *Agent
	engine MigrationEngine
	moves  *migrate.Mover
	shelf  *migrate.Shelf
	board  *migrate.Board
	pace   *pace
}

// NewMigrator makes a Migrator out of the host's engine. Hook may be nil; tests fail steps with it.
func NewMigrator(engine MigrationEngine, hook migrate.Hook) func(*Agent) Migrator {
	return func(a *Agent) Migrator {
		dir := filepath.Join(a.Config().DataDir, "migrations")
		l := &migrate.ClusterLedger{Host: a.Name(), Cluster: a}
		keep := a.Config().Keep
		shelf := &migrate.Shelf{Store: engine, For: time.Duration(keep.Minutes) * time.Minute, Disk: int64(keep.Disk), Log: a.Log()}
		mv, disk := &mover{a: a, engine: engine, shelf: shelf, board: &migrate.Board{}, pace: newPace(a.moveRate)}, hook.Disk(migrate.LocalDisk{})
		source := &migrate.Source{
			Host: scripted{engine, a}, Ledger: l, Copy: migrate.Blocks{Host: engine}, Memory: func() migrate.Memory { return memory.NewReader(a.Config().SoftDirty) }, Disk: disk, Dir: dir, Hook: hook, Log: a.Log(),
			Dial: mv.dial, Spec: a.Spec, LastMove: func(container int) *cluster.MoveResult { return a.State().LastMove(container) },
		}
		target := &migrate.Target{
			Name: a.Name(), Host: scripted{engine, a}, Ledger: l, Copy: migrate.Blocks{Host: engine}, Memory: openPages, Fill: memory.Filler{}, Disk: disk, Dir: dir, Hook: hook, Log: a.Log(),
			Spec: mv.spec, Record: func(ct *cluster.Container) error { return a.member.Load().data.Receive(ct) },
		}
		source.Before, source.KeepsIdentity = a.beforeMove, a.migrationKeepsIdentity
		source.Answers = func(send *memory.Sender, pids []int) (migrate.Answerer, error) { return memory.NewAnswerer(send, pids) }
		target.Lazy = mv.lazy
		source.Board, target.Fetching = mv.board, mv.fetching
		source.Shelf, target.Shelf, source.KeepMemory = shelf, shelf, mv.keepMemory
		if err := os.RemoveAll(mv.keptDir()); err != nil {
			a.Log().Warn("memory that a former agent has kept cannot be deleted", "error", err)
		}
		source.Offer, source.EndSessions, target.Unfit = mv.Offer, engine.EndSessions, mv.admit
		mv.moves = migrate.NewMover(a, source, target)
		return mv
	}
}

// openPages opens the store for a container's memory below its images folder.
func openPages(images string, charge func(bytes int64) error) (migrate.PageStore, error) {
	return memory.Open(images, charge)
}

// answerTime is how long the source may leave a copy that lacks memory without any.
const answerTime = 20 * time.Second

// lazy starts the guard of a copy that is going to lack memory: if this agent dies first, the guard ends the copy.
func (mv *mover) lazy(container int) (migrate.Bringer, error) {
	guard, err := memory.StartGuard("/proc/self/exe", "memory-guard", mv.a.Config().Runtime.CgroupParent, strconv.Itoa(container))
	if err != nil {
		return nil, err
	}
	return bringer{guard}, nil
}

type bringer struct{ *memory.GuardProcess }

// Begin implements migrate.Bringer.
func (b bringer) Begin(images string, store migrate.PageStore, ask func([]byte), fail func(error)) (migrate.Lacking, error) {
	s, ok := store.(*memory.Store)
	if !ok {
		return nil, errors.New("the source has sent no memory beforehand")
	}
	l, err := memory.Begin(images, memory.LazyNeeds{Store: s, Guard: b.GuardProcess, Ask: ask, Fail: fail, Patience: answerTime})
	if err != nil {
		return nil, errors.Join(err, b.Release())
	}
	return l, nil
}

// keptMemory is memory.Kept with the store that migrate knows.
type keptMemory struct{ *memory.Kept }

func (k keptMemory) Resume(images string, charge func(bytes int64) error) (migrate.PageStore, error) {
	return k.Kept.Resume(images, charge)
}

// keptDir is where memory waits for its container, on the file system of the checkpoints, among which it will be.
// Like the layers that are aside it is deleted when the next agent begins.
func (mv *mover) keptDir() string { return filepath.Join(mv.a.Config().DataDir, "memory") }

// keepMemory keeps the memory of a container that has left, unless this host is being emptied: then it will not be back soon.
func (mv *mover) keepMemory(container int, limit int64, round func(memory.Visit) error) (migrate.KeptMemory, error) {
	if s := mv.a.State(); s != nil && s.Host(mv.a.Name()) != nil && s.Host(mv.a.Name()).State != cluster.HostActive {
		return nil, nil
	}
	dir := filepath.Join(mv.keptDir(), strconv.Itoa(container))
	if err := os.RemoveAll(dir); err != nil {
		return nil, fmt.Errorf("keep memory: %w", err)
	}
	_, free, err := apart(mv.a.Config().DataDir)
	if err != nil {
		return nil, err
	}
	k, err := memory.Keep(dir, min(limit, free/2), round) // a saving must not fill the disk
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return keptMemory{k}, nil
}

func (mv *mover) dial(ctx context.Context, host string) (io.ReadWriteCloser, error) {
	m := mv.a.member.Load()
	conn, err := m.peers.dial(ctx, host, m.addressOf(host), alpnMigrate)
	if err != nil {
		return nil, err
	}
	if err := noticeSilence(conn); err != nil {
		conn.Close()
		return nil, err
	}
	return mv.pace.keep(conn), nil
}

// moveRate is what this host may send for moves: no more than one host may, and all of them together.
func (a *Agent) moveRate() cluster.BitRate {
	p := a.State().Policy()
	if p.HostMoveRate == 0 || p.MoveRate > 0 && p.MoveRate < p.HostMoveRate {
		return p.MoveRate
	}
	return p.HostMoveRate
}

// spec makes a container's specification, and sees to it that its template is here and that reconciliation has let go
// of the container. Data that the migration would overwrite becomes an orphan, unless it is an older copy.
func (mv *mover) spec(ctx context.Context, ct *cluster.Container) (runtime.Spec, error) {
	if err := mv.a.Idle(ctx, ct.ID); err != nil {
		return runtime.Spec{}, err
	}
	if ct.Host != mv.a.Name() {
		var volumes []string
		if op := mv.a.State().ActiveMigration(ct.ID); op != nil && op.Status == cluster.OpRunning && op.To == mv.a.Name() {
			volumes = op.Volumes
		}
		if err := mv.a.member.Load().data.MakeRoom(ctx, ct, volumes); err != nil {
			return runtime.Spec{}, err
		}
	}
	if err := mv.a.EnsureTemplate(ctx, ct.Digest); err != nil {
		return runtime.Spec{}, err
	}
	return mv.a.Spec(ct)
}

// Run implements Migrator.
func (mv *mover) Run(ctx context.Context) error { return mv.moves.Run(ctx) }

// Handle implements Migrator.
func (mv *mover) Handle(conn net.Conn, peer string) {
	if err := noticeSilence(conn); err != nil {
		mv.a.Log().Warn("a migration stream would notice late that its source is lost", "error", err)
	}
	mv.moves.Handle(mv.a.member.Load().ctx, conn, peer)
}

// Kept implements Migrator.
func (mv *mover) Kept() []api.KeptLayer {
	kept := []api.KeptLayer{}
	for _, k := range mv.shelf.Kept() {
		kept = append(kept, api.KeptLayer{Container: k.Container, Disk: k.Disk, Since: k.Since})
	}
	return kept
}

// Calm implements Migrator.
func (mv *mover) Calm() func(do func()) bool { return mv.moves.Calm() }

// Busy implements Migrator.
func (mv *mover) Busy(container int) bool { return mv.moves.Busy(container) }

// RestartDue implements migrate.Agent.
func (a *Agent) RestartDue(container int) bool { return a.member.Load().rec.restartDue(container) }

// Poke implements migrate.Agent.
func (a *Agent) Poke(container int) {
	if m := a.member.Load(); m != nil {
		m.rec.poke(container)
		m.survey.hurry(container) // after a migration that failed
	}
}

// migrationKeepsIdentity returns the predicate that says which files keep st_dev and st_ino in a live migration from
// this host to target. Target "" asks about every other host, for the verdict that MOVABLE shows and plans use.
//
// Hosts that share a kernel cannot have the same device number at once. The answer relies on gossip; before the
// checkpoint is used, the target confirms it.
func (a *Agent) migrationKeepsIdentity(target string) runtime.KeepsIdentity {
	m := a.member.Load()
	if m == nil {
		return nil
	}
	for _, h := range m.store.State().Hosts() {
		if h.Name != m.name && (target == "" || target == h.Name) && m.gossip.MetaOf(h.Name).Kernel == runtime.KernelID() {
			return nil
		}
	}
	return runtime.CheckpointKeepsIdentity
}

// Check implements Migrator.
func (mv *mover) Check(ctx context.Context, id int, keeps runtime.KeepsIdentity) (api.Verdict, error) {
	var want runtime.Spec
	if m := mv.a.member.Load(); m != nil {
		if c := m.store.State().Container(id); c != nil {
			want.Folders, want.Nesting = foldersOf(c), slices.Contains(c.Features, cluster.FeatureNesting)
		}
	}
	found, scan, err := migrate.Look(ctx, func() (runtime.Scan, error) { return mv.engine.Scan(id) }, want, keeps)
	if errors.Is(err, runtime.ErrNotRunning) {
		return api.Verdict{OK: true, Blockers: []api.Blocker{}}, nil // there is nothing that could be in the way
	}
	if err != nil {
		return api.Verdict{}, err
	}
	return api.Verdict{OK: len(found) == 0, Blockers: append([]api.Blocker{}, found...), Notes: migrate.Notes(scan)}, nil
}
