package store

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Commit commits a command and returns its result. A refusal by the state is one of the errors of package cluster.
//
// A host command (see state.HostResult) is idempotent. Commit sends it to the leader and retries across elections until
// ctx is done. Any other command records a decision of the leader: Commit tries it once, and only if this host leads.
// If the command may have been committed despite an error, the error wraps raftstore.ErrUnknownOutcome.
func (s *Store) Commit(ctx context.Context, c state.Command) (any, error) {
	if result := state.HostResult(c); result != nil {
		return s.commitOnLeader(ctx, c, result)
	}
	result, err := s.apply(ctx, c)
	if err != nil {
		return nil, s.explain(ctx, err)
	}
	return result, nil
}

// CommitThroughAny is Commit for a host command while this host's disk may not respond. Its replica then does not know
// the leader, so the command also goes to every other voter. Only the leader accepts it.
func (s *Store) CommitThroughAny(ctx context.Context, c state.Command) error {
	entry, err := state.Encode(c)
	if err != nil {
		return err
	}
	committed := errors.New("another host has committed it")
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	for _, h := range s.State().Hosts() {
		if h.Voter && h.Name != s.host {
			go func() {
				if s.peers.Call(ctx, h.Name, api.RoutePeerApply, entry, nil) == nil {
					cancel(committed)
				}
			}()
		}
	}
	_, err = s.Commit(ctx, c)
	if errors.Is(context.Cause(ctx), committed) {
		return nil
	}
	return err
}

// CommitAs calls Commit for a leader command and returns its result as an R.
func CommitAs[R any](ctx context.Context, s *Store, c state.Command) (R, error) {
	result, err := s.Commit(ctx, c)
	r, _ := result.(R)
	return r, err
}

// apply is the only way to the raft node's Apply.
func (s *Store) apply(ctx context.Context, c state.Command) (any, error) {
	entry := state.Once(c, rpc.IdempotencyKey(ctx))
	if level := cluster.LevelOf(entry); level > s.State().Level() {
		if result, raised, err := s.raiseLevel(ctx, level, entry); !raised {
			return result, err
		}
	}
	result, err := s.node.Apply(ctx, entry)
	if err == nil && state.Awaited.In(c) && len(s.State().Hosts()) > 1 {
		// Followers learn of a commit with the next entry, which may take long. Without a quorum there is none to tell.
		go func() { _ = s.node.Barrier(s.ctx) }()
	}
	return result, err
}

// commitOnLeader decodes the result into remote if another host leads.
func (s *Store) commitOnLeader(ctx context.Context, c state.Command, remote any) (result any, err error) {
	entry, err := state.Encode(c)
	if err != nil {
		return nil, err
	}
	unknown := false
	err = s.retryOnLeader(ctx, func(ctx context.Context, leader string, mine bool) (err error) {
		if mine {
			result, err = s.apply(ctx, c)
			unknown = unknown || errors.Is(err, raftstore.ErrUnknownOutcome)
			return err
		}
		result = remote
		err = s.peers.Call(ctx, leader, api.RoutePeerApply, entry, remote)
		mayHaveArrived := rpc.Retryable(err) && !errors.Is(err, peer.ErrDial)
		unknown = unknown || mayHaveArrived
		return err
	})
	switch {
	case err == nil:
		return result, nil
	case unknown && rpc.Retryable(err):
		return nil, fmt.Errorf("%w: %w", raftstore.ErrUnknownOutcome, err)
	}
	return nil, err
}

// retryOnLeader calls try with each leader until it succeeds, fails permanently, or ctx is done. The context of a
// try on another host ends when that host no longer leads.
func (s *Store) retryOnLeader(
	ctx context.Context, try func(ctx context.Context, leader string, mine bool) error,
) error {
	delay := wait.Backoff{First: s.timing.Retry / 4, Max: 5 * s.timing.Retry}
	err := rpc.ErrNoQuorum()
	began := time.Now()
	for {
		leader, mine := s.Leader()
		anotherLeads := leader != "" && leader != s.host
		if mine || anotherLeads {
			attempt := ctx
			done := func() {}
			if !mine {
				attempt, done = s.WhileLeads(ctx, leader)
			}
			err = try(attempt, leader, mine)
			done()
			if !rpc.Retryable(err) {
				return err
			}
		}
		pause, done := context.WithTimeout(ctx, delay.Next())
		s.waitLeaderChange(pause, leader)
		done()
		if ctx.Err() != nil {
			return noLeaderError{fmt.Errorf("%w (%w)", err, context.Cause(ctx))}
		}
		if s.limitsWaits.Load() && time.Since(began) > s.timing.Quorum {
			return noLeaderError{err}
		}
	}
}

// LimitWaitsForLeader makes commits and reads fail once they have found no leader for Timing.Quorum, as if their
// contexts had ended. That includes those in progress.
func (s *Store) LimitWaitsForLeader() { s.limitsWaits.Store(true) }

// CheckSender returns an error with api.CodeDenied unless host may send c to the leader.
func CheckSender(s *state.State, host string, c state.Command) error {
	if !s.MaySend(host, c) {
		return api.Errorf(api.CodeDenied, "", "host %s is not allowed to send the command %T", host, c)
	}
	return nil
}

// handleApply commits the command of another host, if this host leads.
func (s *Store) handleApply(r *http.Request) (any, error) {
	var entry []byte
	if err := json.NewDecoder(io.LimitReader(r.Body, 16<<20)).Decode(&entry); err != nil {
		return nil, api.Errorf(api.CodeUsage, "", "failed to decode the command: %v", err)
	}
	c, err := state.Decode(entry)
	if err != nil {
		return nil, err
	}
	if _, mine := s.Leader(); !mine {
		return nil, rpc.ErrNoQuorum()
	}
	if err := CheckSender(s.State(), rpc.Peer(r), c); err != nil {
		return nil, err
	}
	return s.apply(r.Context(), c)
}

// Outlast returns a context with the values of a request's, which ends only with the store or by cancel.
func (s *Store) Outlast(request context.Context) (_ context.Context, cancel func()) {
	ctx, end := context.WithCancel(context.WithoutCancel(request))
	stop := context.AfterFunc(s.ctx, end)
	return ctx, func() {
		stop()
		end()
	}
}
