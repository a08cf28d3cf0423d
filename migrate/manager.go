package migrate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Agent is the part of the host's agent that a Manager uses.
type Agent interface {
	// State returns this host's replica of the cluster state, which may be stale.
	State() *state.State
	// Changed returns a channel that is closed at the next change of State.
	Changed() <-chan struct{}
	// Lock takes the lock of an operation's container, unless another migration holds it. The reconciler skips the
	// container until unlock is called.
	Lock(op *cluster.Operation) (unlock func(), ok bool)
	// Quiesce waits until neither the reconciler nor a request is acting on the container.
	Quiesce(ctx context.Context, container int) error
	// RestartDue reports whether the container is about to be restarted, or the leader chose the mode for a state that
	// the container has left.
	RestartDue(container int) bool
	// Enqueue tells the reconciler that the container is no longer busy.
	Enqueue(container int)
}

// Manager runs this host's side of all migrations, including those that a previous agent left unfinished. It works on
// one operation per container at a time.
type Manager struct {
	// Cluster is told which ended migrations this host no longer needs. If it is nil, the cluster keeps them all.
	Cluster Cluster

	name   string
	agent  Agent
	source *Source
	target *Target
	log    *slog.Logger

	settling atomic.Bool // a commit of settle is under way

	mu       sync.Mutex
	claimed  map[string]func() // unlocks the container, by operation in progress
	swept    map[string]bool   // final operations whose files were removed
	finished map[string]bool   // operations that are done here but not yet final in the replica
	awaited  map[string]bool   // outgoing operations whose start is timed; only Run uses it
	released chan struct{}     // closed and replaced when an operation is released
}

// NewManager returns the Manager of the host target.Name. Source and target must have the same Disk and Dir.
func NewManager(a Agent, source *Source, target *Target) *Manager {
	source.aborts = aborts{a}
	target.aborts = aborts{a}
	return &Manager{
		name: target.Name, agent: a, source: source, target: target, log: target.Log,
		claimed: map[string]func(){}, swept: map[string]bool{}, finished: map[string]bool{},
		awaited: map[string]bool{}, released: make(chan struct{}),
	}
}

// Run starts or recovers unclaimed migrations whenever the replica changes, until ctx is done.
func (mgr *Manager) Run(ctx context.Context) error {
	if err := mgr.source.Disk.MkdirAll(mgr.source.Dir, 0o700); err != nil {
		return fmt.Errorf("failed to create the directory for migrations: %w", err)
	}
	var all sync.WaitGroup
	defer all.Wait()
	for {
		changed := mgr.agent.Changed()
		state := mgr.agent.State()
		mgr.mu.Lock() // drop operations that have left the state
		released := mgr.released
		remembered := len(mgr.swept)
		maps.DeleteFunc(mgr.swept, func(id string, _ bool) bool { return state.Operation(id) == nil })
		mgr.source.Progress.prune(func(id string) bool { return state.Operation(id) != nil })
		forgotten := len(mgr.swept) < remembered
		mgr.mu.Unlock()
		if forgotten {
			mgr.pruneLogs(state)
		}
		mgr.limitStarts(ctx, state)
		for _, op := range state.Operations() {
			switch {
			case op.Kind != cluster.OpMigrate, op.From != mgr.name && op.To != mgr.name:
			case mgr.workFor(op) != nil:
				if mgr.claim(op) {
					all.Go(func() {
						defer mgr.release(op)
						mgr.confirmAndRun(ctx, op)
					})
				}
			case op.Final():
				mgr.removeFiles(ctx, op)
			}
		}
		mgr.settle(ctx, state)
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-released:
		}
	}
}

// confirmAndRun reads the operation from the leader before it works on it. The replica may show a finished operation as
// active, especially after a restart.
func (mgr *Manager) confirmAndRun(ctx context.Context, op *cluster.Operation) {
	if op.To == mgr.name { // first: Quiesce could block on a copy that a previous agent's CRIU still traces
		_ = mgr.target.Host.WaitForCRIU(ctx, mgr.target.imagesOf(op.ID)) // recovery repeats this and handles the error
	}
	now, err := mgr.source.Confirm(ctx, op)
	if err != nil || mgr.agent.Quiesce(ctx, op.Container) != nil {
		return // the agent is shutting down
	}
	if now == nil { // the container was deleted; the reconciler removes what is left
		mgr.end(op)
		return
	}
	if work := mgr.workFor(now); work != nil {
		work(ctx, now)
	} else {
		mgr.end(op)
	}
}

// Handle serves one migration stream. The caller must have authenticated peer.
func (mgr *Manager) Handle(ctx context.Context, conn io.ReadWriteCloser, peer string) {
	var op *cluster.Operation // set once claimed
	err := mgr.target.Serve(ctx, conn, peer, func(operation string) error {
		known := mgr.agent.State().Operation(operation)
		if known == nil {
			return fmt.Errorf("unknown operation %s: %w", operation, cluster.ErrNotFound)
		}
		if err := mgr.awaitClaim(ctx, known); err != nil {
			return err
		}
		op = known
		return nil
	})
	if err != nil {
		mgr.log.Error("incoming migration failed", "from", peer, "error", err)
	}
	if op == nil {
		return
	}
	if err == nil {
		mgr.done(op) // before release, or Run would pick it up again
	}
	mgr.release(op)
}

// cleanUpTimeout is how long an incoming migration waits for the end of an earlier one of the same container.
const cleanUpTimeout = 5 * time.Minute

// awaitClaim claims an operation, and waits while an earlier migration holds the container's lock. That migration is
// final in the cluster before this host has flushed or removed its copy.
func (mgr *Manager) awaitClaim(ctx context.Context, op *cluster.Operation) error {
	late := time.NewTimer(cleanUpTimeout)
	defer late.Stop()
	for {
		mgr.mu.Lock()
		released := mgr.released
		duplicate := mgr.claimed[op.ID] != nil || mgr.finished[op.ID]
		mgr.mu.Unlock()
		if duplicate {
			return fmt.Errorf("operation %s is already in progress", op.ID)
		}
		if mgr.claim(op) {
			return nil
		}
		select {
		case <-released:
		case <-late.C:
			return fmt.Errorf("the cleanup after an earlier migration of container %d has not ended within %s; "+
				"check the disk of this host, and try again", op.Container, cleanUpTimeout)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// claim reserves an operation and reports whether it succeeded.
func (mgr *Manager) claim(op *cluster.Operation) bool {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	if mgr.finished[op.ID] {
		return false
	}
	unlock, ok := mgr.agent.Lock(op)
	if ok {
		mgr.claimed[op.ID] = unlock
	}
	return ok
}

// release gives up a claim. Run picks up any remaining work.
func (mgr *Manager) release(op *cluster.Operation) {
	mgr.mu.Lock()
	mgr.claimed[op.ID]()
	delete(mgr.claimed, op.ID)
	close(mgr.released)
	mgr.released = make(chan struct{})
	mgr.mu.Unlock()
	mgr.agent.Enqueue(op.Container)
}

// done records that this process has finished an operation, which the replica may not show yet.
func (mgr *Manager) done(op *cluster.Operation) {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	mgr.finished[op.ID] = true
}

// removeFiles removes the files of a final operation. If the operation ended while the agent was down, they include a
// checkpoint as large as the container's memory.
func (mgr *Manager) removeFiles(ctx context.Context, op *cluster.Operation) {
	mgr.mu.Lock()
	delete(mgr.finished, op.ID)
	keep := mgr.claimed[op.ID] != nil || mgr.swept[op.ID]
	if !keep {
		mgr.swept[op.ID] = true
	}
	mgr.mu.Unlock()
	if keep {
		return
	}
	images := mgr.source.imagesOf(op.ID)
	err := mgr.source.Host.WaitForCRIU(ctx, images)
	err = errors.Join(err, RemoveFiles(mgr.source.Disk, filepath.Dir(images), op.ID))
	if err != nil {
		mgr.log.Warn("failed to remove the files of a migration", "operation", op.ID, "error", err)
	}
}
