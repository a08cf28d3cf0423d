package runtime

import (
	"context"
	"net/netip"
	"slices"
)

// Gateway is a host in its role as a gateway of the overlays with NAT. All hosts share the gateway's IP and MAC
// addresses. These are the addresses that only one host has.
type Gateway struct {
	MAC       string
	Endpoint  netip.Addr   // of VXLAN
	Addresses []netip.Addr // containers see the first of each IP version when the host replaces a source
}

// FlowEnd is one end of a TCP connection or a UDP exchange, with the addresses of the packets that this end sends.
type FlowEnd struct {
	Proto    byte
	From, To netip.AddrPort
}

// Flow is an entry of a host's conntrack table.
type Flow struct {
	Ends [2]FlowEnd // the first one has opened the flow
	// Open is set for a TCP connection that may still carry data, and for a UDP exchange with more than one answer.
	Open bool
}

// Translated reports whether the host replaces an address or a port of the flow.
func (f Flow) Translated() bool {
	return f.Ends[0].From != f.Ends[1].To || f.Ends[0].To != f.Ends[1].From
}

// Uses reports whether the host translates the flow to or from one of the addresses. A flow that it only passes on to
// such an address does not count.
func (f Flow) Uses(addresses ...netip.Addr) bool {
	destinationTranslated := f.Ends[0].To != f.Ends[1].From
	if destinationTranslated && slices.Contains(addresses, f.Ends[0].To.Addr()) {
		return true
	}
	return slices.Contains(addresses, f.Ends[1].To.Addr())
}

// Anchor sends a container's packets of one flow to the host that tracks the flow, wherever the container runs.
type Anchor struct {
	FlowEnd        // the container's end
	Gateway string // the Gateway.MAC of that host
}

// Flows reads and ends the flows that depend on a host. The methods may be called concurrently with any other.
type Flows interface {
	// Flows returns the TCP and UDP flows that this host tracks.
	Flows() ([]Flow, error)
	// Tracked returns the flows that this host tracks for these ends. An end without a flow has no key.
	Tracked(ends []FlowEnd) (map[FlowEnd]Flow, error)
	// Untrack deletes flows from the conntrack table (idempotent).
	Untrack(flows []Flow) error
	// Reset resets the TCP ends of flows. An end may be zero if it is unknown. It waits for answers for up to two
	// seconds, or until ctx ends. An end that does not answer is no error.
	Reset(ctx context.Context, flows []Flow) error
	// Probe makes each TCP end send an acknowledgement. A peer that has lost the connection answers it with a reset.
	Probe(ends []FlowEnd) error
	// Anchors returns the anchors on this host, which arrive with the checkpoints of containers.
	Anchors() ([]Anchor, error)
	// Clients returns the anchors that this host has learned from the packets of the clients of published ports. They
	// take precedence over the others. The cost grows with the containers and their connections.
	Clients() ([]Anchor, error)
	// Strays returns the ends whose answers to a client have just come to this host, which did not know their flows.
	Strays() ([]FlowEnd, error)
	// Remind makes the hosts of these ends learn that this host translates their TCP connections.
	Remind(ends []FlowEnd) error
	// Unanchor removes anchors of both kinds (idempotent).
	Unanchor(anchors []Anchor) error
}
