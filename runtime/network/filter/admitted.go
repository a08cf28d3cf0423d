package filter

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/nft"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// Firewall reads and changes the flows that the firewall of one NIC has admitted. It does nothing for a NIC without
// one.
type Firewall struct {
	writer *nft.Writer
	port   string
	nic    runtime.NIC
	hosts  []netip.Addr
}

// Firewall returns the firewall of a NIC that SetPorts has installed.
func (r *Rules) Firewall(id int, nic runtime.NIC) Firewall {
	r.mu.Lock()
	defer r.mu.Unlock()
	isolation := cmp.Or(r.host.Isolation, &runtime.Isolation{})
	return Firewall{writer: r.writer, port: naming.Port(id, nic.Index), nic: nic, hosts: isolation.Hosts}
}

// admits reports whether the rules allow the container's end of a flow, or else its peer, to open it.
func (f Firewall) admits(e runtime.FlowEnd, out bool) bool {
	port := e.From.Port()
	if out {
		port = e.To.Port()
	}
	proto := e.Proto
	if proto == unix.IPPROTO_ICMPV6 {
		proto = unix.IPPROTO_ICMP
	}
	for _, r := range f.nic.Firewall.Rules {
		ofTraffic := r.Out == out && cmp.Or(r.Proto, proto) == proto
		ofPort := r.First <= port && port <= cmp.Or(r.Last, port)
		if ofTraffic && ofPort && f.coversPeer(r, e.To.Addr()) {
			return !r.Deny
		}
	}
	if out {
		return !f.nic.Firewall.DenyOut
	}
	return !f.nic.Firewall.DenyIn
}

func (f Firewall) coversPeer(r runtime.FirewallRule, peer netip.Addr) bool {
	if r.Hosts { // if the hosts are not known yet, the host that has translated the flow decides
		return f.hosts == nil || slices.Contains(f.hosts, peer)
	}
	return !r.Peer.IsValid() || r.Peer.Contains(peer)
}

// setOf returns the name of the set for a flow with this opener.
func (f Firewall) setOf(e runtime.FlowEnd, out bool) string {
	kind := otherSet
	if e.Proto == unix.IPPROTO_TCP {
		kind = tcpSet
	}
	return versionOf(e.To.Addr()).flowSet(f.port, kind+inOrOut(out))
}

// edits collects lifetimes by set and key.
type edits map[string]map[string]time.Duration

func (all edits) add(set, key string, lifetime time.Duration) {
	if all[set] == nil {
		all[set] = map[string]time.Duration{}
	}
	all[set][key] = lifetime
}

// apply passes the elements of each set to a change.
func (all edits) apply(change func(nft.Table, string, []nft.Element) error) error {
	for set, lifetimes := range all {
		var elements []nft.Element
		for key, lifetime := range lifetimes {
			elements = append(elements, nft.Element{Key: key, Lifetime: lifetime})
		}
		if err := change(guardID(), set, elements); err != nil {
			return err
		}
	}
	return nil
}

// Flow is a saved element of a set.
type Flow struct {
	Key     []byte
	Seconds int64 // the remaining lifetime; 0: it has none
}

// savedSets returns how many elements Save reads of each set, by the end of its name.
func savedSets() map[string]int {
	const connections, exchanges = 4096, 16384
	limits := map[string]int{reviewedSet: 1}
	for _, v := range ipVersions() {
		limits[cutSet+v.suffix] = connections
		for _, opener := range []string{"in", "out"} {
			limits[tcpSet+opener+v.suffix] = connections
			limits[otherSet+opener+v.suffix] = exchanges
		}
	}
	return limits
}

// Save adds the flows to those of other NICs. Most entries of a busy container are of flows that have ended, so it
// reads only the start of a large set, and looks up the open connections in the rest.
func (f Firewall) Save(saved map[string][]Flow, open OpenEnds) error {
	if f.nic.Firewall == nil {
		return nil
	}
	for kind, limit := range savedSets() {
		set := f.port + "-" + kind
		found, err := f.writer.Dump(guardID(), set, limit)
		if err == nil && len(found) == limit {
			err = f.addOpen(found, set, open)
		}
		if err != nil {
			return err
		}
		name := fmt.Sprint(f.nic.MAC, " ", kind)
		for key, e := range found {
			seconds := (e.Lifetime + time.Second - 1) / time.Second
			saved[name] = append(saved[name], Flow{Key: []byte(key), Seconds: int64(seconds)})
		}
	}
	return nil
}

// addOpen adds the open connections that a set has.
func (f Firewall) addOpen(found map[string]nft.Element, set string, open OpenEnds) error {
	if !strings.HasPrefix(set, f.port+"-"+tcpSet) {
		return nil
	}
	ends, err := open()
	if err != nil {
		return err
	}
	var keys []string
	for e := range ends {
		if strings.HasSuffix(set, versionOf(e.To.Addr()).suffix) {
			keys = append(keys, flowKey(e))
		}
	}
	admitted, err := f.writer.Lookup(guardID(), set, keys)
	for key := range admitted {
		found[key] = nft.Element{Lifetime: connected}
	}
	return err
}

// Restore adds the flows that Save has saved for this NIC.
func (f Firewall) Restore(saved map[string][]Flow) error {
	if f.nic.Firewall == nil {
		return nil
	}
	added := edits{}
	for kind := range savedSets() {
		for _, flow := range saved[fmt.Sprint(f.nic.MAC, " ", kind)] {
			lifetime := time.Duration(flow.Seconds) * time.Second
			if kind != reviewedSet { // a handshake must outlast the rest of the restore
				lifetime = min(max(lifetime, unanswered), connected)
			}
			added.add(f.port+"-"+kind, string(flow.Key), lifetime)
		}
	}
	return added.apply(f.writer.AddElements)
}

// Admission decides like the firewall's chains about frames that the container receives without them.
type Admission struct {
	firewall   Firewall
	opened     edits
	fragmented map[netip.Addr]bool // the senders of first fragments that have passed
	failure    error
}

// Admission returns an Admission that has seen no frames.
func (f Firewall) Admission() *Admission {
	return &Admission{firewall: f, opened: edits{}, fragmented: map[netip.Addr]bool{}}
}

// Passes reports whether a frame may be delivered after Record.
func (a *Admission) Passes(frame packet.Frame) bool {
	ip, isIP := frame.IP()
	_, isARP := frame.ARP()
	_, solicits := ip.Solicitation()
	switch {
	case a.firewall.nic.Firewall == nil, isARP, solicits:
		return true
	case !isIP:
		return false
	case ip.LaterFragment:
		return a.fragmented[ip.From]
	}
	passes := a.passesPacket(ip)
	if passes && ip.Fragment {
		a.fragmented[ip.From] = true
	}
	return passes
}

func (a *Admission) passesPacket(ip packet.IP) bool {
	f := a.firewall
	e := runtime.FlowEnd{Proto: ip.Protocol, From: netip.AddrPortFrom(ip.To, 0), To: netip.AddrPortFrom(ip.From, 0)}
	if ip.Protocol != unix.IPPROTO_TCP && ip.Protocol != unix.IPPROTO_UDP {
		return f.admits(e, false)
	}
	ends, valid := ip.UDP()
	lifetime := flowTimeout
	tcp, isTCP := ip.TCP()
	if isTCP {
		ends = tcp.Ends
		lifetime = unanswered
	} else if !valid {
		return false
	}
	e.From = ends.To
	e.To = ends.From
	opens := isTCP && tcp.Flags&(packet.SYN|packet.ACK) == packet.SYN
	if a.has(f.setOf(e, false), e) {
		return !opens || f.admits(e, false)
	}
	if !opens && a.has(f.setOf(e, true), e) {
		return true
	}
	if !f.admits(e, false) || !opens && a.has(f.cutSetOf(e), reversed(e)) {
		return false
	}
	if tcp.Flags&packet.RST == 0 {
		a.opened.add(f.setOf(e, false), flowKey(e), lifetime)
	}
	return true
}

func (a *Admission) has(set string, e runtime.FlowEnd) bool {
	found, err := a.firewall.writer.Lookup(guardID(), set, []string{flowKey(e)})
	a.failure = cmp.Or(a.failure, err)
	return len(found) > 0
}

// Record adds the flows that the frames have opened, so that their answers pass.
func (a *Admission) Record() error {
	return cmp.Or(a.opened.apply(a.firewall.writer.AddElements), a.failure)
}
