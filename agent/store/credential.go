package store

import (
	"context"
	"net/http"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
)

// ReadCredential returns an API token and its user from the leader's replica, which has applied every revocation that
// was acknowledged. It retries across elections until ctx is done.
func (s *Store) ReadCredential(ctx context.Context, id string) (c cluster.Credential, err error) {
	err = s.retryOnLeader(ctx, func(ctx context.Context, leader string, mine bool) error {
		if mine {
			c = s.State().Credential(id)
			return nil
		}
		return s.peers.Call(ctx, leader, api.RoutePeerCredential.With(id), nil, &c)
	})
	return c, err
}

func (s *Store) handleCredential(r *http.Request) (any, error) {
	if _, mine := s.Leader(); !mine {
		return nil, rpc.ErrNoQuorum()
	}
	return s.State().Credential(r.PathValue("id")), nil
}

// CredentialTime returns the time by which credentials expire. No wrong clock of this host makes it earlier.
func (s *Store) CredentialTime() time.Time { return s.Clock.Read().Latest }

// CheckUsable refuses a new credential that has already expired by the clocks of other hosts.
func (s *Store) CheckUsable(expires time.Time) error {
	now := s.Clock.Read()
	if now.Trusted || now.Latest.Before(expires) {
		return nil
	}
	return api.Errorf(api.CodeConflict, "correct the clock that 'vzcluster status' names",
		"the clocks of the hosts disagree, so the token, session or login link would expire at once")
}
