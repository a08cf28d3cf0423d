package store

import (
	"context"
	"net/http"
	"net/url"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// findTimeout is how long FindLatest waits for the leader's answer. It is short, because containers must stay
// accessible while the leader is down.
const findTimeout = time.Second

// FindLatest is like Find, but asks the leader, which knows every create and rename that was acknowledged. If the
// container is on this host, it also waits until the replica has it. If no leader answers, the replica does.
func (s *Store) FindLatest(ctx context.Context, nameOrID string) (*cluster.Container, error) {
	leader, _ := s.Leader()
	if leader == "" || leader == s.host {
		return s.Find(ctx, nameOrID)
	}
	asking, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	var found []*cluster.Container
	route := api.RoutePeerFind.Query(url.Values{"ct": {nameOrID}, "in": {rpc.CallerOf(ctx).Project}})
	if s.peers.Call(asking, leader, route, nil, &found) != nil {
		return s.Find(ctx, nameOrID)
	}
	if len(found) == 0 {
		return nil, rpc.NotFound("container", nameOrID, "vzcluster ls")
	}
	latest := found[0]
	arrived := func(state *state.State) bool {
		c := state.Container(latest.ID)
		return c != nil && c.Created.Equal(latest.Created) // a CTID can be used again
	}
	if latest.Host != s.host || arrived(s.State()) {
		return latest, nil
	}
	ctx, cancel = context.WithTimeout(ctx, s.timing.Quorum)
	defer cancel()
	if s.WaitFor(ctx, arrived) != nil {
		return nil, api.Errorf(api.CodeTimeout, "try again", "the host of %s has not received its record yet",
			latest.Ref())
	}
	return latest, nil
}

// handleFind responds with a list of at most one container.
func (s *Store) handleFind(r *http.Request) (any, error) {
	if _, mine := s.Leader(); !mine {
		return nil, rpc.ErrNoQuorum()
	}
	found := []*cluster.Container{}
	if c := s.State().FindIn(r.URL.Query().Get("in"), r.URL.Query().Get("ct")); c != nil {
		found = append(found, c)
	}
	return found, nil
}
