package desired

import (
	"net/netip"
	"slices"

	"github.com/vzcluster/vzcluster/runtime/network/host/object"
)

// Take returns o with further addresses and routes of the bridge. A route replaces one to the same destination.
func (o Owned) Take(addresses []netip.Prefix, routes []object.Route) Owned {
	o.Addresses = slices.Clone(o.Addresses)
	o.Routes = slices.Clone(o.Routes)
	for _, a := range addresses {
		if !slices.Contains(o.Addresses, a) {
			o.Addresses = append(o.Addresses, a)
		}
	}
	for _, r := range routes {
		if at := o.indexOf(r); at >= 0 {
			o.Routes[at] = r
		} else {
			o.Routes = append(o.Routes, r)
		}
	}
	// A gateway may need a route without one.
	slices.SortStableFunc(o.Routes, func(a, b object.Route) int { return a.Via.BitLen() - b.Via.BitLen() })
	return o
}

func (o Owned) indexOf(r object.Route) int {
	return slices.IndexFunc(o.Routes, func(old object.Route) bool {
		return old.To == r.To && old.Table == r.Table && old.Metric == r.Metric
	})
}

// Follow returns o with the changes that the administrator has made on purpose, given what the bridge has now. A
// replaced route is kept in its new form. A replaced address gives its IP version back to the administrator. What is
// merely missing stays, and is therefore restored.
func (o Owned) Follow(addresses []netip.Prefix, routes []object.Route) Owned {
	for _, old := range o.Addresses {
		sameVersion := func(p netip.Prefix) bool { return p.Addr().Is4() == old.Addr().Is4() }
		succeeds := func(a netip.Prefix) bool { return sameVersion(a) && !slices.Contains(o.Addresses, a) }
		if !slices.Contains(addresses, old) && slices.ContainsFunc(addresses, succeeds) {
			o.Addresses = slices.DeleteFunc(slices.Clone(o.Addresses), sameVersion)
			o.Routes = slices.DeleteFunc(slices.Clone(o.Routes), func(r object.Route) bool { return sameVersion(r.To) })
		}
	}
	return o.Take(nil, slices.DeleteFunc(slices.Clone(routes), func(r object.Route) bool { return o.indexOf(r) < 0 }))
}
