package filter

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
)

// isolationTable is the name of two tables. The one of the bridge family filters what containers send and receive. The
// one of the inet family filters what the host receives and forwards.
const isolationTable = "vzcluster-isolation"

// Names of sets. Sets of IP addresses come in pairs, with the suffixes 4 and 6.
const hostSet, containerSet, chosenSet = "hosts", "containers", "chosen"

// trustedHosts returns the elements of the guard table that the firewall rules with FirewallRule.Hosts match.
func trustedHosts(hosts []netip.Addr) (t table) {
	for _, v := range ipVersions() {
		t.addElements(hostSet+v.suffix, v.set(hosts).list()...)
	}
	return t
}

// ipVersion holds what differs between the rules for IPv4 and IPv6.
type ipVersion struct {
	suffix              string
	key                 nftables.SetDatatype
	etherType           uint16
	family              byte
	source, destination uint32 // offsets in the header
	loopback            netip.Prefix
}

func ipVersions() []ipVersion {
	return []ipVersion{
		{
			"4", nftables.TypeIPAddr, unix.ETH_P_IP, unix.NFPROTO_IPV4, ip4Source, 16,
			netip.MustParsePrefix("127.0.0.0/8"),
		},
		{
			"6", nftables.TypeIP6Addr, unix.ETH_P_IPV6, unix.NFPROTO_IPV6, ip6Source, 24,
			netip.MustParsePrefix("::1/128"),
		},
	}
}

func versionOf(a netip.Addr) ipVersion {
	if a.Is4() {
		return ipVersions()[0]
	}
	return ipVersions()[1]
}

// set returns a set of the addresses that have this version.
func (v ipVersion) set(addrs []netip.Addr) set {
	s := set{key: v.key, elements: map[string]string{}}
	for _, a := range addrs {
		if v.has(a) {
			s.elements[string(a.AsSlice())] = ""
		}
	}
	return s
}

func (v ipVersion) load(offset uint32) []expr.Any {
	return []expr.Any{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: v.key.Bytes},
	}
}

// in matches if the address at an offset is in a set.
func (v ipVersion) in(offset uint32, name string) []expr.Any {
	return join(v.load(offset), lookup(name+v.suffix, false))
}

func (v ipVersion) notIn(offset uint32, name string) []expr.Any {
	return join(v.load(offset), lookup(name+v.suffix, true))
}

func (v ipVersion) inRange(offset uint32, r runtime.AddressRange, op expr.CmpOp) []expr.Any {
	return append(v.load(offset),
		&expr.Range{Op: op, Register: 1, FromData: r.First.AsSlice(), ToData: r.Last.AsSlice()})
}

func (v ipVersion) toLoopback() []expr.Any {
	return within(v.destination, v.loopback.Addr().AsSlice(), v.loopback.Bits())
}

func lookup(name string, invert bool) []expr.Any {
	return []expr.Any{&expr.Lookup{SourceRegister: 1, SetName: name, Invert: invert}}
}

func loadMAC(offset uint32) []expr.Any {
	return []expr.Any{&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseLLHeader, Offset: offset, Len: 6}}
}

// chosenMACs returns the set of Isolation.ChosenMACs.
func chosenMACs(i runtime.Isolation) set {
	s := set{key: nftables.TypeEtherAddr, elements: map[string]string{}}
	for _, text := range i.ChosenMACs {
		if mac, err := net.ParseMAC(text); err == nil { // the port of such a NIC cannot be created
			s.elements[string(mac)] = ""
		}
	}
	return s
}

// fromChosenMAC matches the frames of the containers that fromContainerMAC misses. The table must have chosenSet.
func fromChosenMAC() []expr.Any { return join(loadMAC(etherSource), lookup(chosenSet, false)) }

// fromContainerMAC matches the frames of all containers with an assigned MAC address, including those that this host
// does not know yet. It returns nil if there is no such range.
func fromContainerMAC(i runtime.Isolation) []expr.Any {
	first, _ := net.ParseMAC(i.FirstMAC)
	last, _ := net.ParseMAC(i.LastMAC)
	if first == nil || last == nil {
		return nil
	}
	return append(loadMAC(etherSource), &expr.Range{Op: expr.CmpOpEq, Register: 1, FromData: first, ToData: last})
}

// frameRules returns the bridge table.
func frameRules(i runtime.Isolation) (table, error) {
	const priority = -250 // after the guard, which makes source addresses true
	t := table{sets: map[string]set{chosenSet: chosenMACs(i)}}
	sent := chain{name: "prerouting", hook: nftables.ChainHookPrerouting, priority: priority}
	if len(i.Groups) > 0 {
		sent.add(jumpByPort(expr.MetaKeyIIFNAME, "sent"))
	}
	// Only a SYN can open a connection to a cluster port, so most frames need none of the lookups below.
	sent.add(protocol(unix.IPPROTO_TCP), notSYN(), verdict(expr.VerdictAccept))
	// This rule protects hosts that have no rules of their own, and acts before NAT makes the sender look like a host.
	closed := chain{name: "to-hosts"}
	for _, p := range i.ClusterPorts {
		closed.add(service(p.Proto, p.Number), verdict(expr.VerdictDrop))
	}
	for _, v := range ipVersions() {
		t.sets[hostSet+v.suffix] = v.set(i.Hosts)
		if from := fromContainerMAC(i); from != nil {
			sent.add(ether(v.etherType), from, v.in(v.destination, hostSet), jump(closed.name))
		}
		sent.add(ether(v.etherType), v.in(v.destination, hostSet), fromChosenMAC(), jump(closed.name))
		for _, m := range i.Unfiltered {
			from := comesFrom(naming.Padded(naming.Port(m.ID, m.Index)))
			sent.add(ether(v.etherType), from, v.in(v.destination, hostSet), jump(closed.name))
		}
	}
	if len(i.Groups) > 0 {
		received := chain{name: "postrouting", hook: nftables.ChainHookPostrouting, priority: priority}
		broadcasts := chain{name: "broadcasts", rules: unknownBroadcasts(i)}
		toMany := masked(expr.PayloadBaseLLHeader, 0, []byte{1}, []byte{1}, expr.CmpOpEq)
		received.add(jumpByPort(expr.MetaKeyOIFNAME, "received"))
		received.add(toMany, goTo(broadcasts.name))
		t.chains = append(t.chains, received, broadcasts)
		if err := t.addGroups(i.Groups); err != nil {
			return t, err
		}
	}
	t.chains = append(t.chains, sent, closed)
	return t, nil
}

// unknownBroadcasts drops the broadcasts and multicasts of containers that this host does not know yet, except address
// resolution. The sender's host cannot tell who will receive them.
func unknownBroadcasts(i runtime.Isolation) [][]expr.Any {
	from := fromContainerMAC(i)
	accept := verdict(expr.VerdictAccept)
	if from == nil {
		return nil
	}
	return [][]expr.Any{
		join(ether(unix.ETH_P_ARP), accept),
		join(protocol(unix.IPPROTO_ICMPV6), transport(0, []byte{neighbourSolicitation}), accept),
		join(from, loadMAC(etherSource), lookup(containerSet+"mac", true), verdict(expr.VerdictDrop)),
	}
}

// addGroups drops what a port exchanges with a container that is neither in its group nor in a peer of it. MAC
// addresses cover broadcasts and link-local addresses, and IP addresses cover what a router has forwarded.
//
// Both ports check both directions, so it suffices that one of the two hosts knows both containers. The host of the
// container that was connected later does. That also holds for a one-way link.
func (t *table) addGroups(groups []runtime.Group) error {
	members := map[string][]runtime.Member{}
	callers := map[string][]runtime.Member{} // those that reach a group through a one-way link
	var all []runtime.Member
	for _, g := range groups {
		members[g.Name] = g.Members
		all = append(all, g.Members...)
		for _, other := range g.Reaches {
			callers[other] = append(callers[other], g.Members...)
		}
	}
	if len(callers) > 0 {
		t.addChain(answersChain, answerRules())
	}
	err := t.addMembers(containerSet, all)
	for _, name := range []string{"sent", "received"} {
		t.sets[name] = set{key: nftables.TypeIFName, elements: map[string]string{}}
	}
	for _, g := range groups {
		name := "group-" + g.Name + "-"
		var called []runtime.Member
		for _, other := range g.Reaches {
			called = append(called, members[other]...)
		}
		allowed := slices.Concat(g.Members, called, callers[g.Name])
		for _, peer := range g.Peers {
			allowed = append(allowed, members[peer]...)
		}
		err = errors.Join(err, t.addMembers(name, allowed))
		dropOthers := func(load []expr.Any, suffix string) []expr.Any {
			return join(load, lookup(containerSet+suffix, false), load[len(load)-1:], lookup(name+suffix, true),
				verdict(expr.VerdictDrop))
		}
		toOther := dropOthers(loadMAC(0), "mac") // a bridge floods frames for a MAC that it has not learned
		sent := chain{name: name + "sent", rules: [][]expr.Any{toOther}}
		received := chain{
			name: name + "received", rules: [][]expr.Any{toOther, dropOthers(loadMAC(etherSource), "mac")},
		}
		for _, v := range ipVersions() {
			sent.rules = append(sent.rules, dropOthers(join(ether(v.etherType), v.load(v.destination)), v.suffix))
			received.rules = append(received.rules, dropOthers(join(ether(v.etherType), v.load(v.source)), v.suffix))
		}
		err = errors.Join(err, t.limitToAnswers(&sent, callers[g.Name], true))
		err = errors.Join(err, t.limitToAnswers(&received, called, false))
		t.chains = append(t.chains, sent, received)
		for _, m := range g.Members {
			port := naming.Port(m.ID, m.Index)
			key := string(naming.Padded(port))
			standIn := string(naming.Padded(naming.StandIn(port)))
			t.sets["sent"].elements[key] = sent.name
			t.sets["received"].elements[key] = received.name
			t.sets["received"].elements[standIn] = received.name
		}
	}
	return err
}

// addMembers adds the sets of the members' MAC, IPv4 and IPv6 addresses.
func (t *table) addMembers(name string, members []runtime.Member) error {
	macs := set{key: nftables.TypeEtherAddr, elements: map[string]string{}}
	var addrs []netip.Addr
	for _, m := range members {
		mac, err := net.ParseMAC(m.MAC)
		if err != nil {
			return fmt.Errorf("container %d: %w", m.ID, err)
		}
		macs.elements[string(mac)] = ""
		addrs = append(addrs, m.Addresses...)
	}
	t.sets[name+"mac"] = macs
	for _, v := range ipVersions() {
		t.sets[name+v.suffix] = v.set(addrs)
	}
	return nil
}

// packetRules returns the inet table.
func packetRules(i runtime.Isolation) table {
	t := table{sets: map[string]set{chosenSet: chosenMACs(i)}}
	for _, v := range ipVersions() {
		t.sets[hostSet+v.suffix] = v.set(i.Hosts)
		t.sets[containerSet+v.suffix] = v.set(i.Containers)
	}
	t.chains = slices.Concat(inputChains(i), forwardChains(i))
	t.addPortFilters(i.Filters)
	return t
}

func fromOverlay() []expr.Any {
	return comesFrom([]byte(naming.OverlayPrefix))
}

// inputChains close the cluster ports on all addresses of this host, including link-local and new ones. They also limit
// the resolver addresses, and the overlays without NAT, to DNS.
func inputChains(i runtime.Isolation) []chain {
	accept := verdict(expr.VerdictAccept)
	drop := verdict(expr.VerdictDrop)
	in := chain{name: "input", hook: nftables.ChainHookInput, priority: *nftables.ChainPriorityFilter}
	const dnsPort = 53
	neighbours := chain{name: "only-neighbours"}
	for _, message := range []byte{neighbourSolicitation, neighbourAdvertisement} {
		neighbours.add(protocol(unix.IPPROTO_ICMPV6), transport(0, []byte{message}), accept)
	}
	neighbours.add(drop)
	dns := chain{name: "resolver"}
	dns.add(fromOverlay(), service(unix.IPPROTO_UDP, dnsPort), accept)
	dns.add(fromOverlay(), service(unix.IPPROTO_TCP, dnsPort), accept)
	dns.add(goTo(neighbours.name))
	cluster := chain{name: "cluster-ports", rules: [][]expr.Any{
		// A reply to the client of a published port may have any port.
		join(protocol(unix.IPPROTO_TCP), notSYN(), accept),
		join(fromOverlay(), drop),
		join(comesFrom(naming.Padded(naming.Router)), drop),
	}}
	for _, v := range ipVersions() {
		in.add(family(v.family), header(v.destination, runtime.Resolver(v.key.Bytes == 4).AsSlice()), goTo(dns.name))
		cluster.rules = append(cluster.rules,
			join(family(v.family), v.in(v.source, hostSet), accept),
			join(family(v.family), v.in(v.source, containerSet), drop))
	}
	if from := fromContainerMAC(i); from != nil {
		cluster.add(fromEthernet(), from, drop)
	}
	cluster.add(fromEthernet(), fromChosenMAC(), drop)
	for _, vni := range i.Closed {
		in.add(comesFrom(naming.Padded(naming.Overlay(vni))), goTo(neighbours.name))
	}
	for _, p := range i.ClusterPorts {
		in.add(service(p.Proto, p.Number), goTo(cluster.name))
	}
	return []chain{in, dns, neighbours, cluster}
}

// forwardChains keep packets inside the overlays without NAT. They also keep containers behind NAT from a container
// that this host does not know yet, because the receiver would see only a host's address.
func forwardChains(i runtime.Isolation) []chain {
	drop := verdict(expr.VerdictDrop)
	ch := chain{name: "forward", hook: nftables.ChainHookForward, priority: *nftables.ChainPriorityFilter}
	for _, vni := range i.Closed { // with br_netfilter, bridged frames reach this chain too
		name := naming.Padded(naming.Overlay(vni))
		ch.add(comesFrom(name), notTo(name), drop)
	}
	pools := chain{name: "pools"}
	for _, r := range i.Pools {
		v := versionOf(r.First)
		unknown := join(v.inRange(v.destination, r, expr.CmpOpEq), v.notIn(v.destination, containerSet),
			v.notIn(v.destination, hostSet))
		pools.add(family(v.family), unknown, drop)
	}
	if len(pools.rules) > 0 {
		// iifname "vzo*" oifname != "vzo*" ct direction original goto pools
		ch.add(fromOverlay(), notTo([]byte(naming.OverlayPrefix)), notReply(), goTo(pools.name))
	}
	if len(ch.rules) == 0 { // every packet would pass the hook
		return nil
	}
	return []chain{ch, pools}
}

// addPortFilters applies the firewalls of containers to the clients of published ports, on the first host that a
// client's packet passes. The container's own firewall admits all hosts to such a port. Therefore these chains also
// check what the host sends or routes directly to the container.
func (t *table) addPortFilters(filters []runtime.PortFilter) {
	if len(filters) == 0 {
		return
	}
	const priority = -150 // after connection tracking, before destination NAT
	accept := verdict(expr.VerdictAccept)
	check := chain{name: "published"}
	in := chain{name: "prerouting", hook: nftables.ChainHookPrerouting, priority: priority}
	// Every packet of a client is checked, so that a new rule ends its connection.
	in.add([]expr.Any{
		&expr.Ct{Key: expr.CtKeyDIRECTION, Register: 1}, &expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: []byte{0}},
	}, accept)
	for _, v := range ipVersions() {
		check.add(family(v.family), v.toLoopback(), accept) // the relay's own connection is checked
		checked := join(family(v.family), v.in(v.source, hostSet))
		in.rules = append(in.rules, join(checked, v.in(v.destination, hostSet), accept),
			join(checked, v.in(v.destination, containerSet), accept))
	}
	in.rules = append(in.rules, goTo(check.name))
	out := chain{name: "output", hook: nftables.ChainHookOutput, priority: priority}
	out.add(protocol(unix.IPPROTO_TCP), notSYN(), accept) // the agent resets connections in the name of their clients
	out.add(protocol(unix.IPPROTO_UDP), established(), accept)
	out.add(goTo(check.name))
	chains := t.addClientChains(filters)
	for _, p := range portProtocols() {
		ports := set{key: nftables.TypeInetService, value: nftables.TypeVerdict, elements: map[string]string{}}
		for i, f := range filters {
			if f.Proto == p.number {
				ports.elements[portKey(f.Number)] = chains[i]
			}
		}
		t.sets[p.name+"-clients"] = ports
		t.sets[p.name+"-ports"] = ports.keys()
		published := join(loadPort(p.number), lookup(p.name+"-ports", false))
		decide := join(loadPort(p.number), verdictOf(p.name+"-clients"))
		for _, v := range ipVersions() {
			// ip daddr @hosts tcp dport vmap @tcp-clients
			check.add(family(v.family), published, v.in(v.destination, hostSet), decide)
		}
		// tcp dport @tcp-ports fib daddr type local tcp dport vmap @tcp-clients
		check.add(published, toThisHost(), decide)
	}
	for _, v := range ipVersions() {
		t.sets[targetSet+v.suffix] = v.filteredTargets(filters, chains)
		// ip daddr . meta l4proto . th dport vmap @targets
		check.add(family(v.family), v.loadTarget(false), verdictOf(targetSet+v.suffix))
	}
	t.chains = append(t.chains, in, out, check)
}

// filteredTargets maps the containers' ends of filtered ports to their chains.
func (v ipVersion) filteredTargets(filters []runtime.PortFilter, chains []string) set {
	s := set{key: v.targetType(), value: nftables.TypeVerdict, elements: map[string]string{}}
	for i, f := range filters {
		for _, to := range f.To {
			if v.has(to.Addr()) {
				s.elements[targetKey(f.Proto, to)] = chains[i]
			}
		}
	}
	return s
}

// addClientChains adds a chain for each distinct list of clients, and returns the name of each filter's chain.
func (t *table) addClientChains(filters []runtime.PortFilter) (names []string) {
	byClients := map[string]string{}
	for i, f := range filters {
		if i > 0 && slices.Equal(f.Clients, filters[i-1].Clients) { // a key for each port of a range takes too long
			names = append(names, names[i-1])
			continue
		}
		key := fmt.Sprint(f.Clients)
		if byClients[key] == "" {
			name := "clients-" + strconv.Itoa(len(byClients))
			byClients[key] = name
			t.addChain(name, peerRules(f.Clients))
		}
		names = append(names, byClients[key])
	}
	return names
}

// peerRules accept or drop a packet by its source.
func peerRules(clients []runtime.FirewallRule) (rules [][]expr.Any) {
	for _, r := range clients {
		var match []expr.Any
		if a := r.Peer.Addr(); r.Peer.IsValid() {
			match = join(family(versionOf(a).family), within(versionOf(a).source, a.AsSlice(), r.Peer.Bits()))
		}
		decision := expr.VerdictAccept
		if r.Deny {
			decision = expr.VerdictDrop
		}
		rules = append(rules, join(match, verdict(decision)))
	}
	return rules
}

// notReply matches packets in the direction in which their connection was opened.
func notReply() []expr.Any {
	return []expr.Any{
		&expr.Ct{Key: expr.CtKeyDIRECTION, Register: 1}, &expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{0}},
	}
}
