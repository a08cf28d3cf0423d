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
	"github.com/vzcluster/vzcluster/runtime/network/flows"
)

// Steering keeps the flows through NAT with the hosts that translate them; steeringrules.go has the rules. It holds the
// anchors, and the addresses whose clients need no source NAT. Both are read back from the kernel after a restart.
type Steering struct {
	mu      sync.Mutex
	rules   *Rules
	written bool                       // rules has the tables of the next fields
	routes  *runtime.Routes            // nil: not known yet, so the tables stay as they are
	anchors map[runtime.FlowEnd]string // to the bytes of a MAC; nil: not read yet
	present map[netip.Addr]int         // to the CTID
}

// NewSteering returns a Steering that has read nothing yet. It is safe for concurrent use.
func NewSteering(rules *Rules) *Steering { return &Steering{rules: rules} }

// update calls change, and writes the tables if it returns true.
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
		s.written = false
	}
	if s.written || s.routes == nil {
		return nil
	}
	sources := sourceRules(*s.routes, s.anchors, s.present)
	if err := s.rules.put(nftables.TableFamilyINet, steeringTable, sources); err != nil {
		return err
	}
	err = s.rules.put(nftables.TableFamilyBridge, steeringTable, steeringRules(*s.routes, s.anchors))
	s.written = err == nil
	return err
}

// read loads what an earlier agent has left in the kernel.
func (s *Steering) read() error {
	anchors := map[runtime.FlowEnd]string{}
	present := map[netip.Addr]int{}
	for _, v := range ipVersions() {
		list, err := s.rules.elements(nftables.TableFamilyBridge, steeringTable, anchorSet+v.suffix)
		if err != nil {
			return err
		}
		for _, e := range list {
			anchors[parseFlowKey(e.Key)] = string(e.Val)
		}
		if list, err = s.rules.elements(nftables.TableFamilyINet, steeringTable, presentSet+v.suffix); err != nil {
			return err
		}
		for _, e := range list {
			a, _ := netip.AddrFromSlice(e.Key)
			present[a] = int(binary.NativeEndian.Uint32(e.Val))
		}
	}
	s.anchors = anchors
	s.present = present
	return nil
}

// SetRoutes writes the rules for these routes.
func (s *Steering) SetRoutes(r runtime.Routes) error {
	var failed error
	err := s.update(func() bool {
		failed = s.anchorOpenFlows(r)
		s.routes = &r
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

// SetPresent records the NICs of a container whose ports are open, or none. A container with a second NIC may answer
// its clients through that one.
func (s *Steering) SetPresent(id int, nics []runtime.NIC) error {
	return s.update(func() bool {
		was := maps.Clone(s.present)
		maps.DeleteFunc(s.present, func(_ netip.Addr, owner int) bool { return owner == id })
		if len(nics) == 1 {
			for _, a := range behindGateway(nics) {
				s.present[a] = id
			}
		}
		return !maps.Equal(was, s.present)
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
	return s.update(func() bool {
		for _, a := range anchors {
			if net.HardwareAddr(s.anchors[a.FlowEnd]).String() == a.Gateway {
				delete(s.anchors, a.FlowEnd)
			}
		}
		return len(anchors) > 0
	})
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
	all = slices.DeleteFunc(all, func(a runtime.Anchor) bool { return !slices.Contains(own, a.From.Addr()) })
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
			if err != nil {
				return nil, err
			}
			for _, e := range ends {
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
