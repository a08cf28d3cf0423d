package state

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// useBridged ends the errors about a kind of network that cannot carry what was requested.
const useBridged = "use an interface in a LAN, VLAN or bridge network"

func inSameNetwork(a, b cluster.NIC) bool {
	return cmp.Or(a.Network, cluster.DefaultNetwork) == cmp.Or(b.Network, cluster.DefaultNetwork)
}

// setExceptions normalizes and validates the filter exceptions of ct, whose interfaces must be final. old is the
// container before the change, or nil.
func (s *State) setExceptions(old, ct *cluster.Container) (err error) {
	var had cluster.FilterExceptions
	if old != nil {
		had = old.FilterExceptions
	}
	// keeps decides about an exception that the container already has. It ends with its interface, and never passes to
	// another network, because the users of a project can replace interfaces.
	keeps := func(name string) (bool, error) {
		was, _ := old.NIC(name)
		now, exists := ct.NIC(name)
		if exists && !inSameNetwork(was, now) {
			return false, cluster.Refuse(cluster.ErrConflict, "cannot move %s of %s to another network, because it "+
				"has --allow-source or --filter-off; remove the interface first, and then add it", name, ct.Ref())
		}
		return exists, nil
	}
	ct.AllowedSources, err = distinct(ct.AllowedSources, func(word string) (string, bool, error) {
		a, err := cluster.ParseAllowedSource(word)
		switch {
		case err != nil:
			return "", false, err
		case slices.Contains(had.AllowedSources, a.String()):
			keep, err := keeps(a.NIC)
			return a.String(), keep, err
		}
		return a.String(), true, s.CheckAllowedSource(ct, a)
	})
	if err != nil {
		return err
	}
	if len(ct.AllowedSources) > cluster.MaxAllowedSources {
		return cluster.Refuse(cluster.ErrInvalid, "a container can have at most %d allowed sources, not %d; "+
			"use subnets", cluster.MaxAllowedSources, len(ct.AllowedSources))
	}
	ct.FilterOff, err = distinct(ct.FilterOff, func(name string) (string, bool, error) {
		if slices.Contains(had.FilterOff, name) {
			keep, err := keeps(name)
			return name, keep, err
		}
		return name, true, s.CheckFilterOff(ct, name)
	})
	return err
}

// distinct returns the different words that convert keeps, in order. The word "none" stands for no word.
func distinct(words []string, convert func(string) (word string, keep bool, err error)) (kept []string, err error) {
	for _, word := range words {
		if word == "none" {
			continue
		}
		word, keep, err := convert(word)
		if err != nil {
			return nil, err
		}
		if keep && !slices.Contains(kept, word) {
			kept = append(kept, word)
		}
		if len(kept) > cluster.MaxAllowedSources {
			break // the caller refuses it
		}
	}
	return kept, nil
}

func (s *State) networkOfNIC(ct *cluster.Container, name string) (*cluster.Network, error) {
	nic, exists := ct.NIC(name)
	if !exists {
		return nil, cluster.Refuse(cluster.ErrInvalid,
			"%s has no network interface %q; name eth0, or one that --nic-add has added", ct.Ref(), name)
	}
	return s.mustNetwork(nic.Network)
}

// CheckFilterOff returns ErrInvalid unless the source filter of a container's interface can be turned off.
func (s *State) CheckFilterOff(ct *cluster.Container, nic string) error {
	n, err := s.networkOfNIC(ct, nic)
	if err == nil && !n.Bridged() {
		return cluster.Refuse(cluster.ErrInvalid, "cannot turn off the filter of %s: the %s network %s delivers "+
			"frames only to the MAC addresses that the cluster has assigned; %s", nic, n.Kind, n.Name, useBridged)
	}
	return err
}

// CheckAllowedSource returns ErrInvalid if replies could not reach a source, and ErrConflict if it would take addresses
// that the cluster uses.
func (s *State) CheckAllowedSource(ct *cluster.Container, a cluster.AllowedSource) error {
	n, err := s.networkOfNIC(ct, a.NIC)
	if err != nil {
		return err
	}
	refuse := func(kind error, format string, args ...any) error {
		return cluster.Refuse(kind, "cannot allow the source %s: %s", a, fmt.Sprintf(format, args...))
	}
	if n.Kind == cluster.NetworkRouted {
		return refuse(cluster.ErrInvalid, "the routed network %s delivers only the addresses that the cluster has "+
			"assigned; %s", n.Name, useBridged)
	}
	pools, err := poolsOf(n)
	if err != nil || !a.Claimable(n) {
		return err
	}
	for o := range s.With(UsesDHCP) {
		if o.ID != ct.ID && slices.ContainsFunc(o.DHCPLeases, a.Takes) {
			return refuse(cluster.ErrConflict, "%s has leased an address in it; choose addresses outside of the DHCP "+
				"server's range", describeAsOwner(o))
		}
	}
	for _, pool := range pools {
		first := a.Prefix.Addr()
		switch {
		case !pool.prefix.Contains(first):
		case !n.Bridged():
			return refuse(cluster.ErrInvalid, "in the overlay network %s, hosts find only the addresses of %s that "+
				"the cluster has assigned; use --ip-add, or %s", n.Name, pool.prefix, useBridged)
		case a.Prefix.IsSingleIP() && first == pool.gateway: // a router; the cluster never assigns this address
		case a.Prefix.Contains(pool.first) || pool.inRange(first):
			return refuse(cluster.ErrConflict, "the cluster assigns %s to %s to containers; choose an address "+
				"outside of that range, or use --ip-add", pool.first, pool.last)
		}
	}
	if !slices.ContainsFunc(pools, func(p *addressPool) bool { return p.prefix.Overlaps(a.Prefix) }) {
		return nil // a router forwards the packets of hosts into other networks
	}
	if slices.ContainsFunc(slices.Collect(maps.Keys(s.hostAddresses())), a.Prefix.Contains) {
		return refuse(cluster.ErrConflict, "a host has an address in it; choose another one")
	}
	return s.checkNotFloating("the source "+a.String(), a.Prefix.Contains)
}

// CheckDHCPServer returns ErrInvalid if a container has only overlays, in which clients on other hosts cannot find a
// DHCP server. In a routed network it can serve through a relay.
func (s *State) CheckDHCPServer(ct *cluster.Container) error {
	for _, nic := range ct.AllNICs() {
		if n := s.Network(nic.Network); n != nil && n.Kind != cluster.NetworkOverlay {
			return nil
		}
	}
	return cluster.Refuse(cluster.ErrInvalid, "cannot enable %s for %s: an overlay network carries no broadcasts "+
		"between hosts; %s", cluster.FeatureDHCPServer, ct.Ref(), useBridged)
}

// inheritExceptions gives ct the filter exceptions of from, for the interfaces that have the same name and network in
// both. It passes a sentence to note for each exception that it leaves out.
func (s *State) inheritExceptions(from, ct *cluster.Container, note func(format string, args ...any)) {
	try := func(nic string, add cluster.FilterExceptions) {
		next := *ct
		next.AllowedSources = slices.Concat(ct.AllowedSources, add.AllowedSources)
		next.FilterOff = slices.Concat(ct.FilterOff, add.FilterOff)
		was, _ := from.NIC(nic)
		now, _ := ct.NIC(nic)
		if !inSameNetwork(was, now) {
			note("%s was left out, because the network of %s has changed", add.ExceptionFlags(), nic)
		} else if err := s.setExceptions(ct, &next); err != nil {
			note("%s was left out: %v", add.ExceptionFlags(), err)
		} else {
			*ct = next
		}
	}
	for _, word := range from.AllowedSources[:min(len(from.AllowedSources), cluster.MaxAllowedSources)] {
		a, _ := cluster.ParseAllowedSource(word) // setExceptions reports the error
		try(a.NIC, cluster.FilterExceptions{AllowedSources: []string{word}})
	}
	for _, nic := range from.FilterOff[:min(len(from.FilterOff), cluster.MaxNICs)] {
		try(nic, cluster.FilterExceptions{FilterOff: []string{nic}})
	}
}

// setExceptions gives a restored container its filter exceptions. In place, it keeps those of the original. Those of
// the backup return only for an administrator, and not in a copy, which would claim the same addresses.
func (c *BeginRestore) setExceptions(r restorer, ct, original *cluster.Container) {
	saved := c.Manifest.Container
	switch {
	case original != nil && original.Desired != cluster.WantDestroyed:
		r.s.inheritExceptions(original, ct, r.note)
		if saved.ExceptionFlags() != original.ExceptionFlags() {
			r.note("it has the --allow-source and --filter-off of the replaced container, not those of the backup")
		}
	case c.Admin && !c.IsCopy():
		r.s.inheritExceptions(saved, ct, r.note)
	case saved.HasExceptions():
		r.note("its --allow-source and --filter-off were left out; an administrator can set them again")
	}
}
