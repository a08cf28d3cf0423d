package store

import (
	"context"
	"fmt"
	"net/http"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
)

// Read returns a container from the leader, after a barrier, so the record is at least as recent as the call. It
// retries across elections until ctx is done. An unknown container is cluster.ErrNotFound.
func (s *Store) Read(ctx context.Context, id int) (c *cluster.Container, err error) {
	err = s.retryOnLeader(ctx, func(ctx context.Context, leader string, mine bool) (err error) {
		if mine {
			c, err = s.readLocal(ctx, id)
			return err
		}
		c = &cluster.Container{}
		return s.peers.Call(ctx, leader, api.RoutePeerRead.With(id), nil, c)
	})
	if err != nil {
		return nil, err
	}
	return c, nil
}

func (s *Store) readLocal(ctx context.Context, id int) (*cluster.Container, error) {
	if err := s.node.Barrier(ctx); err != nil {
		return nil, err
	}
	if c := s.State().Container(id); c != nil {
		return c, nil
	}
	return nil, fmt.Errorf("container %d: %w", id, cluster.ErrNotFound)
}

// Judge implements ownership.Cluster.
func (s *Store) Judge(ctx context.Context, stamps []cluster.Stamp) (rulings []cluster.Ruling, err error) {
	ctx, cancel := context.WithTimeout(ctx, ReadTimeout)
	defer cancel()
	err = s.retryOnLeader(ctx, func(ctx context.Context, leader string, mine bool) (err error) {
		if !mine {
			return s.peers.Call(ctx, leader, api.RoutePeerOwnership, stamps, &rulings)
		}
		rulings, err = s.judgeLocal(ctx, s.host, stamps)
		return err
	})
	if err == nil && len(rulings) != len(stamps) {
		err = fmt.Errorf("the leader checked the ownership of only %d of %d directories", len(rulings), len(stamps))
	}
	return rulings, err
}

func (s *Store) judgeLocal(ctx context.Context, host string, stamps []cluster.Stamp) ([]cluster.Ruling, error) {
	if err := s.node.Barrier(ctx); err != nil {
		return nil, err
	}
	state := s.State()
	rulings := make([]cluster.Ruling, len(stamps))
	for i, stamp := range stamps {
		rulings[i] = state.Judge(host, stamp)
	}
	return rulings, nil
}

// Prove implements ownership.Cluster.
func (s *Store) Prove(ctx context.Context, host string, stamps []cluster.Stamp) (held []cluster.Stamp, err error) {
	ctx, cancel := context.WithTimeout(ctx, ReadTimeout)
	defer cancel()
	err = s.peers.Call(ctx, host, api.RoutePeerProve, stamps, &held)
	return held, err
}

// StandbyCopy implements ownership.Cluster.
func (s *Store) StandbyCopy(ctx context.Context, c *cluster.Container) (held []cluster.Stamp, err error) {
	ctx, cancel := context.WithTimeout(ctx, peer.DialTimeout)
	defer cancel()
	err = s.peers.Call(ctx, c.HA.Standby, api.RoutePeerStandbyCopy.With(c.ID), nil, &held)
	return held, err
}

// Handlers returns the handlers that the stores of other hosts call.
func (s *Store) Handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RoutePeerApply:      rpc.JSON(s.handleApply),
		api.RoutePeerLastKnown:  rpc.JSON(s.handleLastKnown),
		api.RoutePeerCredential: rpc.JSON(s.handleCredential),
		api.RoutePeerFind:       rpc.JSON(s.handleFind),
		api.RoutePeerRead: rpc.JSON(func(r *http.Request) (any, error) {
			id, err := rpc.CTID(r)
			if err != nil {
				return nil, err
			}
			return s.readLocal(r.Context(), id)
		}),
		api.RoutePeerLeaseRead: rpc.WithBody(func(r *http.Request, ids []int) (any, error) {
			return s.readLeasesLocal(r.Context(), ids)
		}),
		api.RoutePeerOwnership: rpc.JSON(func(r *http.Request) (any, error) {
			var stamps []cluster.Stamp
			if err := rpc.ReadJSON(r, &stamps); err != nil {
				return nil, err
			}
			return s.judgeLocal(r.Context(), rpc.Peer(r), stamps)
		}),
		api.RoutePeerDiskFull: rpc.JSON(func(*http.Request) (any, error) {
			if s.DiskFull() {
				return []string{s.host}, nil
			}
			return []string{}, nil
		}),
	}
}
