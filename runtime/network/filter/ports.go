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
	countersSuffix = " counters" // follows the name of a port, whose counters and log outlive its rules
	isolationPart  = "isolation" // the elements that a runtime.Isolation adds to the guard and conntrack tables
)

func guardID() nft.Table { return nft.Table{Family: nftables.TableFamilyBridge, Name: naming.Table} }

// sharedRules returns what all ports share in the guard table.
func sharedRules(near []netip.Prefix) table {
	t := table{sets: map[string]set{}}
	t.addDropChains()
	t.addChain(headersChain, headerRules())
	t.addChain(dhcpChain, dhcpRules())
	sent := chain{name: "prerouting", hook: nftables.ChainHookPrerouting, priority: -300}
	t.addDispatcher(guardMap, sent, expr.MetaKeyIIFNAME)
	t.addDispatcher(filterMap, chain{name: "postrouting", hook: nftables.ChainHookPostrouting}, expr.MetaKeyOIFNAME)
	for _, v := range ipVersions() {
		t.sets[hostSet+v.suffix] = v.set(nil) // trustedHosts has the elements
	}
	t.addLocalNetworks(near)
	t.addSignalSets()
	return t
}

// portParts returns the accounting, anti-spoofing and firewall rules of a port, and its counters. A frame that the
// container sends passes the chains PORT-sent, PORT and PORT-out. One that it receives passes PORT-received and
// PORT-in.
func portParts(port string, nic runtime.NIC) (rules, counters nft.Part, err error) {
	mac, err := net.ParseMAC(nic.MAC)
	if err != nil {
		return rules, counters, err
	}
	t := table{sets: map[string]set{}}
	firewallIn, firewallOut := t.addFirewall(port, nic)
	t.addChain(port, guardRules(mac, nic, firewallOut))

	sent := chain{name: outbound().chain(port), rules: rateLimit(nic.Rates.Out)}
	for _, p := range nic.Addresses { // most frames need no other rule of the guard
		passed := outbound().countIP(port, versionOf(p.Addr()), ownSegment(mac, p), firewallOut)
		sent.rules = append(sent.rules, passed...)
	}
	sent.rules = append(sent.rules, outbound().count(port, goTo(port))...)
	received := chain{name: inbound().chain(port), rules: inbound().count(port, firewallIn)}
	t.chains = append(t.chains, sent, received)
	t.dispatch(guardMap, port, sent.name)
	t.dispatch(filterMap, port, received.name)

	counters = denialsPart(port, nic.Firewall)
	for _, d := range []direction{outbound(), inbound()} {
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
		if strings.HasPrefix(name, port+"-"+logSet) {
			return port + countersSuffix
		}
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
	case guardMap, filterMap:
		return l.PartOf(t, port)
	}
	return l.PartOf(t, set)
}
