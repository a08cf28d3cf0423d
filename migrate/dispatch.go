package migrate

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// workFor returns what this host must do for an unclaimed operation, or nil. A source that has started has work even if
// the operation is final: an abort that it has not acted on leaves the container frozen.
func (mgr *Manager) workFor(op *cluster.Operation) func(context.Context, *cluster.Operation) {
	switch mgr.name {
	case op.From:
		if op.Status == cluster.OpCommitted || mgr.hasMarker(op) {
			return mgr.recoverSource
		}
		if !op.Final() {
			return mgr.runSource
		}
	case op.To:
		if op.Status == cluster.OpCommitted {
			return mgr.recoverTarget
		}
		if !op.Final() && mgr.target.HasJournal(op.ID) {
			return mgr.recoverTarget
		}
	}
	return nil
}

// sourceMarker returns the path of the file that exists while this host works on an operation as its source.
func (mgr *Manager) sourceMarker(op *cluster.Operation) string {
	return filepath.Join(mgr.source.Dir, op.ID+".source")
}

func (mgr *Manager) hasMarker(op *cluster.Operation) bool {
	f, err := mgr.source.Disk.Open(mgr.sourceMarker(op), os.O_RDONLY, 0)
	if err != nil {
		return false
	}
	f.Close()
	return true
}

func (mgr *Manager) writeMarker(op *cluster.Operation) error {
	if mgr.source.FreeInodes != nil {
		mgr.source.FreeInodes()
	}
	f, err := mgr.source.Disk.Open(mgr.sourceMarker(op), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("failed to record the start of the migration: %w", err)
	}
	return f.Close()
}

func (mgr *Manager) runSource(ctx context.Context, op *cluster.Operation) {
	mgr.asSource(ctx, op, func(ctx context.Context, op *cluster.Operation, spec runtime.Spec) error {
		if err := mgr.writeMarker(op); err != nil {
			return mgr.source.Resolve(ctx, op, spec, err)
		}
		if err := mgr.source.Hook.at(FailpointSourceMarked, op.ID); err != nil {
			return mgr.source.Resolve(ctx, op, spec, err)
		}
		if mgr.agent.RestartDue(op.Container) {
			return mgr.source.Resolve(ctx, op, spec,
				errors.New("the container is about to be restarted, or has just slept or woken; migrate it again"))
		}
		return mgr.source.Run(ctx, op, spec)
	})
}

func (mgr *Manager) recoverSource(ctx context.Context, op *cluster.Operation) {
	mgr.log.Info("recovering an outgoing migration", "operation", op.ID, "container", op.Container)
	mgr.asSource(ctx, op, mgr.source.Recover)
}

// asSource calls do, and then retries recovery until the outcome is applied on this host.
func (mgr *Manager) asSource(
	ctx context.Context, op *cluster.Operation, do func(context.Context, *cluster.Operation, runtime.Spec) error,
) {
	log := mgr.log.With("operation", op.ID, "container", op.Container, "from", op.From, "to", op.To)
	for {
		spec, err := mgr.sourceSpec(op)
		if err == nil {
			err = do(ctx, op, spec)
		}
		if ctx.Err() != nil {
			return // the next agent takes over
		}
		if err == nil || !errors.Is(err, ErrRecoveryNeeded) {
			log.Info("outgoing migration ended", "error", err)
			mgr.end(op)
			return
		}
		log.Error("failed to apply the outcome of a migration", "error", err)
		do = mgr.source.Recover
		if wait.Sleep(ctx, recoverInterval) != nil {
			return
		}
	}
}

func (mgr *Manager) sourceSpec(op *cluster.Operation) (runtime.Spec, error) {
	ct := mgr.agent.State().Container(op.Container)
	if ct == nil {
		return runtime.Spec{}, fmt.Errorf("container %d no longer exists", op.Container)
	}
	spec, err := mgr.source.Spec(ct)
	if err != nil {
		return spec, fmt.Errorf("%w: %w", ErrRecoveryNeeded, err)
	}
	return spec, nil
}

// end records that the source has finished an operation.
func (mgr *Manager) end(op *cluster.Operation) {
	mgr.done(op)
	if err := mgr.source.Disk.RemoveAll(mgr.sourceMarker(op)); err != nil {
		mgr.log.Warn("failed to remove the marker of a finished migration", "operation", op.ID, "error", err)
	}
}

// recoverTarget retries until it succeeds, because after a commit no other host can run the container.
func (mgr *Manager) recoverTarget(ctx context.Context, op *cluster.Operation) {
	log := mgr.log.With("operation", op.ID, "container", op.Container, "from", op.From, "to", op.To)
	log.Info("recovering an incoming migration")
	for ctx.Err() == nil {
		err := mgr.tryRecoverTarget(ctx, op)
		if err == nil {
			mgr.done(op)
			return
		}
		log.Error("failed to recover an incoming migration", "error", err)
		_ = wait.Sleep(ctx, recoverInterval)
	}
}

// recoverInterval is the delay between recovery attempts.
const recoverInterval = time.Second

func (mgr *Manager) tryRecoverTarget(ctx context.Context, op *cluster.Operation) error {
	_, ct, err := mgr.target.Coordinator.Read(ctx, op.ID)
	if err != nil {
		return err
	}
	spec, err := mgr.target.Spec(ctx, ct)
	if err != nil {
		return err
	}
	return mgr.target.Recover(ctx, op, spec)
}
