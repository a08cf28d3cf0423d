package server

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func (ra *resourceAPI) handlePoolChange(r *http.Request, req api.PoolChange) (any, error) {
	key, err := keyOf(r, "network")
	if err != nil {
		return nil, err
	}
	s := ra.Store.State()
	change := state.ChangePool{Network: key}
	if n := s.Network(key); n != nil { // the state refuses an unknown one
		if change.Pool, err = changedPool(n, req); err != nil {
			return nil, err
		}
		if err := ra.checkHostsAvoid(r.Context(), n, change.Pool); err != nil {
			return nil, err
		}
	}
	_, result, err := s.Apply(change)
	if err == nil && !req.DryRun {
		result, err = ra.Store.Commit(r.Context(), change)
	}
	if err != nil {
		return nil, err
	}

	done := result.(state.Renumbering)
	reply := api.Renumbering{Network: ra.network(done.Network), Addresses: []api.AddressChange{}}
	for _, a := range done.Addresses {
		if c := ra.Store.State().Container(a.Container); c != nil {
			reply.Addresses = append(reply.Addresses,
				api.AddressChange{Container: c.Ref(), NIC: a.NIC, Was: a.Was.String(), Is: a.Is.String()})
		}
	}
	reply.Outdated = append(done.Outdated(s), ra.unreachable(s, done.Addresses)...)
	return reply, nil
}

// unreachable describes the containers that may go on running with their old settings, because their host is down.
func (ra *resourceAPI) unreachable(s *state.State, addresses []state.RenumberedAddress) (found []string) {
	for _, a := range addresses {
		c := s.Container(a.Container)
		if c != nil && c.WantsToRun() && !ra.Peers.Alive(c.Host) {
			found = append(found, fmt.Sprintf("%s gets the change only when %s is back", c.Ref(), c.Host))
		}
	}
	return slices.Compact(found)
}

// changedPool fills in what a request leaves out.
func changedPool(n *cluster.Network, req api.PoolChange) (cluster.AddressPool, error) {
	var was cluster.AddressPool
	is4 := !strings.Contains(req.Prefix+req.First+req.Last+req.Gateway, ":")
	if i := n.PoolIndex(is4); i >= 0 {
		was = n.Pools[i]
	}
	pool := cluster.AddressPool{
		Prefix: cmp.Or(req.Prefix, was.Prefix), First: req.First, Last: req.Last, Gateway: req.Gateway,
	}
	if pool.Prefix == was.Prefix {
		pool.First = cmp.Or(pool.First, was.First)
		pool.Last = cmp.Or(pool.Last, was.Last)
		pool.Gateway = cmp.Or(pool.Gateway, was.Gateway)
	}
	if losesRouter := was.Gateway != "" && pool.Gateway == "" && !n.NAT; losesRouter {
		return pool, api.Errorf(api.CodeUsage, "name it with --gateway, or use --gateway none",
			"the gateway in %s is unknown", pool.Prefix)
	}
	if pool.Gateway == "none" && n.NAT {
		return pool, api.Errorf(api.CodeUsage, "name an address with --gateway", "a network with NAT needs a gateway")
	}
	if pool.Gateway == "none" {
		pool.Gateway = ""
	}
	err := fillPool(&pool, n)
	return pool, err
}
