package store

import (
	"context"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// WaitFor blocks until the replica satisfies cond, or returns the error of ctx.
func (s *Store) WaitFor(ctx context.Context, cond func(*state.State) bool) error {
	for {
		changed := s.Changed()
		if cond(s.State()) {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// WaitDHCP waits at most cluster.DHCPWait until the host of c has asked for its DHCP leases. It returns c with
// the leases and leased addresses that it then has.
func (s *Store) WaitDHCP(ctx context.Context, c *cluster.Container) *cluster.Container {
	if !c.AwaitsDHCP(s.Date()) {
		return c
	}
	ctx, cancel := context.WithTimeout(ctx, cluster.DHCPWait)
	defer cancel()
	leased := *c
	_ = s.WaitFor(ctx, func(st *state.State) bool { // the container goes on without an address
		now := st.Container(c.ID)
		if now == nil || now.Generation < c.Generation || now.Epoch < c.Epoch {
			return false // the replica is behind
		}
		if now.Generation != c.Generation || now.Epoch != c.Epoch {
			return true
		}
		leased.DHCPLeases = now.DHCPLeases
		return !now.AwaitsDHCP(s.Date())
	})
	leased.UpdateDHCP()
	return &leased
}

// WaitForChange blocks until the replica changes or the leader may have changed, or returns the error of ctx.
func (s *Store) WaitForChange(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-s.Changed():
	case <-time.After(leaderPollInterval):
	}
	return nil
}

// leaderPollInterval is how often a waiting request checks who leads.
const leaderPollInterval = 50 * time.Millisecond

// WhileLeads returns a context that is canceled when this host no longer knows host as the leader. A request to a
// leader that lost power would otherwise wait for a timeout, long after the election.
func (s *Store) WhileLeads(ctx context.Context, host string) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		s.waitLeaderChange(ctx, host)
		cancel()
	}()
	return ctx, cancel
}

// waitLeaderChange blocks until the leader is no longer the given one, which may be "", or ctx is done.
func (s *Store) waitLeaderChange(ctx context.Context, leader string) {
	for wait.Sleep(ctx, leaderPollInterval) == nil {
		if now, _ := s.Leader(); now != leader {
			return
		}
	}
}

// WaitReplayed blocks until the replica has replayed its log, and reports false if ctx is done first. Acting on an
// earlier state would restore old limits and firewall rules, and could release the held copy of a migration.
func (s *Store) WaitReplayed(ctx context.Context) bool {
	for _, reached := range []<-chan struct{}{s.node.Replayed(), s.admitted} {
		select {
		case <-reached:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// Replayed reports whether WaitReplayed would return at once.
func (s *Store) Replayed() bool {
	for _, reached := range []<-chan struct{}{s.node.Replayed(), s.admitted} {
		select {
		case <-reached:
		default:
			return false
		}
	}
	return true
}

// WaitOperation blocks until an operation has ended or ctx is done, and returns it as last seen. It fails with
// cluster.ErrNotFound if the replica does not have the operation.
func (s *Store) WaitOperation(ctx context.Context, id string) (op *cluster.Operation, err error) {
	err = s.WaitFor(ctx, func(state *state.State) bool {
		op = state.Operation(id)
		return op == nil || op.Final()
	})
	if op == nil {
		return nil, state.ErrNoOperation(id)
	}
	return op, err
}

// Owned returns a container of this host. It waits for the replica if only the leader knows the container yet.
func (s *Store) Owned(ctx context.Context, id int) (c *cluster.Container, err error) {
	ctx, cancel := context.WithTimeout(ctx, s.timing.Quorum)
	defer cancel()
	owned := func(state *state.State) bool {
		c = state.Container(id)
		return c != nil && c.Host == s.host
	}
	if owned(s.State()) {
		return c, nil
	}
	if latest, err := s.Read(ctx, id); err == nil && latest.Host == s.host && s.WaitFor(ctx, owned) == nil {
		return c, nil
	}
	return nil, api.Errorf(api.CodeConflict, "try again", "container %d is no longer on %s", id, s.host)
}
