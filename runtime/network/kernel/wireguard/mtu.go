package wireguard

import "net/netip"

// Sizes in bytes.
const (
	udpHeader       = 8
	vxlanHeaders    = 8 + 14 // its own, and the container's Ethernet header
	wireGuardFields = 32     // header and authentication tag
	// maxTunnelMTU is WireGuard's default. It also fits a path between two sites that is narrower than their
	// LANs, as with PPPoE.
	maxTunnelMTU = 1420
	// minOverlayMTU is what IPv6 needs. On a narrower network, the kernel fragments the encrypted packets.
	minOverlayMTU = 1280
)

func ipHeader(a netip.Addr) int {
	if a.Is4() {
		return 20
	}
	return 40
}

func vxlanOverhead(local netip.Addr) int { return ipHeader(local) + udpHeader + vxlanHeaders }

// OverlayMTU returns the MTU for the containers of an encrypted overlay, on a host that sends from the address local
// through an interface with the MTU underlay.
func OverlayMTU(local netip.Addr, underlay int) int {
	tunnel := min(underlay-ipHeader(local)-udpHeader-wireGuardFields, maxTunnelMTU)
	return max(tunnel-vxlanOverhead(local), minOverlayMTU)
}
