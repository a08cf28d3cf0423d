package agent

import (
	"net/http"
	"net/netip"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func (m *member) handleNetworks(http.ResponseWriter, *http.Request) (any, error) {
	return api.ConvertAll(m.store.State().Networks(), api.NewNetwork), nil
}

func (m *member) handleNetworkAdd(_ http.ResponseWriter, r *http.Request) (any, error) {
	var req api.Network
	if err := readJSON(r, &req); err != nil {
		return nil, err
	}
	n := req.Record()
	for i := range n.Pools {
		if err := fillPool(&n.Pools[i], &n); err != nil {
			return nil, err
		}
	}
	made, err := applyHere[*cluster.Network](r.Context(), m, cluster.AddNetwork{Network: n})
	m.spread()
	return toWire(api.NewNetwork)(made, err)
}

func (m *member) handleNetworkDrop(_ http.ResponseWriter, r *http.Request) (any, error) {
	_, err := applyHere[any](r.Context(), m, cluster.DropNetwork{Name: r.PathValue("name")})
	m.spread()
	return nil, err
}

func (m *member) handleNetworkPool(_ http.ResponseWriter, r *http.Request) (any, error) {
	var pool cluster.AddressPool
	if err := readJSON(r, &pool); err != nil {
		return nil, err
	}
	n := m.store.State().Network(r.PathValue("name"))
	if n == nil {
		n = &cluster.Network{} // refused below
	}
	if err := fillPool(&pool, n); err != nil {
		return nil, err
	}
	made, err := applyHere[*cluster.Network](r.Context(), m, cluster.AddPool{Network: r.PathValue("name"), Pool: pool})
	m.spread()
	return toWire(api.NewNetwork)(made, err)
}

// fillPool completes a pool of which only the prefix is given: containers get its upper half, or all of it where no one else
// has addresses. Where hosts are the gateway, they have the first address.
func fillPool(pool *cluster.AddressPool, n *cluster.Network) error {
	p, err := netip.ParsePrefix(pool.Prefix)
	if err != nil {
		return api.Errorf(api.CodeUsage, "", "the address pool %q is no network in CIDR notation, such as 10.9.0.0/16 or fd00::/64", pool.Prefix)
	}
	p = p.Masked()
	pool.Prefix = p.String()
	if pool.First == "" && n.Kind == cluster.NetworkRouted {
		pool.First = p.Addr().String()
	}
	if pool.First == "" {
		pool.First = middle(p).Next().String()
	}
	if pool.Last == "" {
		pool.Last = last(p).String()
	}
	if pool.Gateway == "" && n.NAT {
		pool.Gateway = p.Addr().Next().String()
	}
	return nil
}
