package server

import (
	"cmp"
	"net/http"
	"net/netip"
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
			reply.Addresses = append(reply.Addresses, api.AddressChange{
				Container: c.Ref(), NIC: a.NIC, Was: a.Was.String(), Is: a.Is.String(),
				Outdated: outdatedAddresses(c, done.Former, change.Pool),
			})
		}
	}
	return reply, nil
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
	if pool.Gateway == "none" {
		pool.Gateway = ""
	}
	err := fillPool(&pool, n)
	return pool, err
}

// outdatedAddresses returns api.AddressChange.Outdated. They may belong to machines whose new addresses are unknown.
func outdatedAddresses(c *cluster.Container, was, is cluster.AddressPool) []string {
	all := slices.Concat(c.NameServers, c.AllowedSources)
	for _, rule := range c.Firewall.Rules {
		all = append(all, rule.Peer)
	}
	former, _ := netip.ParsePrefix(was.Prefix) // the state has checked both
	current, _ := netip.ParsePrefix(is.Prefix)
	return slices.DeleteFunc(all, func(text string) bool {
		bare, _, _ := strings.Cut(text, "/")
		a, _ := netip.ParseAddr(bare) // no subnet contains an invalid one
		return !former.Contains(a) || current.Contains(a)
	})
}
