package agenttest

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/worker/migrator"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/migrate"
	"github.com/vzcluster/vzcluster/runtime"
)

// Mover replaces the migrations of a Cluster.
type Mover interface {
	// Migrate runs on the source. It also gets the unfinished migrations of a former agent, and must finish or abort
	// each.
	Migrate(ctx context.Context, source *migrator.Host, op *cluster.Operation)
}

// fakeMigrator commits every migration immediately. The source copies the container to the target's fake kernel. The
// options of Cluster describe its functions.
type fakeMigrator struct {
	a              *migrator.Host
	engines        *sync.Map
	fail           func(op *cluster.Operation) string
	targetBlockers func(c *cluster.Container, o migrate.SourceInfo) []migrate.Blocker
	sourceBlockers func(id int) []api.Blocker
	mover          Mover
}

func (f *fakeMigrator) engine(host string) *Engine {
	e, _ := f.engines.Load(host)
	return e.(*Engine)
}

func (f *fakeMigrator) Run(ctx context.Context) error {
	engine := f.engine(f.a.Config.Name)
	engine.agent.Store(f.a)
	defer engine.agent.Store(nil)
	begun := map[string]bool{}
	var all sync.WaitGroup
	defer all.Wait()
	for {
		changed := f.a.Changed()
		s := f.a.State()
		for _, op := range s.Operations() {
			outgoing := op.Kind == cluster.OpMigrate && op.From == f.a.Config.Name
			resumable := f.mover != nil && !op.Final()
			due := op.Status == cluster.OpRunning || resumable
			if outgoing && due && !begun[op.ID] {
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
	if f.mover != nil {
		f.mover.Migrate(ctx, f.a, op)
		return
	}
	from := f.engine(op.From)
	to := f.engine(op.To)
	running := from.Runs(op.Container)
	spec := from.Spec(op.Container)
	to.AwaitTarget(ctx, op)
	if to.receive(f.a.State(), op, from) != nil {
		return
	}
	spec.Mounted = nil // it belongs to the source's agent
	if _, err := f.a.Store.Commit(ctx, state.CommitMigration{Operation: op.ID}); err != nil {
		return
	}
	result := cluster.MoveResult{From: op.From, To: op.To, Mode: op.Mode, DowntimeMS: 42}
	if running {
		_ = from.Destroy(ctx, op.Container)
		if err := to.Start(ctx, spec); errors.Is(err, ErrNoInit) {
			result.StartFailure = err.Error()
		}
	}
	_, _ = f.a.Store.Commit(ctx, state.FinishMigration{Operation: op.ID, At: time.Now(), Result: result})
}

// ErrNoInit is an Engine.StartErr that a migration reports in its result.
var ErrNoInit = errors.New("it has no init")

// Agent returns the migrator's view of the agent that uses this engine, or nil while that agent is down.
func (e *Engine) Agent() *migrator.Host { return e.agent.Load() }

// AwaitTarget waits, like a real target, until this host's reconciler knows the migration and has ended its last step.
// That step may delete the data of an earlier stay. The wait is bounded, because tests also stall targets.
func (e *Engine) AwaitTarget(ctx context.Context, op *cluster.Operation) {
	target := e.Agent()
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

func (f *fakeMigrator) CachedLayers() []api.CachedLayer { return f.a.CachedLayers() }

func (f *fakeMigrator) Probe(context.Context, string) (float64, error) { return 100 << 20, nil }

func (f *fakeMigrator) Handle(_ context.Context, conn net.Conn, peer string) {
	_, _ = io.WriteString(conn, "from "+peer)
	conn.Close()
}

func (f *fakeMigrator) SourceInfo(id int, live bool) (migrate.SourceInfo, error) {
	return migrate.SourceInfo{
		Level: cluster.CurrentLevel, Host: f.a.Config.Name, Live: live,
		Need: runtime.Requirements{Capacity: runtime.Capacity{RAM: int64(id)}},
	}, nil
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

func (f *fakeMigrator) Check(_ context.Context, id int, _ string) (api.PreflightResult, error) {
	v := api.PreflightResult{OK: id%2 == 1, Blockers: []api.Blocker{}, KernelNeeds: "mseal"}
	if f.sourceBlockers != nil {
		v.Blockers = f.sourceBlockers(id)
		v.OK = len(v.Blockers) == 0
	}
	return v, nil
}
