package migrator

import (
	"context"
	"fmt"

	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/migrate"
	"github.com/vzcluster/vzcluster/runtime"
)

// receive records an incoming container. Its lease is renewed during the copy, and so adds no downtime.
func (mh *Host) receive(c *cluster.Container) error {
	if err := mh.Leases.Expect(c); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), store.ReadTimeout)
	defer cancel()
	var op *cluster.Operation
	if err := mh.Store.WaitFor(ctx,
		func(s *state.State) bool { op = s.Operation(c.Operation); return op != nil }); err != nil {
		return fmt.Errorf("the replica of %s does not show the migration of %s yet: %w", mh.Config.Name, c.Ref(), err)
	}
	if mh.Locks.ShuttingDown() { // otherwise a later shutdown finds the migration in the replica
		return fmt.Errorf("%w: the host is shutting down", migrate.ErrRefused)
	}
	return mh.Guard.Receive(ctx, c, op.Volumes)
}

// admit returns when a migration may start a container from disk. It asks the leader, because a reboot erases leases.
func (mh *Host) admit(ctx context.Context, c *cluster.Container) error {
	if c == nil {
		return nil
	}
	if !c.HighlyAvailable() && c.HA == (cluster.HA{}) {
		return nil
	}
	read, cancel := context.WithTimeout(ctx, store.ReadTimeout)
	defer cancel()
	now, err := mh.Store.Read(read, c.ID)
	if err != nil {
		return err
	}
	return mh.Leases.Admit(ctx, now)
}

// Thaw thaws the source's copy after an abort. A failover aborts a migration too, and the copy must then stay frozen.
func (s scripted) Thaw(ctx context.Context, spec runtime.Spec) error {
	if err := s.host.Leases.Await(ctx, spec.ID); err != nil {
		return err
	}
	return s.Host.Thaw(ctx, spec)
}

// Resume resumes the target's copy after the commit, unless the container has failed over since.
func (s scripted) Resume(ctx context.Context, spec runtime.Spec, opened func()) error {
	if err := s.host.Leases.Await(ctx, spec.ID); err != nil {
		return err
	}
	return s.Host.Resume(ctx, spec, opened)
}
