package rtnl

import (
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
)

// SubnetOf returns the Ethernet interface on whose subnet an address is, or nil.
func SubnetOf(a netip.Addr) (netlink.Link, error) {
	routes, err := netlink.RouteList(nil, nl.GetIPFamily(a.AsSlice()))
	if err != nil {
		return nil, fmt.Errorf("cannot read the routes: %w", err)
	}
	index := 0
	longest := 0
	for _, r := range routes {
		onLink := r.Gw == nil && r.Via == nil && r.LinkIndex != 0
		if onLink && r.Dst != nil && r.Dst.Contains(a.AsSlice()) {
			if bits, _ := r.Dst.Mask.Size(); bits > longest {
				index = r.LinkIndex
				longest = bits
			}
		}
	}
	if index == 0 {
		return nil, nil
	}
	link, err := netlink.LinkByIndex(index)
	if err != nil || link.Attrs().EncapType != "ether" {
		return nil, err
	}
	return link, nil
}
