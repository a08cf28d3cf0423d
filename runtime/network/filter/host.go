package filter

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"

	"github.com/google/nftables"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/nft"
)

// Host holds the inputs of the tables that all containers share. What it refers to must not change afterwards.
type Host struct {
	Bridge string
	Near   []netip.Prefix // traffic with these networks counts as local
	NAT    bool           // masquerade the containers on the hosts' LAN

	Routes    *runtime.Routes    // nil: its tables stay as they are
	Isolation *runtime.Isolation // nil: its tables stay as they are

	Transit  [2]bool  // we have enabled forwarding, for IPv4 and IPv6; false: the table stays as it is
	External []string // the interfaces that lead to other machines

	// FloatingLANs has the interface of each floating address that this host could hold. While it is nil, the rules of
	// existing addresses stay as they are.
	FloatingLANs map[netip.Addr]string
}

// SetHost writes the shared tables. It computes only those whose inputs have changed, and continues after a failure.
func (r *Rules) SetHost(h Host) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	was := r.host
	h.Routes = cmp.Or(h.Routes, was.Routes)
	h.Isolation = cmp.Or(h.Isolation, was.Isolation)
	r.host = h
	sameLAN := h.Bridge == was.Bridge && h.NAT == was.NAT
	sameRoutes := sameLAN && h.Routes == was.Routes
	sameTransit := h.Transit == was.Transit && slices.Equal(h.External, was.External)
	var err error
	for _, group := range []struct {
		same    bool
		write   func(Host) error
		failure string
	}{
		{
			slices.Equal(h.Near, was.Near), r.putGuard,
			"cannot set up the anti-spoofing rules (does the kernel have nftables for bridges?)",
		},
		// A port is filtered before it is published.
		{h.Isolation == was.Isolation, r.putIsolation, "cannot isolate containers"},
		{sameRoutes && sameTransit, r.putTransit, "cannot restrict IP forwarding to containers"},
		{sameRoutes, r.putRoutes, "cannot set up overlays, NAT and published ports"},
		{
			sameRoutes && reflect.DeepEqual(h.FloatingLANs, was.FloatingLANs), r.putFloating,
			"cannot set up the floating addresses",
		},
	} {
		if group.same && r.written {
			continue
		}
		if failed := group.write(h); failed != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", group.failure, failed))
		}
	}
	r.written = err == nil
	return err
}

func (r *Rules) putGuard(h Host) error {
	return r.put(nftables.TableFamilyBridge, naming.Table, sharedRules(h.Near))
}

func (r *Rules) putIsolation(h Host) error {
	if h.Isolation == nil {
		return nil
	}
	frames, err := frameRules(*h.Isolation)
	if err != nil {
		return err
	}
	return errors.Join(
		r.put(nftables.TableFamilyBridge, isolationTable, frames),
		r.put(nftables.TableFamilyINet, isolationTable, packetRules(*h.Isolation)),
		r.writer.Put(guardID(), trustedHosts(h.Isolation.Hosts).part(isolationPart)),
		r.putChosenMACs(h),
	)
}

func (r *Rules) putChosenMACs(h Host) error {
	if h.Isolation == nil || !r.limited {
		return nil
	}
	var t table
	t.addElements(chosenSet, chosenMACs(*h.Isolation).list()...)
	return r.writer.Put(nft.Table{Family: nftables.TableFamilyINet, Name: conntrackTable}, t.part(isolationPart))
}

// LimitConntrack limits the conntrack entries of each container. It is apart from SetHost, because a kernel may lack
// the feature. It is idempotent and keeps the counts.
func (r *Rules) LimitConntrack() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.put(nftables.TableFamilyINet, conntrackTable, conntrackRules(conntrackLimit())); err != nil {
		return err
	}
	r.limited = true
	return r.putChosenMACs(r.host)
}

// HasTransit reports whether this agent or an earlier one has enabled forwarding.
func (r *Rules) HasTransit(v6 bool) (bool, error) {
	return r.writer.Has(nft.Table{Family: ipFamily(v6), Name: transitTable}, nft.Main)
}

func (r *Rules) putTransit(h Host) error {
	for i, v6 := range []bool{false, true} {
		if !h.Transit[i] {
			continue
		}
		exists, err := r.HasTransit(v6)
		if err != nil {
			return err
		}
		if exists && h.Routes == nil { // the earlier agent's rules accept the pools with NAT
			continue
		}
		if err := r.put(ipFamily(v6), transitTable, transitRules(h.egress(v6), h.Bridge, h.External)); err != nil {
			return err
		}
	}
	return nil
}

func (r *Rules) putRoutes(h Host) error {
	if h.Routes == nil {
		return nil
	}
	overlays := slices.Collect(maps.Keys(h.Routes.Overlays))
	err := r.put(nftables.TableFamilyINet, naming.Table, admissionRules(overlays, h.Routes.Hosts))
	for _, v6 := range []bool{false, true} {
		err = errors.Join(err,
			r.put(ipFamily(v6), forwardTable, forwardRules(h.forwards(v6), h.Routes.Pools, v6)),
			r.put(ipFamily(v6), naming.Table, egressRules(h.egress(v6), h.Bridge)))
	}
	return err
}

func (r *Rules) putFloating(h Host) (err error) {
	if h.Routes == nil {
		return nil
	}
	if h.FloatingLANs == nil && len(h.Routes.Floating) > 0 {
		return nil
	}
	for _, v := range ipVersions() {
		t := v.floatingRules(*h.Routes, h.FloatingLANs)
		err = errors.Join(err, r.put(nftables.TableFamily(v.family), floatingTable, t))
	}
	return err
}

// egress returns the pools of one IP version that this host masquerades.
func (h Host) egress(v6 bool) []runtime.Egress {
	if h.Routes == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(h.Routes.Exits), func(e runtime.Egress) bool {
		translated := e.VNI != 0 || h.NAT
		return !translated || e.Pool.Addr().Is6() != v6
	})
}

// forwards returns the published ports of one IP version.
func (h Host) forwards(v6 bool) []runtime.Forward {
	if h.Routes == nil {
		return nil
	}
	otherVersion := func(f runtime.Forward) bool { return f.To.Addr().Is6() != v6 }
	return slices.DeleteFunc(slices.Clone(h.Routes.Forwards), otherVersion)
}

// needs reports whether the traffic or the protection of a NIC depends on the shared part of a table.
func (h Host) needs(nic runtime.NIC, t nft.Table) bool {
	v6 := t.Family == nftables.TableFamilyIPv6
	switch {
	case t == guardID(), t.Name == isolationTable:
		return true
	case t.Name == conntrackTable, t.Name == transitTable: // they protect the host and its neighbours
		return false
	case t.Name == forwardTable:
		return slices.ContainsFunc(h.forwards(v6), func(f runtime.Forward) bool {
			return slices.ContainsFunc(nic.Addresses, func(p netip.Prefix) bool { return p.Addr() == f.To.Addr() })
		})
	case t.Name == naming.Table && t.Family != nftables.TableFamilyINet:
		return slices.ContainsFunc(h.egress(v6), func(e runtime.Egress) bool {
			return slices.ContainsFunc(nic.Addresses, e.Pool.Overlaps)
		})
	}
	return nic.Segment.VNI != 0
}
