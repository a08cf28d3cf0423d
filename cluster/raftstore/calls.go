package raftstore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// State returns this replica's state without blocking. It may be stale on a follower, and on a new leader before its
// first Barrier. After a restart it is the last state that the replica knew to be committed, even without a leader.
func (s *Store) State() *state.State { return s.fsm.shown() }

// Changed returns a channel that is closed at the next change of the State. To miss nothing, take the channel before
// reading the State.
func (s *Store) Changed() <-chan struct{} { return s.fsm.watch() }

// Apply commits a command and returns its result. It works only on the leader, and waits at most Config.CallTimeout.
// The error is from package cluster, or ErrNotLeader, ErrFull, ErrFreeFirst or ErrUnknownOutcome.
func (s *Store) Apply(ctx context.Context, command state.Command) (any, error) {
	entry, err := state.Encode(command)
	if err != nil {
		return nil, err
	}
	if len(entry) > maxCommand {
		return nil, cluster.Refuse(cluster.ErrInvalid, "the request is too large: %d bytes, at most %d", len(entry),
			maxCommand)
	}
	if _, err := state.Decode(entry); err != nil { // an undecodable entry would stop every replica
		return nil, err
	}
	if err := s.fsm.failpoint("raft.asked." + commandName(command)); err != nil {
		return nil, err
	}
	if !state.FreesSpace.In(command) && s.Full() && s.soleVoter() {
		return nil, ErrFreeFirst
	}
	future, err := await(ctx, s, func(timeout time.Duration) raft.ApplyFuture { return s.raft.Apply(entry, timeout) })
	if err != nil {
		return nil, err
	}
	resp := future.Response().(applied)
	return resp.result, resp.err
}

// Barrier returns once this replica has applied everything committed before the call. A quorum must accept the barrier
// entry, so success also proves leadership.
func (s *Store) Barrier(ctx context.Context) error {
	_, err := await(ctx, s, s.raft.Barrier)
	if errors.Is(err, ErrUnknownOutcome) {
		return fmt.Errorf("no quorum confirmed this host's leadership: %w", ErrNotLeader) // a barrier changes nothing
	}
	return err
}

// await runs one raft request and waits for it until ctx is done.
func await[F raft.Future](ctx context.Context, s *Store, request func(timeout time.Duration) F) (F, error) {
	var none F
	if err := s.fsm.err(); err != nil {
		return none, err
	}
	if err := ctx.Err(); err != nil {
		return none, fmt.Errorf("nothing was changed: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.CallTimeout)
	defer cancel()
	deadline, _ := ctx.Deadline()
	// Raft takes no context. The goroutine exits when raft knows the outcome, at the latest at shutdown.
	type outcome struct {
		future F
		err    error
	}
	done := make(chan outcome, 1)
	go func() {
		f := request(max(time.Until(deadline), time.Millisecond))
		done <- outcome{f, f.Error()}
	}()
	select {
	case o := <-done:
		return o.future, outcomeOf(o.err)
	case <-ctx.Done():
		return none, fmt.Errorf("%w: %w", ErrUnknownOutcome, context.Cause(ctx))
	}
}

// outcomeOf translates a raft error. The outcome is unknown unless the error proves that nothing changed.
func outcomeOf(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return ErrNotLeader
	case errors.Is(err, ErrFull):
		return err
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return fmt.Errorf("nothing was changed, the leader is too busy: %w", context.DeadlineExceeded)
	}
	return fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
}

// IsLeader reports whether this replica believes that it is the leader. A leader with a stalled disk does not, unless
// it is the sole voter.
func (s *Store) IsLeader() bool { return s.raft.State() == raft.Leader && !s.muted.Load() }

// Leader returns the name and address of the leader, or empty strings if none is known.
func (s *Store) Leader() (name, address string) {
	a, id := s.raft.LeaderWithID()
	if string(id) == s.cfg.Name && s.muted.Load() {
		return "", ""
	}
	return string(id), string(a)
}

// LeaderCh signals when this replica gains (true) or loses (false) leadership. It is closed when the replica stops. It
// supports one reader, which misses only gains that were lost again.
func (s *Store) LeaderCh() <-chan bool { return s.leader }

// StepDown transfers leadership to another voter.
func (s *Store) StepDown() error {
	if err := s.raft.LeadershipTransfer().Error(); err != nil {
		return fmt.Errorf("failed to transfer leadership: %w", err)
	}
	return nil
}

// Snapshot writes a snapshot now and truncates the log. Raft also does this periodically.
func (s *Store) Snapshot() error {
	if err := s.raft.Snapshot().Error(); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return fmt.Errorf("failed to snapshot the replicated state: %w", err)
	}
	return nil
}

// Failed returns a channel that is closed if the replica stops on a log entry or snapshot that it cannot read. Err then
// returns the reason. The agent must be upgraded and restarted.
func (s *Store) Failed() <-chan struct{} { return s.fsm.failed }

// Err returns why the replica stopped, nil while it runs.
func (s *Store) Err() error { return s.fsm.err() }

// Close stops the replica and waits for it. It is idempotent.
func (s *Store) Close() error {
	s.closeOnce.Do(func() {
		close(s.stop)
		s.workers.Wait()
		s.closeErr = s.closeParts()
	})
	return s.closeErr
}

func (s *Store) closeParts() error {
	var errs []error
	for _, c := range s.closers {
		errs = append(errs, c.Close())
	}
	return errors.Join(errs...)
}
