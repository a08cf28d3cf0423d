package store

import (
	"context"
	"slices"
	"sync"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// raiseLevel prepares the cluster for the first command of a feature level. Afterwards no host can go back to a lower
// level, so it does that only if c has an effect. Unless raised is true, c must not be committed, and result and err
// are its outcome.
func (s *Store) raiseLevel(
	ctx context.Context, level cluster.Level, c state.Command,
) (result any, raised bool, err error) {
	if err := s.node.Barrier(ctx); err != nil { // the verdict must not come from a former leader
		return nil, false, err
	}
	before := s.State()
	if err := before.CheckHostsHave(level); err != nil {
		return nil, false, err
	}
	isReport := state.HostResult(c) != nil
	if isReport && !state.RaisesLevel.In(c) && level > before.Level() {
		return nil, false, cluster.Refuse(cluster.ErrNewer,
			"the report %T needs feature level %d, which the cluster does not use yet", c, level)
	}
	if after, result, err := before.Apply(c); after == before {
		return result, false, err
	}
	if silent := s.unconfirmed(ctx, before.Hosts(), level); len(silent) > 0 {
		return nil, false, cluster.Refuse(cluster.ErrNewer, "the request is the first that needs feature level %d, "+
			"and there is no confirmation from %s; start the new version there, or remove a host that is lost",
			level, cluster.HostNames(silent))
	}
	_, err = s.node.Apply(ctx, state.RaiseLevel{Level: level})
	return nil, err == nil, err
}

// unconfirmed returns the hosts that should be up and do not answer with at least a level. Their records may be out of
// date, because a downgrade stops the agent.
func (s *Store) unconfirmed(ctx context.Context, hosts []*cluster.Host, level cluster.Level) []*cluster.Host {
	ctx, cancel := context.WithTimeout(ctx, 2*peer.DialTimeout)
	defer cancel()
	var calls sync.WaitGroup
	for i, h := range hosts {
		calls.Go(func() {
			if h.Name == s.host || !h.State.Awake() {
				hosts[i] = nil
				return
			}
			var reply peer.PingReply
			err := s.peers.Call(ctx, h.Name, api.RoutePeerPing, nil, &reply)
			if err == nil && reply.Level >= level {
				hosts[i] = nil
			}
		})
	}
	calls.Wait()
	return slices.DeleteFunc(hosts, func(h *cluster.Host) bool { return h == nil })
}
