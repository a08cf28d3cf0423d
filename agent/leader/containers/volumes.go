package containers

import (
	"context"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// BringVolumes moves the unused volumes that a request needs on other hosts, and waits for that. Try is a dry run of
// the request. Nothing moves unless that succeeds afterwards.
func (cc *Controller) BringVolumes(ctx context.Context, try func(*state.State) error) error {
	moves, err := cc.Store.State().PlanVolumeMoves(try)
	if len(moves) == 0 { // the request reports its own errors
		return nil
	}
	if err != nil {
		return err
	}
	for _, move := range moves {
		if err := cc.moveVolume(ctx, move); err != nil {
			return err
		}
	}
	return nil
}

// BringVolumesFor is BringVolumes for a request that is one command.
func (cc *Controller) BringVolumesFor(ctx context.Context, c state.Command) error {
	return cc.BringVolumes(ctx, func(s *state.State) error {
		_, _, err := s.Apply(c)
		return err
	})
}

func (cc *Controller) moveVolume(ctx context.Context, move state.MoveVolume) error {
	for _, host := range []string{move.Operation.From, move.Operation.To} {
		if cc.Peers.Down(ctx, host) {
			return rpc.ErrNeedsHost(host)
		}
	}
	move.Operation.ID = store.NewID()
	move.Operation.Started = time.Now().UTC()
	op, err := store.CommitAs[*cluster.Operation](ctx, cc.Store, move)
	if err != nil {
		return err
	}
	ended, err := cc.Store.WaitOperation(ctx, op.ID)
	if err == nil { // the volume is in use until the migration's container is gone
		err = cc.Store.WaitFor(ctx, func(s *state.State) bool {
			return ended.Status != cluster.OpDone || s.Container(op.Container) == nil
		})
	}
	switch {
	case err != nil:
		return api.Errorf(api.CodeTimeout, "repeat the command when operation "+op.ID+" has ended",
			"volume %s is still moving to %s", move.Name, op.To)
	case ended.Status != cluster.OpDone:
		return api.Errorf(api.CodeFailed, "nothing was changed", "failed to move volume %s from %s to %s: %s",
			move.Name, op.From, op.To, ended.Error)
	}
	return nil
}
