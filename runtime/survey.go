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
	Firewall  string // an nftables table with rules for this name and none for the agent's bridge, if any
}

// Attachment says how the containers' bridge reaches the LAN.
type Attachment struct {
	Bridge string `json:"bridge"`
	Uplink string `json:"uplink,omitempty"` // becomes a port of the bridge, which takes over its addresses; empty: none
}
