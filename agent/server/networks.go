package server

import (
	"context"
	"errors"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func (ra *resourceAPI) handleNetworks(r *http.Request) (any, error) {
	return api.ConvertAll(usable(r, ra.Store.State().Networks(), func(n *cluster.Network) string { return n.Project }),
		ra.network), nil
}

func (ra *resourceAPI) network(n *cluster.Network) api.Network {
	return api.NewNetwork(n).WithFloating(ra.Store.State().Floating(n.Key()))
}

func (ra *resourceAPI) handleNetworkCreate(r *http.Request, req api.Network) (any, error) {
	n, err := newNetwork(r, req)
	if err != nil {
		return nil, err
	}
	if err := ra.checkHostsAvoid(r.Context(), &cluster.Network{NAT: n.NAT}, n.Pools...); err != nil {
		return nil, err
	}
	add := state.AddNetwork{Network: n}
	float := state.SetFloating{Network: n.Key()}
	if req.Floating != nil {
		float.Addresses = req.Floating.Addresses
		if err := ra.checkFloating(r.Context(), float, add); err != nil {
			return nil, err
		}
	}
	created, err := store.CommitAs[*cluster.Network](r.Context(), ra.Store, add)
	if err == nil && req.Floating != nil {
		return ra.setFloating(r.Context(), float)
	}
	return toWire(ra.network)(created, err)
}

// newNetwork returns the record for a request.
func newNetwork(r *http.Request, req api.Network) (n cluster.Network, err error) {
	if req.Project, req.Name, err = rpc.CallerOf(r.Context()).NewName(req.Project, req.Name); err != nil {
		return n, err
	}
	n = req.Record()
	for i := range n.Pools {
		if err := fillPool(&n.Pools[i], &n); err != nil {
			return n, err
		}
	}
	return n, nil
}

func (ra *resourceAPI) handleNetworkFloating(r *http.Request, req api.FloatingRequest) (any, error) {
	key, err := keyOf(r, "network")
	if err != nil {
		return nil, err
	}
	set := state.SetFloating{Network: key, Addresses: req.Addresses}
	if err := ra.checkFloating(r.Context(), set); err != nil {
		return nil, err
	}
	return ra.setFloating(r.Context(), set)
}

// checkFloating checks that set would succeed after other commands, and that an active host could hold the addresses.
func (ra *resourceAPI) checkFloating(ctx context.Context, set state.SetFloating, before ...state.Command) (err error) {
	s := ra.Store.State()
	next := s
	for _, c := range append(before, set) {
		if next, _, err = next.Apply(c); err != nil {
			return err
		}
	}
	if len(set.Addresses) == 0 {
		return nil
	}
	f := *next.Floating(next.Network(set.Network).Key())
	err = api.Errorf(api.CodeRefused, "see 'vzcluster host ls'", "no host is active and up, so none can hold %s", &f)
	for _, h := range s.Hosts() {
		if h.TakesFloating() && ra.Peers.Follows(h.Name) {
			if err = ra.Peers.Call(ctx, h.Name, api.RoutePeerFloatingCheck, f, nil); err == nil ||
				errors.Is(err, cluster.ErrConflict) {
				break
			}
		}
	}
	return err
}

// setFloating commits the addresses, and waits until a host has them.
func (ra *resourceAPI) setFloating(ctx context.Context, set state.SetFloating) (any, error) {
	n, err := store.CommitAs[*cluster.Network](ctx, ra.Store, set)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, rpc.DefaultWait/2)
	defer cancel()
	if ra.Store.WaitFor(ctx,
		func(s *state.State) bool { f := s.Floating(n.Key()); return f == nil || f.Settled() }) != nil {
		return nil, api.Errorf(api.CodeTimeout, "see 'vzcluster network show "+n.Key()+"' and the log of its host",
			"the change of the floating address is stored, but no host has applied it yet")
	}
	return ra.network(n), nil
}

func (ra *resourceAPI) handleNetworkDelete(r *http.Request) (any, error) {
	key, err := keyOf(r, "network")
	if err != nil {
		return nil, err
	}
	_, err = ra.Store.Commit(r.Context(), state.DropNetwork{Name: key})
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
	if err := ra.checkHostsAvoid(r.Context(), n, pool); err != nil {
		return nil, err
	}
	created, err := store.CommitAs[*cluster.Network](r.Context(), ra.Store, state.AddPool{Network: key, Pool: pool})
	return toWire(ra.network)(created, err)
}

// addressReportTime is ample for a host to report that it has lost an address.
const addressReportTime = 8 * time.Second

// checkHostsAvoid refuses a new pool of a network with NAT if a host has an address in its subnet, as on a second LAN
// for storage. The hosts would route that LAN into the network. The pools must be valid.
func (ra *resourceAPI) checkHostsAvoid(ctx context.Context, n *cluster.Network, pools ...cluster.AddressPool) error {
	if !n.NAT {
		return nil
	}
	for _, pool := range pools {
		// The hosts may still report the gateway of a network that was just removed.
		ctx, cancel := context.WithTimeout(ctx, addressReportTime)
		_ = ra.Store.WaitFor(ctx, func(s *state.State) bool { // the check below decides
			_, address := ra.hostIn(s, pool, n.Pools)
			return address != pool.Gateway
		})
		cancel()
		if host, address := ra.hostIn(ra.Store.State(), pool, n.Pools); host != "" {
			return api.Errorf(api.CodeConflict, "choose an unused range",
				"%s has the address %s, and could no longer reach %s", host, address, pool.Prefix)
		}
	}
	return nil
}

// hostIn returns a host that is up and has an address in the subnet of a pool but in none of the current ones, or "".
func (ra *resourceAPI) hostIn(
	s *state.State, pool cluster.AddressPool, current []cluster.AddressPool,
) (host, address string) {
	for _, h := range s.Hosts() {
		for _, address := range h.Addresses {
			a, _ := netip.ParseAddr(address)
			contains := func(p cluster.AddressPool) bool {
				subnet, _ := netip.ParsePrefix(p.Prefix)
				return subnet.Contains(a)
			}
			if contains(pool) && !slices.ContainsFunc(current, contains) && ra.Peers.Alive(h.Name) {
				return h.Name, address
			}
		}
	}
	return "", ""
}

// fillPool sets the defaults of a pool. Containers get the upper half of the prefix, or all of it in a routed network.
// With NAT, the hosts are the gateway at the first address.
func fillPool(pool *cluster.AddressPool, n *cluster.Network) error {
	p, err := netip.ParsePrefix(pool.Prefix)
	if err != nil {
		return api.Errorf(api.CodeUsage, "",
			"invalid address pool %q: use CIDR notation, such as 10.9.0.0/16 or fd00::/64", pool.Prefix)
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
