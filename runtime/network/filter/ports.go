package filter

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/nft"
)

// The guard table has a part with the name of each port. These parts change at other times.
const (
	countersSuffix = " counters" // follows the name of a port, whose counters outlive its rules
	isolationPart  = "isolation" // the elements that a runtime.Isolation adds to the guard and conntrack tables
)

func guardID() nft.Table { return nft.Table{Family: nftables.TableFamilyBridge, Name: naming.Table} }

// sharedRules returns what all ports share in the guard table.
func sharedRules(near []netip.Prefix) table {
	t := table{sets: map[string]set{}}
	t.addDropChains()
	t.addChain(headersChain, headerRules())
	t.addChain(dhcpChain, dhcpRules())
	guard := chain{name: "prerouting", hook: nftables.ChainHookPrerouting, priority: -300}
	t.addDispatcher(guardMap, guard, expr.MetaKeyIIFNAME)
	t.addDispatcher(filterMap, chain{name: "postrouting", hook: nftables.ChainHookPostrouting}, expr.MetaKeyOIFNAME)
	for _, v := range ipVersions() {
		t.sets[hostSet+v.suffix] = v.set(nil) // trustedHosts has the elements
	}
	t.addTrafficClasses(near)
	return t
}

// portParts returns the anti-spoofing, firewall and accounting rules of a port, and its counters.
func portParts(port string, nic runtime.NIC) (rules, counters nft.Part, err error) {
	mac, err := net.ParseMAC(nic.MAC)
	if err != nil {
		return rules, counters, err
	}
	var t table
	t.addChain(port, guardRules(mac, nic, goTo(port+filterDirections()[1].suffix)))
	t.dispatch(guardMap, port, port)
	t.addFirewall(port, nic.Firewall)
	counters.Name = port + countersSuffix
	for _, d := range directions() {
		t.addChain(d.chain(port), d.rules(port, nic.Rates.Out))
		t.dispatch(d.name, port, d.chain(port))
		counters.Counters = append(counters.Counters, d.counter(port, classLocal), d.counter(port, classOutside))
	}
	return t.part(port), counters, nil
}

// SetPorts gives a container the rules of exactly these NICs, in one transaction. Counters stay until Forget.
func (r *Rules) SetPorts(id int, nics []runtime.NIC) error { return r.setPorts(id, nics, false) }

// ResumePorts is SetPorts for a container that an earlier agent has connected. Compare reports what was missing.
func (r *Rules) ResumePorts(id int, nics []runtime.NIC) error { return r.setPorts(id, nics, true) }

func (r *Rules) setPorts(id int, nics []runtime.NIC, expected bool) error {
	var parts []nft.Part
	for index, port := range naming.Ports(id) {
		i := slices.IndexFunc(nics, func(nic runtime.NIC) bool { return nic.Index == index })
		if i < 0 {
			parts = append(parts, nft.Part{Name: port})
			continue
		}
		rules, counters, err := portParts(port, nics[i])
		if err != nil {
			return err
		}
		rules.Expected = expected
		parts = append(parts, rules, counters)
	}
	if err := r.writer.Put(guardID(), parts...); err != nil {
		return fmt.Errorf("cannot install the rules of container %d: %w", id, err)
	}
	if len(nics) == 0 {
		r.nics.Delete(id)
	} else {
		r.nics.Store(id, slices.Clone(nics))
	}
	return nil
}

// layout implements nft.Layout.
type layout struct{}

// PartOf implements nft.Layout.
func (layout) PartOf(t nft.Table, name string) string {
	port, _, _ := strings.Cut(name, "-")
	hasPorts := t == guardID() || t == bridgeSteering()
	if _, _, isPort := naming.ParsePort(port); isPort && hasPorts {
		return port
	}
	return nft.Main
}

// PartOfCounter implements nft.Layout.
func (l layout) PartOfCounter(t nft.Table, name string) string {
	if port := l.PartOf(t, name); port != nft.Main {
		return port + countersSuffix
	}
	return nft.Main
}

// PartOfElement implements nft.Layout.
func (l layout) PartOfElement(t nft.Table, set, key string) string {
	if t.Name == conntrackTable && set == chosenSet {
		return isolationPart
	}
	link := strings.TrimRight(key, "\x00")
	port := strings.Replace(link, naming.StandIn("vz"), "vz", 1)
	if t.Name == steeringTable {
		switch strings.TrimRight(set, "46") {
		case anchorSet:
			return anchorPart
		case senderMap, receiverMap:
			return l.PartOf(t, port)
		}
	}
	if t != guardID() {
		return nft.Main
	}
	switch set {
	case hostSet + "4", hostSet + "6":
		return isolationPart
	case guardMap, filterMap, directions()[0].name, directions()[1].name:
		return l.PartOf(t, port)
	}
	return l.PartOf(t, set)
}
