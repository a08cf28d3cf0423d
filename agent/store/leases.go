package store

import (
	"context"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster/lease"
)

// ReadLeases returns the leader's views of containers after one barrier. That is how the quorum grants leases. It
// tries once.
func (s *Store) ReadLeases(ctx context.Context, ids []int) (views []lease.View, err error) {
	switch leader, _ := s.Leader(); leader {
	case "":
		return nil, rpc.ErrNoQuorum()
	case s.host:
		return s.readLeasesLocal(ctx, ids)
	default:
		err = s.peers.Call(ctx, leader, api.RoutePeerLeaseRead, ids, &views)
		return views, err
	}
}

func (s *Store) readLeasesLocal(ctx context.Context, ids []int) ([]lease.View, error) {
	if err := s.node.Barrier(ctx); err != nil {
		return nil, err
	}
	state := s.State()
	views := make([]lease.View, len(ids))
	for i, id := range ids {
		views[i] = lease.ViewOf(state, id)
	}
	return views, nil
}
