package network

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
)

// HostAddresses returns the addresses of this host in order, without loopback and link-local ones.
func HostAddresses() ([]netip.Addr, error) {
	all, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil {
		return nil, fmt.Errorf("cannot list the addresses of this host: %w", err)
	}
	var found []netip.Addr
	for _, a := range all {
		if ip, _ := netip.AddrFromSlice(a.IP); ip.Unmap().IsGlobalUnicast() {
			found = append(found, ip.Unmap())
		}
	}
	slices.SortFunc(found, netip.Addr.Compare)
	return slices.Compact(found), nil
}

// HostMACs returns the MAC addresses of the interfaces that have the HostAddresses, in order.
func HostMACs() (macs []string) {
	all, _ := netlink.AddrList(nil, netlink.FAMILY_ALL) // HostAddresses reports the error
	for _, a := range all {
		if link, err := netlink.LinkByIndex(a.LinkIndex); err == nil && a.IP.IsGlobalUnicast() &&
			len(link.Attrs().HardwareAddr) == 6 {
			macs = append(macs, link.Attrs().HardwareAddr.String())
		}
	}
	slices.Sort(macs)
	return slices.Compact(macs)
}
