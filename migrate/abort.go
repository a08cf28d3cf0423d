package migrate

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// The leader or one of the two hosts ends a migration by committing its abort. The state accepts that
// only before the commit. Each host then interrupts its current step, and rolls back as after a failure.

// aborts finds the aborts of migrations in the replica. The zero value finds none.
type aborts struct{ agent Agent }

// follow calls interrupt once an operation is aborted, unless ctx is done first. A stale replica only delays that.
func (a aborts) follow(ctx context.Context, operation string, interrupt func()) {
	for a.agent != nil {
		changed := a.agent.Changed()
		if op := a.agent.State().Operation(operation); op != nil && outcomeOf(op) == Aborted {
			interrupt()
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// refuse aborts a migration that is held up. That releases its container in the cluster, also if the step never ends.
func (src *Source) refuse(ctx context.Context, op *cluster.Operation, cause error) {
	reason := fmt.Errorf("%w: %w", ErrRefused, cause)
	_, _ = retryUntilKnown(ctx, func() (Outcome, error) { return src.Coordinator.Abort(ctx, op.ID, reason) })
}

// limitStarts refuses the outgoing migrations that earlier work on their container keeps from starting for
// cleanUpTimeout.
func (mgr *Manager) limitStarts(ctx context.Context, s *state.State) {
	maps.DeleteFunc(mgr.awaited, func(id string, _ bool) bool { return s.Operation(id) == nil })
	for _, op := range s.Operations() {
		outgoing := op.Kind == cluster.OpMigrate && op.From == mgr.name
		if !outgoing || op.Status != cluster.OpRunning || mgr.awaited[op.ID] {
			continue
		}
		mgr.awaited[op.ID] = true
		time.AfterFunc(cleanUpTimeout, func() {
			now := mgr.agent.State().Operation(op.ID)
			running := now != nil && now.Status == cluster.OpRunning
			if running && ctx.Err() == nil && !mgr.hasMarker(op) {
				mgr.source.refuse(ctx, op, fmt.Errorf("%s has been busy with container %d for %s; try again later, "+
					"or end that work with 'vzcluster stop --force %[2]d'", mgr.name, op.Container, cleanUpTimeout))
			}
		})
	}
}
