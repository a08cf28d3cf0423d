package migrate

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Cluster gives a ClusterCoordinator access to the replicated state. Any error other than a refusal of package cluster
// means that the result is unknown.
type Cluster interface {
	// Commit commits a command through the leader and returns its result.
	Commit(ctx context.Context, c state.Command) (any, error)
	// Read returns a container as the leader sees it after a barrier.
	Read(ctx context.Context, container int) (*cluster.Container, error)
	// State returns this host's replica, which may be stale.
	State() *state.State
	// Changed returns a channel that is closed at the next change of State.
	Changed() <-chan struct{}
}

// ClusterCoordinator implements Coordinator with commands and reads that go to the leader.
type ClusterCoordinator struct {
	Host    string // name of this host
	Cluster Cluster
}

// requestTimeout limits one request to the leader. Callers retry until they get an answer.
const requestTimeout = 3 * time.Second

// Commit implements Coordinator.
func (l *ClusterCoordinator) Commit(ctx context.Context, operation string) (Outcome, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, err := l.Cluster.Commit(ctx, state.CommitMigration{Operation: operation})
	if err == nil {
		return Committed, nil
	}
	if errors.Is(err, cluster.ErrStale) || errors.Is(err, cluster.ErrNotFound) { // it can never be committed, so end it
		return l.Abort(ctx, operation, err)
	}
	return Undecided, err
}

// Abort implements Coordinator.
func (l *ClusterCoordinator) Abort(ctx context.Context, operation string, cause error) (Outcome, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	reason := runtime.Explain(errors.New(cause.Error()), l.Host) // like an error of the other host
	isFault := reason != cause.Error()                           // such as a full disk
	_, err := l.Cluster.Commit(ctx, state.AbortMigration{
		Operation: operation, Reason: reason, Refused: errors.Is(cause, ErrRefused) && !isFault,
		At:                time.Now().UTC(),
		CheckpointFailure: runtime.CheckpointFailure(reason),
	})
	if err == nil {
		return Aborted, nil
	}
	if errors.Is(err, cluster.ErrStale) { // an abort is stale only after the commit
		return Committed, nil
	}
	return Undecided, err
}

// Read implements Coordinator. It derives the operation's status from the container: the operation holds the
// container's lock until it is final, and a commit increases the generation.
func (l *ClusterCoordinator) Read(
	ctx context.Context, operation string,
) (*cluster.Operation, *cluster.Container, error) {
	op, err := l.record(ctx, operation)
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	ct, err := l.Cluster.Read(ctx, op.Container)
	if err != nil {
		return nil, nil, err
	}
	now := *op
	handedOver := ct.Generation > op.Generation && ct.HA.TakenOver != op.Generation+1 // a failover increases it too
	switch {
	case ct.Operation == op.ID && handedOver:
		now.Status = cluster.OpCommitted
	case ct.Operation == op.ID:
		now.Status = cluster.OpRunning
	case handedOver:
		now.Status = cluster.OpDone
	default:
		now.Status = cluster.OpAborted
	}
	return &now, ct, nil
}

// replicaTimeout limits the wait for an operation to reach this host's replica. After a host was down, the leader of
// hashicorp/raft 1.8 pauses for up to 10.24 s before it sends the log again, although heartbeats resume at once.
const replicaTimeout = 20 * time.Second

// record waits until the replica contains the operation. The status in the result may be stale.
func (l *ClusterCoordinator) record(ctx context.Context, operation string) (*cluster.Operation, error) {
	ctx, cancel := context.WithTimeout(ctx, replicaTimeout)
	defer cancel()
	for {
		changed := l.Cluster.Changed()
		if op := l.Cluster.State().Operation(operation); op != nil {
			return op, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, fmt.Errorf(
				"operation %s is %w in this host's copy of the cluster state; check 'vzcluster status'",
				operation, cluster.ErrNotFound)
		}
	}
}

// Restarted implements Coordinator.
func (l *ClusterCoordinator) Restarted(ctx context.Context, operation string, running bool) error {
	op, ct, err := l.Read(ctx, operation)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	report := state.ReportContainer{
		ID: ct.ID, Host: l.Host, Generation: ct.Generation, State: cluster.Starting, Restarted: true, Operation: op.ID,
		Detail: fmt.Sprintf("restarted from disk after a failure in the migration from %s to %s", op.From, op.To),
	}
	if running {
		report.State = cluster.Running
	}
	_, err = l.Cluster.Commit(ctx, report)
	return err
}

// Finish implements Coordinator.
func (l *ClusterCoordinator) Finish(ctx context.Context, operation string, result cluster.MoveResult) error {
	if l.Cluster.State().Level() < state.PausesLevel { // a report cannot raise the level
		result.WriteWaitMS = 0
		result.StartFailure = ""
	}
	for {
		err := l.finish(ctx, operation, result)
		refused := errors.Is(err, cluster.ErrStale) || errors.Is(err, cluster.ErrNotFound)
		if err == nil || refused || wait.Sleep(ctx, 20*time.Millisecond) != nil {
			return err
		}
	}
}

func (l *ClusterCoordinator) finish(ctx context.Context, operation string, result cluster.MoveResult) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, err := l.Cluster.Commit(ctx, state.FinishMigration{Operation: operation, Result: result, At: time.Now().UTC()})
	return err
}
