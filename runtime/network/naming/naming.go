// Package naming holds the names and addresses on which the links of a host and its firewall rules must agree. It
// touches neither.
//
// The one rule for callers: do not change a name, because links and rules outlive the agent that created them.
package naming

import (
	"fmt"
	"net"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

const (
	Table         = "vzcluster" // begins the name of each of our nftables tables; other tables are never changed
	Router        = "vzr0"      // the bridge of routed NICs
	OverlayPrefix = "vzo"       // of the bridge of an overlay; the VNI follows it
	VLANPrefix    = "vzv"       // of the bridge of a VLAN; its number follows it
	VXLANPort     = 4789        // assigned by IANA
)

// Overlay returns the name of an overlay's bridge.
func Overlay(vni int) string { return OverlayPrefix + strconv.Itoa(vni) }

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
