package store

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
)

// DiskFull reports whether this host's replica rejects entries because its disk is full.
func (s *Store) DiskFull() bool { return s.node.Full() }

// Progress returns how well this host's replica follows the log. It never blocks.
func (s *Store) Progress() raftstore.Progress { return s.node.Progress() }

// TransferTo transfers leadership to the named voter.
func (s *Store) TransferTo(voter string) error { return s.node.TransferTo(voter) }

// QuorumWithout reports whether the voters other than host that follow the log are a quorum. With a single voter it is
// always true.
func (s *Store) QuorumWithout(host string) bool {
	return s.quorumOf(func(voter string) bool { return voter != host && s.peers.Follows(voter) })
}

func (s *Store) quorumOf(counts func(voter string) bool) bool {
	voters := s.voters()
	alive := 0
	for _, h := range voters {
		if counts(h.Name) {
			alive++
		}
	}
	return alive > len(voters)/2 || len(voters) <= 1
}

func (s *Store) voters() []*cluster.Host {
	return slices.DeleteFunc(slices.Clone(s.State().Hosts()), func(h *cluster.Host) bool { return !h.Voter })
}

// FullVoters returns the voters whose disks are full. It returns none if too few voters are alive, because free disk
// space would not restore the quorum then.
func (s *Store) FullVoters() []string {
	if !s.quorumOf(s.peers.Alive) {
		return nil
	}
	ctx, cancel := context.WithTimeout(s.ctx, peer.DialTimeout)
	defer cancel()
	return peer.FanOut[string](ctx, s.peers, s.voters(), api.RoutePeerDiskFull)
}

// LacksLeader reports whether some work has failed because this host could not reach a leader.
func LacksLeader(err error) bool {
	return errors.Is(err, raftstore.ErrUnknownOutcome) || errors.As(err, new(noLeaderError))
}

// noLeaderError is the last error of a request that no leader has answered in time.
type noLeaderError struct{ error }

func (e noLeaderError) Unwrap() error { return e.error }

// ErrNoLeader returns the error for a request that found no leader. It names full disks if they are the cause.
func (s *Store) ErrNoLeader() error {
	if full := s.FullVoters(); len(full) > 0 {
		return errDiskFull(full...)
	}
	return rpc.ErrNoQuorum()
}

// CheckElectable returns nil if an election can succeed: most voters respond now, and no voter's disk is full.
// Otherwise it returns the obstacle, with api.CodeNoQuorum.
func (s *Store) CheckElectable(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, peer.DialTimeout)
	defer cancel()
	voters := s.voters()
	var responses atomic.Int64
	var calls sync.WaitGroup
	for _, h := range voters {
		calls.Go(func() {
			if s.peers.Alive(h.Name) && s.peers.Reachable(ctx, h.Name) {
				responses.Add(1)
			}
		})
	}
	calls.Wait()
	if int(responses.Load()) <= len(voters)/2 {
		return rpc.ErrNoQuorum()
	}
	if full := s.FullVoters(); len(full) > 0 {
		return errDiskFull(full...)
	}
	return nil
}

// ErrLeaderLost returns the error for a request that the leader did not answer but may have executed.
func (s *Store) ErrLeaderLost(leader string) error {
	const check = "check with 'vzcluster status' whether the request took effect before you try again"
	if full := s.FullVoters(); len(full) > 0 {
		return api.Errorf(api.CodeNoQuorum, "free some disk space there, and "+check, "%v",
			errDiskFull(full...).Message)
	}
	return api.Errorf(api.CodeNoQuorum, check, "lost the leader %s during the request", leader)
}

func errDiskFull(hosts ...string) *api.Error {
	return api.Errorf(api.CodeNoQuorum, "free some disk space there; the cluster then recovers automatically",
		"cannot change the cluster state: the disk of %s is full", strings.Join(hosts, " and of "))
}

// explain gives a failure of raft a message for the user. The result still matches err.
func (s *Store) explain(ctx context.Context, err error) error {
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		return err // nobody reads it, and finding the cause queries other hosts
	case errors.Is(err, raftstore.ErrUnknownOutcome):
		return rpc.WithCause(s.ErrLeaderLost(s.host), err)
	case errors.Is(err, raftstore.ErrNotLeader):
		return rpc.WithCause(s.ErrNoLeader(), err)
	case errors.Is(err, raftstore.ErrFreeFirst):
		return rpc.WithCause(api.Errorf(api.CodeNoQuorum,
			"free some disk space with 'destroy --now', 'trash empty', 'snapshot rm', 'template rm' or 'migrate'",
			"only commands that free disk space are accepted: the disk of %s is full", s.host), err)
	case errors.Is(err, raftstore.ErrFull):
		return rpc.WithCause(errDiskFull(s.host), err)
	}
	return err
}
