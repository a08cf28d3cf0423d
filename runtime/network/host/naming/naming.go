// Package naming holds the names and addresses on which the links of a host and its firewall rules must agree. It
// touches neither.
//
// The one rule for callers: do not change a name, because links and rules outlive the agent that created them.
package naming

import (
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

const (
	Table         = "vzcluster" // begins the name of each of our nftables tables; other tables are never changed
	Prefix        = "vz"        // begins the name of each interface that we create
	Router        = "vzr0"      // the bridge of routed NICs
	RouterPort    = "vzrk0"     // keeps that bridge up
	OverlayPrefix = "vzo"       // of the bridge of an overlay; the VNI follows it
	VLANPrefix    = "vzv"       // of the bridge of a VLAN; its number follows it
	VXLANPrefix   = "vzx"       // of the VXLAN interface of an overlay; the VNI follows it
	VXLANPort     = 4789        // assigned by IANA
)

// Overlay returns the name of an overlay's bridge.
func Overlay(vni int) string { return OverlayPrefix + strconv.Itoa(vni) }

// Bridge returns the name of a segment's bridge on a host whose main bridge is lan.
func Bridge(s runtime.Segment, lan string) string {
	switch {
	case s.Routed:
		return Router
	case s.VLAN != 0:
		return VLANPrefix + strconv.Itoa(s.VLAN)
	case s.VNI != 0:
		return Overlay(s.VNI)
	case s.Bridge != "":
		return s.Bridge
	}
	return lan
}

// Uplink returns the interface on which a segment's frames arrive from other hosts, or "" if it is unknown. That of the
// main bridge is lan.
func Uplink(s runtime.Segment, lan string) string {
	switch {
	case s.Routed:
		return Router
	case s.VLAN != 0:
		return "vzu" + strconv.Itoa(s.VLAN)
	case s.VNI != 0:
		return VXLANPrefix + strconv.Itoa(s.VNI)
	case s.Bridge != "":
		return ""
	}
	return lan
}

// SegmentOf returns the overlay, the VLAN or the routed segment that a bridge or an uplink of this name belongs to.
func SegmentOf(name string) (s runtime.Segment, ok bool) {
	number, _ := strconv.Atoi(strings.TrimLeftFunc(name, unicode.IsLetter)) // 0 matches no overlay and no VLAN
	for _, s := range []runtime.Segment{{VNI: number}, {VLAN: number}, {Routed: true}} {
		if name == Bridge(s, "") || name == Uplink(s, "") {
			return s, true
		}
	}
	return s, false
}

// ContainerOf returns the CTID of a port or of a stand-in.
func ContainerOf(name string) (id int, ok bool) {
	id, _, ok = ParsePort(strings.Replace(name, StandIn("vz"), "vz", 1))
	return id, ok
}

// RouterMAC returns the MAC at which containers reach their host as a gateway. It is the same on every host.
func RouterMAC() net.HardwareAddr { return net.HardwareAddr{2, 0x76, 0x79, 0, 0, 1} }

// Port returns the name of the host end of a NIC.
func Port(id, index int) string {
	if index == 0 {
		return "vz" + strconv.Itoa(id)
	}
	return fmt.Sprintf("vz%d.%d", id, index)
}

// ParsePort is the inverse of Port.
func ParsePort(name string) (id, index int, ok bool) {
	_, _ = fmt.Sscanf(name, "vz%d.%d", &id, &index) // the name of the first NIC ends early
	return id, index, Port(id, index) == name
}

// Ports returns all possible port names of a container.
func Ports(id int) []string {
	names := make([]string, runtime.MaxNICs)
	for i := range names {
		names[i] = Port(id, i)
	}
	return names
}

// StandIn returns the name of the interface that takes the place of a port while its container sleeps.
func StandIn(port string) string { return "vzs" + strings.TrimPrefix(port, "vz") }

// StandIns returns all possible names of a container's stand-ins.
func StandIns(id int) []string {
	names := Ports(id)
	for i, port := range names {
		names[i] = StandIn(port)
	}
	return names
}

// LinkLocal returns the link-local address that the kernel derives from a MAC.
func LinkLocal(mac net.HardwareAddr) netip.Addr {
	return netip.AddrFrom16([16]byte{0: 0xfe, 0x80, 8: mac[0] ^ 2, mac[1], mac[2], 0xff, 0xfe, mac[3], mac[4], mac[5]})
}

// Inside returns the NIC's name in the container.
func Inside(nic runtime.NIC) string {
	if nic.Name == "" {
		return "eth0"
	}
	return nic.Name
}

// Padded pads an interface name to the length that the kernel compares.
func Padded(name string) []byte {
	b := make([]byte, unix.IFNAMSIZ)
	copy(b, name)
	return b
}
