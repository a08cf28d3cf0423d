package cluster

import (
	"bytes"
	"fmt"
	"net"
	"slices"
	"strings"
)

// assignedMACPrefix begins the MAC addresses that the cluster assigns, to containers and to their gateway.
const assignedMACPrefix = "02:76:"

// MACOf returns the MAC that the cluster assigns to a container's NIC, unless another container has inherited it. The
// conntrack limit in runtime/network depends on this layout.
func MACOf(id, nic int) string {
	return fmt.Sprintf("%s%02x:%02x:%02x:%02x", assignedMACPrefix, 0x7a+nic, byte(id>>16), byte(id>>8), byte(id))
}

// ChosenMAC returns mac if a user has chosen it, and "" if the cluster has assigned it.
func ChosenMAC(mac string) string {
	if strings.HasPrefix(mac, assignedMACPrefix) {
		return ""
	}
	return mac
}

// ParseMAC returns the canonical form of a MAC address that a user may choose, or "" for "auto" and "". Errors match
// ErrInvalid.
func ParseMAC(text string) (string, error) {
	if text == "auto" || text == "" {
		return "", nil
	}
	mac, err := net.ParseMAC(text)
	switch {
	case err != nil || len(mac) != 6:
		return "", Refuse(ErrInvalid, "invalid MAC address %q; use auto, or six bytes such as bc:24:11:00:00:01", text)
	case mac[0]&1 != 0 || bytes.Equal(mac, make([]byte, 6)):
		return "", Refuse(ErrInvalid, "%s is not a unicast MAC address; its first byte must be even, and it must not "+
			"be all zeros", mac)
	case ChosenMAC(mac.String()) == "":
		return "", Refuse(ErrInvalid, "the cluster assigns the MAC addresses that start with %s; use auto, or choose "+
			"another address than %s", assignedMACPrefix, mac)
	}
	return mac.String(), nil
}

// WithoutMACs returns the spec with requests for assigned MAC addresses on all interfaces.
func (s Spec) WithoutMACs() Spec {
	s.MAC = ""
	s.NICs = slices.Clone(s.NICs)
	for i := range s.NICs {
		s.NICs[i].MAC = ""
	}
	return s
}
