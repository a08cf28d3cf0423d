package migrate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"sync"

	"github.com/vzcluster/vzcluster/cluster"
)

// Agent is the part of the host's agent that a Manager uses.
type Agent interface {
	// State returns this host's replica of the cluster state, which may be stale.
	State() *cluster.State
	// Changed returns a channel that is closed at the next change of State.
	Changed() <-chan struct{}
	// Idle waits until the reconciler is not acting on the container. The reconciler then skips the container as long
	// as the replica shows its migration.
	Idle(ctx context.Context, container int) error
	// RestartDue reports whether the container runs here and is about to be restarted.
	RestartDue(container int) bool
	// Poke tells the reconciler that the container is no longer busy.
	Poke(container int)
}

// Manager runs this host's side of all migrations, including those that a previous agent left unfinished. It works on
// one operation per container at a time.
type Mover struct {
	name   string
	agent  Agent
	source *Source
	target *Target
	log    *slog.Logger

	mu    sync.Mutex
	busy  map[int]string  // container -> operation in progress
	laden tally           // migrations with volumes
	swept map[string]bool // final operations whose files were removed
	over  map[string]bool // operations that are done here but not yet final in the replica
	wake  chan struct{}   // signaled when an operation is released
}

// NewManager returns the Manager of the host target.Name. Source and target must have the same Disk and Dir.
func NewMover(a Agent, source *Source, target *Target) *Mover {
	return &Mover{
		name: target.Name, agent: a, source: source, target: target, log: target.Log,
		busy: map[int]string{}, swept: map[string]bool{}, over: map[string]bool{}, wake: make(chan struct{}, 1),
	}
}

// Run starts or recovers unclaimed migrations whenever the replica changes, until ctx is done.
func (mv *Mover) Run(ctx context.Context) error {
	if err := mv.source.Disk.MkdirAll(mv.source.Dir, 0o700); err != nil {
		return fmt.Errorf("failed to create the directory for migrations: %w", err)
	}
	var all sync.WaitGroup
	defer all.Wait()
	if shelf := mv.source.Shelf; shelf != nil {
		all.Go(func() {
			shelf.Run(ctx, func(container int) bool { return mv.agent.State().Container(container) != nil })
		})
	}
	for {
		changed, state := mv.agent.Changed(), mv.agent.State()
		mv.mu.Lock() // drop operations that have left the state
		remembered := len(mv.swept)
		maps.DeleteFunc(mv.swept, func(id string, _ bool) bool { return state.Operation(id) == nil })
		mv.source.Board.forget(func(id string) bool { return state.Operation(id) != nil })
		forgotten := len(mv.swept) < remembered
		mv.mu.Unlock()
		if forgotten {
			mv.pruneLogs(state)
		}
		for _, op := range state.Operations() {
			switch {
			case op.Kind != cluster.OpMigrate:
			case mv.workFor(op) != nil:
				if mv.claim(op) {
					all.Go(func() {
						defer mv.release(op)
						mv.confirmed(ctx, op)
					})
				}
			case op.Final():
				mv.forget(ctx, op)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-mv.wake:
		}
	}
}

// confirmAndRun reads the operation from the leader before it works on it. The replica may show a finished operation as
// active, especially after a restart.
func (mv *Mover) confirmed(ctx context.Context, op *cluster.Operation) {
	if op.To == mv.name { // first: Idle could block on a copy that a previous agent's CRIU still traces
		_ = mv.target.Host.Settle(ctx, mv.target.imagesOf(op.ID)) // recovery repeats this and handles the error
	}
	now, err := mv.source.Confirm(ctx, op)
	if err != nil || mv.agent.Idle(ctx, op.Container) != nil {
		return // the agent is shutting down
	}
	if now == nil { // the container was deleted; the reconciler removes what is left
		mv.end(op)
		return
	}
	if work := mv.workFor(now); work != nil {
		work(ctx, now)
	} else {
		mv.end(op)
	}
}

// Handle serves one migration stream. The caller must have authenticated peer.
func (mv *Mover) Handle(ctx context.Context, conn io.ReadWriteCloser, peer string) {
	var op *cluster.Operation // set once claimed
	err := mv.target.Serve(ctx, conn, peer, func(operation string) error {
		known := mv.agent.State().Operation(operation)
		if known == nil || !mv.claim(known) {
			return fmt.Errorf("operation %s is already in progress", operation)
		}
		op = known
		return nil
	})
	if err != nil {
		mv.log.Error("incoming migration failed", "from", peer, "error", err)
	}
	if op == nil {
		return
	}
	if err == nil {
		mv.done(op) // before release, or Run would pick it up again
	}
	mv.release(op)
}

// claim reserves an operation and reports whether it succeeded. A container has one claim at a time, so that an earlier
// operation cannot thaw what a later one froze.
func (mv *Mover) claim(op *cluster.Operation) bool {
	mv.mu.Lock()
	defer mv.mu.Unlock()
	if _, taken := mv.busy[op.Container]; taken || mv.over[op.ID] {
		return false
	}
	mv.busy[op.Container] = op.ID
	if len(op.Volumes) > 0 {
		mv.laden.begun++
	}
	return true
}

// release gives up a claim. Run picks up any remaining work.
func (mv *Mover) release(op *cluster.Operation) {
	mv.mu.Lock()
	delete(mv.busy, op.Container)
	if len(op.Volumes) > 0 {
		mv.laden.ended++
	}
	mv.mu.Unlock()
	mv.agent.Poke(op.Container)
	select {
	case mv.wake <- struct{}{}:
	default:
	}
}

// done records that this process has finished an operation, which the replica may not show yet.
func (mv *Mover) done(op *cluster.Operation) {
	mv.mu.Lock()
	defer mv.mu.Unlock()
	mv.over[op.ID] = true
}

// removeFiles removes the files of a final operation. If the operation ended while the agent was down, they include a
// checkpoint as large as the container's memory.
func (mv *Mover) forget(ctx context.Context, op *cluster.Operation) {
	mv.mu.Lock()
	delete(mv.over, op.ID)
	keep := mv.busy[op.Container] == op.ID || mv.swept[op.ID]
	if !keep {
		mv.swept[op.ID] = true
	}
	mv.mu.Unlock()
	if keep {
		return
	}
	images := mv.source.imagesOf(op.ID)
	err := mv.source.Host.Settle(ctx, images)
	for _, left := range []string{images, images + ".json", images + ".json.new", images + ".source"} {
		err = errors.Join(err, mv.source.Disk.RemoveAll(left))
	}
	if err != nil {
		mv.log.Warn("failed to remove the files of a migration", "operation", op.ID, "error", err)
	}
}

// claimCount counts claims since the process started.
type tally struct{ begun, ended int }

// IdleGuard returns a function that calls do only if no volume migration has run since IdleGuard was called. It reports
// whether do ran. No migration starts while do runs.
func (mv *Mover) Calm() func(do func()) bool {
	mv.mu.Lock()
	defer mv.mu.Unlock()
	was := mv.laden
	return func(do func()) bool {
		mv.mu.Lock()
		defer mv.mu.Unlock()
		if was.begun != was.ended || mv.laden != was {
			return false
		}
		do()
		return true
	}
}

// Busy reports whether this host is working on a migration of the container.
func (mv *Mover) Busy(container int) bool {
	mv.mu.Lock()
	defer mv.mu.Unlock()
	_, busy := mv.busy[container]
	return busy
}
