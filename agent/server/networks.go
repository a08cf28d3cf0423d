package server

import (
	"net/http"
	"net/netip"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
)

func (ra *resourceAPI) handleNetworks(r *http.Request) (any, error) {
	return api.ConvertAll(usable(r, ra.Store.State().Networks(), func(n *cluster.Network) string { return n.Project }), api.NewNetwork), nil
}

func (ra *resourceAPI) handleNetworkCreate(r *http.Request, req api.Network) (any, error) {
	var err error
	if req.Project, req.Name, err = rpc.CallerOf(r.Context()).NewName(req.Project, req.Name); err != nil {
		return nil, err
	}
	n := req.Record()
	for i := range n.Pools {
		if err := fillPool(&n.Pools[i], &n); err != nil {
			return nil, err
		}
	}
	created, err := store.CommitAs[*cluster.Network](r.Context(), ra.Store, cluster.AddNetwork{Network: n})
	return toWire(api.NewNetwork)(created, err)
}

func (ra *resourceAPI) handleNetworkDelete(r *http.Request) (any, error) {
	key, err := keyOf(r, "network")
	if err != nil {
		return nil, err
	}
	_, err = ra.Store.Commit(r.Context(), cluster.DropNetwork{Name: key})
	return nil, err
}

func (ra *resourceAPI) handleNetworkPool(r *http.Request, pool cluster.AddressPool) (any, error) {
	key, err := keyOf(r, "network")
	if err != nil {
		return nil, err
	}
	n := ra.Store.State().Network(key)
	if n == nil {
		n = &cluster.Network{} // the commit rejects an unknown network
	}
	if err := fillPool(&pool, n); err != nil {
		return nil, err
	}
	created, err := store.CommitAs[*cluster.Network](r.Context(), ra.Store, cluster.AddPool{Network: key, Pool: pool})
	return toWire(api.NewNetwork)(created, err)
}

// fillPool sets the defaults of a pool. Containers get the upper half of the prefix, or all of it in a routed network.
// With NAT, the hosts are the gateway at the first address.
func fillPool(pool *cluster.AddressPool, n *cluster.Network) error {
	p, err := netip.ParsePrefix(pool.Prefix)
	if err != nil {
		return api.Errorf(api.CodeUsage, "", "invalid address pool %q: use CIDR notation, such as 10.9.0.0/16 or fd00::/64", pool.Prefix)
	}
	p = p.Masked()
	pool.Prefix = p.String()
	if pool.First == "" && n.Kind == cluster.NetworkRouted {
		pool.First = p.Addr().String()
	}
	if pool.First == "" {
		pool.First = config.UpperHalf(p).Next().String()
	}
	if pool.Last == "" {
		pool.Last = config.LastAddress(p).String()
	}
	if pool.Gateway == "" && n.NAT {
		pool.Gateway = p.Addr().Next().String()
	}
	return nil
}
