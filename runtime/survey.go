package runtime

import "net/netip"

// Survey describes the network of a host, without the interfaces of containers and overlays.
type Survey struct {
	Interfaces []Interface
	// Used holds the addresses that the host must still reach: the destinations and gateways of its routes, and the
	// peers of its TCP connections.
	Used []netip.Prefix
}

// Interface is a network interface of a host.
type Interface struct {
	Name      string
	Addresses []netip.Prefix
	Gateways  []netip.Addr // of its default routes
	Bridge    bool
	Port      string // of a bridge: the port that leads to the LAN, if any
	Master    string // the bridge or bond that it belongs to, if any
	Manager   string // what keeps it configured, such as "NetworkManager"; empty: nothing
	// describes a table with a rule for this interface and no equal rule for the agent's bridge, if any
	Firewall string

	LinkLocalPeer netip.Addr // the peer of a TCP connection that uses its link-local address, if any
}

// Attachment says how the containers' bridge reaches the LAN.
type Attachment struct {
	Bridge string `json:"bridge"`
	Uplink string `json:"uplink,omitempty"` // becomes a port of the bridge, which takes over its addresses; empty: none
}

// Rollback describes what connecting a host changes, so that another process can undo it.
type Rollback struct {
	Bridge    string         `json:"bridge"`
	NewBridge bool           `json:"new_bridge,omitempty"`
	Address   netip.Prefix   `json:"address,omitzero"`    // the configured address, if the bridge did not have it
	Uplink    string         `json:"uplink,omitempty"`    // empty: no interface becomes a port
	Addresses []netip.Prefix `json:"addresses,omitempty"` // of the uplink
	Routes    []string       `json:"routes,omitempty"`    // identify the routes through the uplink
}
