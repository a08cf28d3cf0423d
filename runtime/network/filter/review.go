package filter

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// Guest reaches the TCP connections in a container's network namespace.
type Guest interface {
	// Openers calls flows.Openers. Root in the container can forge its result.
	Openers() (map[runtime.FlowEnd]bool, error)
	// Signal calls flows.Signal.
	Signal(resets map[runtime.FlowEnd]bool) error
}

// review holds the changes that make the flows of a port agree with its rules.
type review struct {
	Firewall
	added, removed edits
	signals        map[runtime.FlowEnd]bool // true: reset it; false: make the peer confirm it
}

// Review ends the flows that the rules no longer admit. If the port has no record of its flows, as after its first rule
// or a flush of the ruleset, Review also admits the connections that the rules allow. It costs one lookup if the rules
// have not changed. The port must be open.
func (f Firewall) Review(guest Guest) error {
	if f.nic.Firewall == nil {
		return nil
	}
	set := f.port + "-" + reviewedSet
	hash := string(binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(fmt.Append(nil, *f.nic.Firewall))))
	earlier, err := f.writer.Elements(guardID(), set)
	if _, same := earlier[hash]; err != nil || same && len(earlier) == 1 {
		return err
	}
	r := review{Firewall: f, added: edits{}, removed: edits{}, signals: map[runtime.FlowEnd]bool{}}
	if len(earlier) == 0 {
		err = r.adopt(guest)
	} else {
		err = r.cutRefused()
	}
	if err != nil {
		return err
	}
	if err := r.apply(guest); err != nil {
		return err
	}

	// The set is never empty in between, or the next agent would trust the container's sockets.
	if err := (edits{set: {hash: 0}}).apply(f.writer.AddElements); err != nil {
		return err
	}
	outdated := edits{}
	for key := range earlier {
		if key != hash {
			outdated.add(set, key, 0)
		}
	}
	return outdated.apply(f.writer.DeleteElements)
}

func (r review) apply(guest Guest) error {
	if err := r.added.apply(r.writer.AddElements); err != nil {
		return err
	}
	if err := r.removed.apply(r.writer.DeleteElements); err != nil {
		return err
	}
	if len(r.signals) == 0 {
		return nil
	}
	return guest.Signal(r.signals)
}

// cutRefused cuts the recorded flows that the rules do not admit.
func (r review) cutRefused() error {
	for _, v := range ipVersions() {
		for kind, out := range map[string]bool{
			tcpSet + "in": false, tcpSet + "out": true, otherSet + "in": false, otherSet + "out": true,
		} {
			keys, err := r.writer.SomeElements(guardID(), v.flowSet(r.port, kind), math.MaxInt)
			if err != nil {
				return err
			}
			for key := range keys {
				if !v.isFlowKey(key) {
					continue
				}
				if e := parseFlowKey([]byte(key)); !r.admits(e, out) {
					r.cut(e, out)
				}
			}
		}
	}
	return nil
}

func (r review) cut(e runtime.FlowEnd, out bool) {
	r.removed.add(r.setOf(e, out), flowKey(e), 0)
	answering := e
	if out {
		answering = reversed(e)
	}
	switch e.Proto {
	case unix.IPPROTO_TCP:
		r.added.add(r.cutSetOf(e), flowKey(answering), connected)
		r.signal(e, endingSet)
	case unix.IPPROTO_UDP:
		r.added.add(r.cutSetOf(e), flowKey(answering), flowTimeout)
	}
}

func (r review) signal(e runtime.FlowEnd, set string) {
	r.added.add(set+versionOf(e.To.Addr()).suffix, flowKey(e), roundTrip)
	r.signals[e] = set == endingSet
}

// adopt decides about the connections that the container says it has. The container could open an outgoing one anyway.
// The peer must confirm an incoming one.
func (r review) adopt(guest Guest) error {
	openers, err := guest.Openers()
	if err != nil {
		return err
	}
	for e, out := range openers {
		if !r.carries(e) {
			continue
		}
		r.removed.add(r.setOf(e, !out), flowKey(e), 0) // a packet may have made the other end look like the opener
		switch {
		case !r.admits(e, out):
			r.cut(e, out)
		case out:
			r.added.add(r.setOf(e, out), flowKey(e), connected)
		default:
			r.signal(e, claimedSet)
		}
	}
	return nil
}

// carries reports whether a connection leaves the container with an address of the NIC.
func (f Firewall) carries(e runtime.FlowEnd) bool {
	own := e.From.Addr()
	if own == e.To.Addr() || own.IsLoopback() || own.Is4() != e.To.Addr().Is4() {
		return false
	}
	assigned := slices.ContainsFunc(f.nic.Addresses, func(p netip.Prefix) bool { return p.Addr() == own })
	return assigned || f.nic.MayClaim(own)
}

func (f Firewall) cutSetOf(e runtime.FlowEnd) string {
	return versionOf(e.To.Addr()).flowSet(f.port, cutSet)
}

func reversed(e runtime.FlowEnd) runtime.FlowEnd {
	return runtime.FlowEnd{Proto: e.Proto, From: e.To, To: e.From}
}
