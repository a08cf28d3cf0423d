package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// BeginMigration locks a container, reserves capacity on the target, and returns the *Operation. It fails with ErrStale
// if From or Generation is not the owner's.
type BeginMigration struct {
	Operation cluster.Operation `json:"operation"`
}

func (c BeginMigration) apply(s *State) (any, error) {
	op := c.Operation
	if err := s.checkNewOperation(&op, cluster.OpMigrate); err != nil {
		return nil, err
	}
	if op.Mode == "" {
		op.Mode = cluster.ModeLive
	}
	if !slices.Contains(cluster.Modes(), op.Mode) {
		return nil, cluster.Refuse(cluster.ErrInvalid, "invalid migration mode %q; use %s", op.Mode,
			strings.Join(cluster.Modes(), ", "))
	}
	limitsNonLive := op.MaxDowntimeMS > 0 && !cluster.IsLiveMode(op.Mode)
	if op.MaxDowntimeMS < 0 || limitsNonLive {
		return nil, cluster.Refuse(cluster.ErrInvalid, "a downtime limit must be positive and requires a %s migration",
			cluster.ModeLive)
	}
	old, err := s.owned(op.Container, op.From, op.Generation)
	if err != nil {
		return nil, err
	}
	if old.Desired == cluster.WantDestroyed {
		return nil, cluster.Refuse(cluster.ErrConflict, "%s is being destroyed; it cannot be migrated", old.Ref())
	}
	if err := s.checkMayBegin(old, &op); err != nil {
		return nil, err
	}
	if op.To == op.From {
		return nil, cluster.Refuse(cluster.ErrInvalid, "%s is already on %s; choose another host", old.Ref(), op.To)
	}
	if err := s.CheckStorageMove(old, op.To, op.Storage); err != nil {
		return nil, err
	}
	moved := s.InStorage(old, op.Storage)
	if err := cmp.Or(s.checkAdmits(op.To, moved, op.Relief), s.checkNotRestarting(op.From, op.To)); err != nil {
		return nil, err
	}
	op.Volumes = s.MigratingVolumes(old)
	ct := *old
	ct.Operation = op.ID
	s.putOperation(&op)
	s.putContainer(&ct)
	return &op, nil
}

// CommitMigration makes the target the owner, increments the generation, and returns the *Container. It is idempotent,
// and fails with ErrStale after an abort.
type CommitMigration struct {
	Operation string `json:"operation"`
}

func (c CommitMigration) apply(s *State) (any, error) {
	old, err := s.mustOperation(c.Operation, cluster.OpMigrate)
	if err != nil {
		return nil, err
	}
	switch old.Status {
	case cluster.OpCommitted:
		return s.containers.get(old.Container), nil
	case cluster.OpRunning:
	default:
		return nil, cluster.Refuse(cluster.ErrStale,
			"the migration %s of container %d is %s; it can no longer be committed", old.ID, old.Container, old.Status)
	}
	was, err := s.owned(old.Container, old.From, old.Generation)
	if err != nil {
		return nil, err
	}
	if was.Operation != old.ID {
		return nil, cluster.Refuse(cluster.ErrStale, "container %d is no longer locked by migration %s", was.ID, old.ID)
	}
	ct := *was
	op := *old
	s.commitStorage(&ct, &op)
	ct.Host = op.To
	ct.Generation++
	ct.Arrival = cluster.Arrival{Generation: ct.Generation, Epoch: ct.Epoch}
	ct.Lost = "" // it runs on the target, from its memory or from disk
	ct.Preflight = withFailure(ct.Preflight, "")
	if strings.HasPrefix(ct.Detail, failedOverFrom) {
		ct.Detail = ""
	}
	op.Status = cluster.OpCommitted
	if len(op.Volumes) > 0 { // Volumes sorts all volumes of the cluster
		for _, v := range s.Volumes() {
			if slices.Contains(op.Volumes, v.Source) {
				moved := *v
				moved.Generation++
				s.moveVolume(&moved, op.To)
			}
		}
	}
	if err := s.commitDisks(&ct, &op); err != nil {
		return nil, err
	}
	s.putContainer(&ct)
	s.putOperation(&op)
	return &ct, nil
}

// AbortMigration aborts an uncommitted migration and returns the *Operation. It is idempotent, and fails with ErrStale
// after a commit.
type AbortMigration struct {
	Operation string    `json:"operation"`
	Reason    string    `json:"reason"`
	At        time.Time `json:"at"`
	Refused   bool      `json:"refused"` // nothing was frozen yet, or the downtime limit was exceeded
	// CheckpointFailure describes the dump or restore that failed, if one did; see Blocker.Failed.
	CheckpointFailure string `json:"checkpoint_failure,omitempty"`
}

func (c AbortMigration) apply(s *State) (any, error) {
	old, err := s.mustOperation(c.Operation, cluster.OpMigrate)
	if err != nil {
		return nil, err
	}
	switch old.Status {
	case cluster.OpAborted:
		return old, nil
	case cluster.OpRunning:
	default:
		return nil, cluster.Refuse(cluster.ErrStale,
			"the migration %s of container %d is %s; it can no longer be aborted", old.ID, old.Container, old.Status)
	}
	op := *old
	op.Status = cluster.OpAborted
	op.Error = c.Reason
	op.Ended = c.At
	op.Refused = c.Refused
	op.CheckpointFailed = c.CheckpointFailure != ""
	s.unlock(&op, func(ct *cluster.Container) {
		recordFailure(ct, c.CheckpointFailure)
		recordEvent(ct, cluster.Event{
			At: c.At, What: cluster.EventStayed, From: op.From, To: op.To, Why: c.Reason, Operation: op.ID,
		})
	})
	s.putOperation(&op)
	return &op, nil
}

// FinishMigration finishes a committed migration, unlocks the container, and returns the *Operation. It is idempotent.
type FinishMigration struct {
	Operation string             `json:"operation"`
	Result    cluster.MoveResult `json:"result"`
	At        time.Time          `json:"at"`
}

func (c FinishMigration) apply(s *State) (any, error) {
	old, err := s.mustOperation(c.Operation, cluster.OpMigrate)
	if err != nil {
		return nil, err
	}
	switch old.Status {
	case cluster.OpDone:
		return old, nil
	case cluster.OpCommitted:
	default:
		return nil, cluster.Refuse(cluster.ErrStale,
			"the migration %s of container %d is %s, not committed; it cannot be finished", old.ID, old.Container,
			old.Status)
	}
	op := *old
	result := c.Result
	result.Restarted = result.Restarted || old.Restarted
	op.Status = cluster.OpDone
	op.Ended = c.At
	op.Result = &result
	op.Restarted = result.Restarted
	s.unlock(&op, func(ct *cluster.Container) {
		ct.Lost = ""
		recordEvent(ct, cluster.Event{
			At: c.At, What: cluster.EventMoved, From: op.From, To: op.To, Why: op.Why, Operation: op.ID,
		})
		if result.Restarted && !old.Restarted {
			ct.Restarted++
		}
		if result.Restarted {
			ct.Detail = fmt.Sprintf("restarted from disk after a fault during the migration from %s to %s",
				op.From, op.To)
		}
		if result.StartFailure != "" {
			ct.State = cluster.Failed
			ct.Detail = result.StartFailure
		}
	})
	// Every container keeps this record, so only the operation has the times of the steps.
	kept := result
	kept.StartFailure = "" // it may name paths of the host
	s.moves.put(uint32Key(uint32(op.Container)), kept.WithoutSteps())
	s.putOperation(&op)
	return &op, nil
}
