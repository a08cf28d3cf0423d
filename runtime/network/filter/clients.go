package filter

import (
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/nft"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// publishedAddresses returns the addresses that have published ports, each with whether one of those is for UDP.
func publishedAddresses(r runtime.Routes) map[netip.Addr]bool {
	udp := map[netip.Addr]bool{}
	for _, f := range r.Forwards {
		udp[f.To.Addr()] = udp[f.To.Addr()] || f.Proto == unix.IPPROTO_UDP
	}
	return udp
}

// serversOf returns the servers of a container by their address.
func serversOf(id int, nics []runtime.NIC, published map[netip.Addr]bool) map[netip.Addr]server {
	all := map[netip.Addr]server{}
	for _, nic := range nics {
		mac, _ := net.ParseMAC(nic.MAC) // SetPorts has checked it
		for _, a := range behindGateway([]runtime.NIC{nic}) {
			if udp, has := published[a]; has {
				all[a] = server{ipVersion: versionOf(a), port: naming.Port(id, nic.Index), mac: string(mac), udp: udp}
			}
		}
	}
	return all
}

// serverParts returns a part of the bridge table for every possible port of a container.
func serverParts(id int, servers map[netip.Addr]server) (parts []nft.Part, err error) {
	for _, port := range naming.Ports(id) {
		t := table{sets: map[string]set{}}
		for _, s := range servers {
			if s.port != port {
				continue
			}
			s.addTo(&t)
			for name, chain := range map[string]string{senderMap: "sent", receiverMap: "received"} {
				to := &expr.Verdict{Kind: expr.VerdictJump, Chain: s.name(chain)}
				t.addElements(name+s.suffix, nftables.SetElement{Key: naming.Padded(port), VerdictData: to},
					nftables.SetElement{Key: naming.Padded(naming.StandIn(port)), VerdictData: to})
			}
		}
		err = errors.Join(err, t.checkLookups())
		parts = append(parts, t.part(port))
	}
	return parts, err
}

// allServers returns the servers whose rules exist.
func (s *Steering) allServers() map[netip.Addr]server {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := map[netip.Addr]server{}
	for _, some := range s.servers {
		maps.Copy(all, some)
	}
	return all
}

// Clients implements runtime.Flows.
func (s *Steering) Clients() (all []runtime.Anchor, err error) {
	for _, sv := range s.allServers() {
		elements, err := s.rules.writer.Elements(bridgeSteering(), sv.name(clientSet))
		if err != nil {
			return nil, err
		}
		all = append(all, sv.parseAnchors(elements)...)
	}
	return all, nil
}

// These limits bound the work for a frozen container.
const (
	fewClients    = 256  // fewer anchors are all saved, without a look at the container's sockets
	fewExchanges  = 1000 // so many new UDP exchanges are saved even if they have been answered
	mostExchanges = 4096 // of waitingSet, and of sessionSet
)

// OpenEnds lists the ends of a container's open connections.
type OpenEnds func() (map[runtime.FlowEnd]bool, error)

// ClientsOf returns the learned anchors that a container needs on another host. Its ports must be closed.
func (s *Steering) ClientsOf(id int, nics []runtime.NIC, open OpenEnds) (all []runtime.Anchor, err error) {
	for _, nic := range nics {
		if nic.Segment.VNI == 0 {
			continue
		}
		for _, v := range ipVersions() { // the maps may be those of an earlier agent
			some, err := s.neededClients(server{ipVersion: v, port: naming.Port(id, nic.Index)}, open)
			if err != nil {
				return nil, err
			}
			all = append(all, some...)
		}
	}
	return all, nil
}

// neededClients does not read the whole map of a busy server, because most entries there are of flows that have ended.
func (s *Steering) neededClients(sv server, open OpenEnds) ([]runtime.Anchor, error) {
	w := s.rules.writer
	found, err := w.SomeElements(bridgeSteering(), sv.name(clientSet), fewClients)
	if err != nil {
		return nil, err
	}
	var keys []string
	if len(found) == fewClients {
		clear(found)
		ends, err := open()
		if err != nil {
			return nil, err
		}
		for e := range ends {
			keys = append(keys, flowKey(e))
		}
	}
	for _, name := range []string{waitingSet, sessionSet} {
		exchanges, err := w.SomeElements(bridgeSteering(), sv.name(name), mostExchanges)
		if err != nil {
			return nil, err
		}
		keys = slices.AppendSeq(keys, maps.Keys(exchanges))
	}
	settled := func(key string) bool { return found[key] != "" || !sv.isFlowKey(key) }
	for _, name := range []string{clientSet, spareSet} {
		keys = slices.DeleteFunc(keys, settled)
		more, err := w.Lookup(bridgeSteering(), sv.name(name), keys)
		if err != nil {
			return nil, err
		}
		maps.Copy(found, more)
	}
	turns, err := s.lookupTurns(sv, slices.DeleteFunc(keys, settled))
	maps.Copy(found, turns)
	return sv.parseAnchors(found), err
}

// dropAnswered removes the single UDP exchanges of published ports from a result of flows.From, if they are many. It
// leaves those that wait for an answer.
func (s *Steering) dropAnswered(a netip.Addr, ends map[runtime.FlowEnd]bool) error {
	if len(ends) <= fewExchanges {
		return nil
	}
	published := s.targets(unix.IPPROTO_UDP)
	var single []runtime.FlowEnd
	for e, open := range ends {
		if !open && e.Proto == unix.IPPROTO_UDP && published[e.From] {
			single = append(single, e)
		}
	}
	sv := s.allServers()[a]
	if len(single) <= fewExchanges || !sv.udp {
		return nil
	}
	waiting, err := s.rules.writer.SomeElements(bridgeSteering(), sv.name(waitingSet), mostExchanges)
	for _, e := range single {
		if _, waits := waiting[flowKey(e)]; !waits {
			delete(ends, e)
		}
	}
	return err
}

// targets returns the containers' ends of the published ports of a protocol.
func (s *Steering) targets(proto uint8) map[netip.AddrPort]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.routes == nil {
		return nil
	}
	all := map[netip.AddrPort]bool{}
	for _, f := range s.routes.Forwards {
		if f.Proto == proto {
			all[f.To] = true
		}
	}
	return all
}

// WithoutClosed removes the closed TCP connections to published ports from a long result of AnchorsOf.
func (s *Steering) WithoutClosed(anchors []runtime.Anchor, open OpenEnds) ([]runtime.Anchor, error) {
	if len(anchors) < fewClients {
		return anchors, nil
	}
	ends, err := open()
	if err != nil {
		return nil, err
	}
	published := s.targets(unix.IPPROTO_TCP)
	return slices.DeleteFunc(anchors, func(a runtime.Anchor) bool {
		return a.Proto == unix.IPPROTO_TCP && published[a.From] && !ends[a.FlowEnd]
	}), nil
}

func (v ipVersion) parseAnchors(elements map[string]string) (all []runtime.Anchor) {
	for key, mac := range elements {
		if v.isFlowKey(key) {
			end := parseFlowKey([]byte(key))
			all = append(all, runtime.Anchor{FlowEnd: end, Gateway: net.HardwareAddr(mac).String()})
		}
	}
	return all
}

// isFlowKey is false for the keys of a set that another program has replaced.
func (v ipVersion) isFlowKey(key string) bool { return len(key) == 2*int(v.key.Bytes)+12 }

// Strays implements runtime.Flows.
func (s *Steering) Strays() (all []runtime.FlowEnd, err error) {
	for _, v := range ipVersions() {
		elements, failed := s.rules.writer.Elements(inetSteering(), straySet+v.suffix)
		err = errors.Join(err, failed)
		for key := range elements {
			if v.isFlowKey(key) {
				all = append(all, parseFlowKey([]byte(key)))
			}
		}
	}
	return all, err
}

// RestoreClients adds a result of ClientsOf. It ignores other addresses than those of the NICs, because the anchors
// come from a checkpoint.
func (s *Steering) RestoreClients(nics []runtime.NIC, anchors []runtime.Anchor) error {
	own := ownedBy(nics, anchors)
	add := s.rules.writer.AddElements
	return errors.Join(s.changeClients(clientSet, own, add), s.changeClients(sessionSet, own, add))
}

func ownedBy(nics []runtime.NIC, anchors []runtime.Anchor) []runtime.Anchor {
	own := behindGateway(nics)
	foreign := func(a runtime.Anchor) bool { return !slices.Contains(own, a.From.Addr()) }
	return slices.DeleteFunc(slices.Clone(anchors), foreign)
}

// Learn does for replayed frames what the rules do for those that pass the bridge.
func (s *Steering) Learn(nic runtime.NIC, frames []packet.Frame) error {
	s.mu.Lock()
	gateways := s.gateways
	s.mu.Unlock()
	found := map[string][]runtime.Anchor{}
	for _, frame := range frames {
		if _, signed := gateways[string(frame.From)]; !signed {
			continue
		}
		ip, _ := frame.IP()
		add := func(set string, ends packet.Ends) {
			end := runtime.FlowEnd{Proto: ip.Protocol, From: ends.To, To: ends.From}
			found[set] = append(found[set], runtime.Anchor{FlowEnd: end, Gateway: frame.From.String()})
		}
		udp, isUDP := ip.UDP()
		tcp, isTCP := ip.TCP()
		switch {
		case isUDP:
			add(clientSet, udp)
			add(sessionSet, udp)
		case !isTCP || tcp.Flags&packet.RST != 0:
		case tcp.Flags&packet.ACK == 0:
			add(askedSet, tcp.Ends)
		default:
			add(clientSet, tcp.Ends)
		}
	}
	var err error
	for set, anchors := range found {
		err = errors.Join(err, s.changeClients(set, ownedBy([]runtime.NIC{nic}, anchors), s.rules.writer.AddElements))
	}
	return err
}

// changeClients passes anchors to a change of one map of their servers. It ignores those that have no server.
func (s *Steering) changeClients(
	set string, anchors []runtime.Anchor, change func(nft.Table, string, []nft.Element) error,
) (err error) {
	if len(anchors) == 0 {
		return nil
	}
	servers := s.allServers()
	seen := map[runtime.FlowEnd]bool{}
	bySet := map[string][]nft.Element{}
	for _, a := range anchors {
		sv, served := servers[a.From.Addr()]
		mac, _ := net.ParseMAC(a.Gateway)
		valid := served && len(mac) == 6 && sv.has(a.To.Addr())
		if set == sessionSet {
			valid = valid && sv.udp && a.Proto == unix.IPPROTO_UDP
			mac = nil
		}
		name := sv.name(set)
		if !valid || seen[a.FlowEnd] || len(bySet[name]) == maxClients {
			continue
		}
		seen[a.FlowEnd] = true
		e := nft.Element{Key: flowKey(a.FlowEnd), Value: string(mac), Lifetime: connected}
		if set == askedSet {
			e.Lifetime = roundTrip
		} else if a.Proto == unix.IPPROTO_UDP {
			e.Lifetime = flowTimeout
		}
		bySet[name] = append(bySet[name], e)
	}
	for name, elements := range bySet {
		err = errors.Join(err, change(bridgeSteering(), name, elements))
	}
	return err
}
