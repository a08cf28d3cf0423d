package filter

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/flows"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/nft"
)

// Steering keeps the flows through NAT with the hosts that translate them; steeringrules.go has the rules. It holds the
// anchors that have come with containers, and reads them back from the kernel after a restart. Only the kernel holds
// those that it learns from clients.
type Steering struct {
	rules *Rules

	mu        sync.Mutex
	routes    *runtime.Routes            // nil: not known yet, so the tables stay as they are
	published map[netip.Addr]bool        // the publishedAddresses of routes
	gateways  map[string]string          // the elements of gatewaySet; never modified
	anchors   map[runtime.FlowEnd]string // to the bytes of a MAC; nil: not read yet
	present   map[int][]runtime.NIC      // by CTID
	// servers holds what is written, by CTID. The value is nil for the rules of an earlier agent.
	servers map[int]map[netip.Addr]server
	stale   staleParts
}

// staleParts says what must be written.
type staleParts struct {
	main, anchors bool
	containers    []int
}

// anchorPart is the part of both tables that holds the elements of anchorSet.
const anchorPart = "anchors"

func bridgeSteering() nft.Table {
	return nft.Table{Family: nftables.TableFamilyBridge, Name: steeringTable}
}

func inetSteering() nft.Table {
	return nft.Table{Family: nftables.TableFamilyINet, Name: steeringTable}
}

// NewSteering returns a Steering that has read nothing yet. It is safe for concurrent use.
func NewSteering(rules *Rules) *Steering {
	return &Steering{rules: rules, present: map[int][]runtime.NIC{}, servers: map[int]map[netip.Addr]server{}}
}

// update calls change, which reports whether it has changed the anchors, and writes the stale parts.
func (s *Steering) update(change func() bool) (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer func() {
		if err != nil {
			err = fmt.Errorf("cannot steer the connections through NAT: %w", err)
		}
	}()
	if s.anchors == nil {
		if err := s.read(); err != nil {
			return err
		}
	}
	if change() {
		s.stale.anchors = true
	}
	if s.routes == nil {
		return nil
	}
	return s.write()
}

// write changes each table in one transaction. The bridge table comes first, because the other relies on it.
func (s *Steering) write() (err error) {
	var bridge, inet []nft.Part
	if s.stale.main {
		frames := steeringRules(*s.routes)
		sources := sourceRules(*s.routes)
		err = errors.Join(frames.checkLookups(), sources.checkLookups())
		bridge = append(bridge, frames.part(nft.Main))
		inet = append(inet, sources.part(nft.Main))
	}
	if s.stale.anchors {
		bridge = append(bridge, s.anchorElements(true))
		inet = append(inet, s.anchorElements(false))
	}
	changed := s.changedServers()
	for id, servers := range changed {
		parts, failed := serverParts(id, servers)
		err = errors.Join(err, failed)
		bridge = append(bridge, parts...)
	}
	if err == nil && len(bridge) > 0 {
		err = s.rules.writer.Put(bridgeSteering(), bridge...)
	}
	if err != nil {
		return err
	}
	for id, servers := range changed {
		s.servers[id] = servers
		if len(servers) == 0 {
			delete(s.servers, id)
		}
	}
	if len(inet) > 0 {
		if err := s.rules.writer.Put(inetSteering(), inet...); err != nil {
			return err
		}
	}
	s.stale = staleParts{}
	return nil
}

// changedServers returns the wanted servers of the containers whose rules must change.
func (s *Steering) changedServers() map[int]map[netip.Addr]server {
	changed := map[int]map[netip.Addr]server{}
	if !steers(*s.routes) {
		for id := range s.servers {
			changed[id] = nil
		}
		return changed
	}
	for _, id := range s.stale.containers {
		want := serversOf(id, s.present[id], s.published)
		have, exists := s.servers[id]
		inherited := exists && have == nil
		if inherited || !maps.Equal(have, want) {
			changed[id] = want
		}
	}
	return changed
}

func (s *Steering) anchorElements(withMACs bool) nft.Part {
	var t table
	if !steers(*s.routes) {
		return t.part(anchorPart)
	}
	versions := ipVersions()
	for end, mac := range s.anchors {
		e := nftables.SetElement{Key: []byte(flowKey(end))}
		if withMACs {
			e.Val = []byte(mac)
		}
		for _, v := range versions {
			if v.has(end.From.Addr()) {
				t.addElements(anchorSet+v.suffix, e)
			}
		}
	}
	return t.part(anchorPart)
}

// read loads what an earlier agent has left in the kernel.
func (s *Steering) read() error {
	anchors := map[runtime.FlowEnd]string{}
	for _, v := range ipVersions() {
		elements, err := s.rules.writer.Elements(bridgeSteering(), anchorSet+v.suffix)
		if err != nil {
			return err
		}
		for key, mac := range elements {
			if v.isFlowKey(key) {
				anchors[parseFlowKey([]byte(key))] = mac
			}
		}
		if elements, err = s.rules.writer.Elements(bridgeSteering(), senderMap+v.suffix); err != nil {
			return err
		}
		for name := range elements {
			if id, _, isPort := naming.ParsePort(unix.ByteSliceToString([]byte(name))); isPort {
				s.servers[id] = nil
			}
		}
	}
	s.anchors = anchors
	return nil
}

// SetRoutes writes the rules for these routes.
func (s *Steering) SetRoutes(r runtime.Routes) error {
	var failed error
	err := s.update(func() bool {
		failed = s.anchorOpenFlows(r)
		s.routes = &r
		s.published = publishedAddresses(r)
		s.gateways = macSets(r)[gatewaySet].elements
		s.stale.main = true
		s.stale.containers = slices.AppendSeq(s.stale.containers, maps.Keys(s.present))
		return true
	})
	return errors.Join(err, failed)
}

// anchorOpenFlows keeps on this host what it translates for its own containers, if their pool is about to get an exit.
func (s *Steering) anchorOpenFlows(r runtime.Routes) error {
	var floating []netip.Addr
	for _, f := range r.Floating {
		floating = append(floating, f.Reserved...)
	}
	own, _ := net.ParseMAC(r.Self.MAC)
	gained := slices.DeleteFunc(slices.Clone(r.Exits), func(e runtime.Egress) bool {
		had := func(old runtime.Egress) bool { return old.Pool == e.Pool && old.Exit != "" }
		return e.Exit == "" || s.routes == nil || slices.ContainsFunc(s.routes.Exits, had)
	})
	if len(gained) == 0 || own == nil {
		return nil
	}
	all, err := flows.List()
	for _, f := range all {
		for _, e := range f.Ends {
			leaves := func(x runtime.Egress) bool {
				return x.Pool.Contains(e.From.Addr()) && !x.Pool.Contains(e.To.Addr())
			}
			_, anchored := s.anchors[e]
			usesHostNAT := f.Open && f.Translated() && !f.Uses(floating...)
			if anchored || !usesHostNAT {
				continue
			}
			if slices.ContainsFunc(gained, leaves) && !slices.Contains(r.Self.Addresses, e.To.Addr()) {
				s.anchors[e] = string(own)
			}
		}
	}
	return err
}

// SetPresent records the NICs of a container that has ports or stand-ins on this host, or is about to get them. Without
// NICs, the host forgets the container's clients.
func (s *Steering) SetPresent(id int, nics []runtime.NIC) error {
	return s.update(func() bool {
		s.present[id] = nics
		if len(nics) == 0 {
			delete(s.present, id)
		}
		if !slices.Contains(s.stale.containers, id) {
			s.stale.containers = append(s.stale.containers, id)
		}
		return false
	})
}

// behindGateway returns the addresses of NICs in overlays.
func behindGateway(nics []runtime.NIC) (all []netip.Addr) {
	for _, nic := range nics {
		for _, p := range nic.Addresses {
			if nic.Segment.VNI != 0 {
				all = append(all, p.Addr())
			}
		}
	}
	return all
}

// Anchors returns all anchors.
func (s *Steering) Anchors() (all []runtime.Anchor, err error) {
	err = s.update(func() bool {
		for end, mac := range s.anchors {
			all = append(all, runtime.Anchor{FlowEnd: end, Gateway: net.HardwareAddr(mac).String()})
		}
		return false
	})
	return all, err
}

// Replace replaces the anchors of a container's NICs. It ignores those of other addresses, because they come from a
// checkpoint.
func (s *Steering) Replace(nics []runtime.NIC, anchors []runtime.Anchor) error {
	own := behindGateway(nics)
	return s.update(func() bool {
		before := len(s.anchors)
		maps.DeleteFunc(s.anchors,
			func(e runtime.FlowEnd, _ string) bool { return slices.Contains(own, e.From.Addr()) })
		changed := len(s.anchors) != before
		for _, a := range anchors {
			mac, _ := net.ParseMAC(a.Gateway)
			if len(mac) == 6 && slices.Contains(own, a.From.Addr()) && a.To.Addr().BitLen() == a.From.Addr().BitLen() {
				s.anchors[a.FlowEnd] = string(mac)
				changed = true
			}
		}
		return changed
	})
}

// Unanchor removes anchors, unless they have another gateway by now.
func (s *Steering) Unanchor(anchors []runtime.Anchor) error {
	err := s.update(func() bool {
		for _, a := range anchors {
			if net.HardwareAddr(s.anchors[a.FlowEnd]).String() == a.Gateway {
				delete(s.anchors, a.FlowEnd)
			}
		}
		return len(anchors) > 0
	})
	return errors.Join(err, s.changeClients(clientSet, anchors, s.rules.writer.DeleteElements))
}

// Gateway describes this host to AnchorsOf.
type Gateway struct {
	Floating func() ([]netip.Addr, error)          // lists the floating addresses
	MAC      func(runtime.Segment) (string, error) // returns the host's own MAC in an overlay
}

// AnchorsOf returns the anchors that a container needs on another host: those that it has, and one for each flow that
// this host tracks. The list is complete only while the ports are closed.
func (s *Steering) AnchorsOf(nics []runtime.NIC, host Gateway) (all []runtime.Anchor, err error) {
	own := behindGateway(nics)
	if len(own) == 0 {
		return nil, nil
	}
	if all, err = s.Anchors(); err != nil {
		return nil, err
	}
	all = ownedBy(nics, all)
	floating, err := host.Floating() // their flows follow them
	if err != nil {
		return nil, err
	}
	anchored := map[runtime.FlowEnd]bool{}
	for _, a := range all {
		anchored[a.FlowEnd] = true
	}
	for _, nic := range nics {
		if nic.Segment.VNI == 0 {
			continue
		}
		mac, err := host.MAC(nic.Segment)
		if err != nil {
			return nil, err
		}
		for _, p := range nic.Addresses {
			ends, err := flows.From(p.Addr(), s.followed(p.Addr(), floating)...)
			if err == nil {
				err = s.dropAnswered(p.Addr(), ends)
			}
			if err != nil {
				return nil, err
			}
			for e := range ends {
				if !anchored[e] && s.needsAnchor(nic, p, e) {
					all = append(all, runtime.Anchor{FlowEnd: e, Gateway: mac})
				}
			}
		}
	}
	return all, nil
}

// needsAnchor is false for flows that do not pass a gateway, that are steered by their address, or that any host
// answers.
func (s *Steering) needsAnchor(nic runtime.NIC, pool netip.Prefix, e runtime.FlowEnd) bool {
	to := e.To.Addr()
	if pool.Contains(to) { // with br_netfilter, conntrack sees bridged packets too
		return slices.Contains(nic.Gateways, to)
	}
	asksResolver := to == runtime.Resolver(to.Is4()) && e.Proto == unix.IPPROTO_UDP
	return !s.steersByAddress(to) && !asksResolver
}

// followed returns the floating addresses whose flows an address reaches without anchors: none, unless its pool has an
// exit.
func (s *Steering) followed(a netip.Addr, floating []netip.Addr) []netip.Addr {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.routes != nil && !slices.ContainsFunc(s.routes.Exits,
		func(e runtime.Egress) bool { return e.Exit != "" && e.Pool.Contains(a) }) {
		return nil
	}
	return floating
}

func (s *Steering) steersByAddress(to netip.Addr) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.routes != nil && slices.Contains(s.routes.Self.Addresses, to)
}

// flowKey encodes an end as the rules load it. Each field is padded to a multiple of four bytes.
func flowKey(e runtime.FlowEnd) string {
	key := slices.Concat(e.From.Addr().AsSlice(), e.To.Addr().AsSlice(), []byte{e.Proto, 0, 0, 0})
	key = binary.BigEndian.AppendUint32(key, uint32(e.From.Port())<<16)
	return string(binary.BigEndian.AppendUint32(key, uint32(e.To.Port())<<16))
}

func parseFlowKey(key []byte) runtime.FlowEnd {
	addresses := key[:len(key)-12]
	rest := key[len(key)-12:]
	from, _ := netip.AddrFromSlice(addresses[:len(addresses)/2])
	to, _ := netip.AddrFromSlice(addresses[len(addresses)/2:])
	return runtime.FlowEnd{
		Proto: rest[0],
		From:  netip.AddrPortFrom(from, binary.BigEndian.Uint16(rest[4:])),
		To:    netip.AddrPortFrom(to, binary.BigEndian.Uint16(rest[8:])),
	}
}
