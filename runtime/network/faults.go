package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
)

// Faults implements runtime.Ports.
func (*ports) Faults(pid int, nics []runtime.NIC) (faults []string, err error) {
	err = InNamespace(pid, func() (err error) {
		faults, err = findFaults(nics)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("failed to inspect the network of the container: %w", err)
	}
	return faults, nil
}

// findFaults compares the current network namespace with nics. It accepts changes that keep the container reachable,
// such as an address that moved to a bridge, or a default route through a VPN.
func findFaults(nics []runtime.NIC) (faults []string, err error) {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, err
	}
	defer h.Close()
	lost, err := lostAddresses(nics)
	if err != nil {
		return nil, err
	}
	for _, nic := range nics {
		name := naming.Inside(nic)
		link, err := h.LinkByName(name)
		if err != nil && !absent(err) { // a renamed interface may still have its addresses
			return nil, err
		}
		if err == nil && len(nic.Addresses) > 0 && link.Attrs().Flags&net.FlagUp == 0 {
			faults = append(faults, name+" is down")
			continue
		}
		before := len(faults)
		for _, p := range nic.Addresses {
			if lost[p.Addr()] {
				faults = append(faults, fmt.Sprintf("%s has lost the address %s", name, p))
			}
		}
		if len(faults) > before { // a missing route follows from that
			continue
		}
		for _, gateway := range nic.Gateways {
			if lacksDefaultRoute(h, gateway.Is4()) {
				faults = append(faults, fmt.Sprintf("%s has lost the default route via %s", name, gateway))
			}
		}
	}
	return faults, nil
}

// lostAddresses returns those addresses of nics that no interface has. It keeps no others, because the container
// chooses their number.
func lostAddresses(nics []runtime.NIC) (map[netip.Addr]bool, error) {
	lost := map[netip.Addr]bool{}
	for _, nic := range nics {
		for _, p := range nic.Addresses {
			lost[p.Addr()] = true
		}
	}
	request := nl.NewNetlinkRequest(unix.RTM_GETADDR, unix.NLM_F_DUMP)
	request.AddData(nl.NewIfAddrmsg(unix.AF_UNSPEC))
	return lost, request.ExecuteIter(unix.NETLINK_ROUTE, unix.RTM_NEWADDR, func(message []byte) bool {
		attributes, _ := nl.ParseRouteAttrAsMap(message[unix.SizeofIfAddrmsg:]) // the kernel has made it
		local, found := attributes[unix.IFA_LOCAL]
		if !found {
			local = attributes[unix.IFA_ADDRESS]
		}
		address, _ := netip.AddrFromSlice(local.Value)
		delete(lost, address)
		return true
	})
}

// lacksDefaultRoute looks up a reserved address that no other route covers. Listing the routes would take long in a
// container that has many. No packet is sent.
func lacksDefaultRoute(h *netlink.Handle, v4 bool) bool {
	reserved := netip.MustParseAddr("3fff:fff::1")
	if v4 {
		reserved = netip.MustParseAddr("240.0.0.1")
	}
	_, err := h.RouteGet(reserved.AsSlice())
	return errors.Is(err, unix.ENETUNREACH)
}
