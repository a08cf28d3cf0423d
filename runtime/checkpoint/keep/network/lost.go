package network

import (
	"bytes"
	"errors"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// table is a netlink dump that can have entries which a restore would lose.
type table struct {
	protocol, get int
	request       []byte
	// lost describes an entry that would be lost, or returns "".
	lost func(message []byte) string
}

func lossyTables(interfaces []iface) []table {
	always := func(what string) func([]byte) string { return func([]byte) string { return what } }
	return []table{
		{unix.NETLINK_ROUTE, unix.RTM_GETQDISC, make([]byte, nl.SizeofTcMsg), lostQueue},
		{unix.NETLINK_ROUTE, unix.RTM_GETROUTE, make([]byte, unix.SizeofRtMsg), lostRoute},
		{
			unix.NETLINK_ROUTE, unix.RTM_GETNEXTHOP, make([]byte, unix.SizeofNhmsg),
			func(m []byte) string { return lostNexthop(m, interfaces) },
		},
		{unix.NETLINK_ROUTE, unix.RTM_GETMDB, []byte{unix.AF_BRIDGE, bridgePortHead - 1: 0}, lostBridgeGroup},
		{unix.NETLINK_XFRM, nl.XFRM_MSG_GETPOLICY, nil, always("an IPsec policy")},
		{unix.NETLINK_XFRM, nl.XFRM_MSG_GETSA, nil, always("an IPsec security association")},
	}
}

// findLostEntries describes the entries in the tables of the current network namespace that a restore would lose.
func findLostEntries() (found []string, err error) {
	interfaces, err := readInterfaces()
	for _, t := range lossyTables(interfaces) {
		failed := Dump(t.protocol, t.get, t.request, func(m []byte) error {
			if what := t.lost(m); what != "" && !slices.Contains(found, what) {
				found = append(found, what)
			}
			return nil
		})
		if !unsupported(failed) {
			err = errors.Join(err, failed)
		}
	}
	if hasVirtualServers() {
		found = append(found, "an IPVS service")
	}
	return found, err
}

func lostQueue(m []byte) string {
	if native(m[8:]) != netlink.HANDLE_NONE { // the kernel's default has no handle
		return "a tc queueing discipline"
	}
	return ""
}

func lostRoute(m []byte) string {
	if !isIP(m) {
		return "a multicast or MPLS route"
	}
	a, _ := parse(m, unix.SizeofRtMsg)
	encapsulates := func(hop []byte) bool { return attribute(hop[unix.SizeofRtNexthop:], unix.RTA_ENCAP) != nil }
	if a.get(unix.RTA_ENCAP) != nil || slices.ContainsFunc(hops(a), encapsulates) {
		return "a route with encap"
	}
	return ""
}

func lostNexthop(m []byte, interfaces []iface) string {
	a, _ := parse(m, unix.SizeofNhmsg)
	if a.get(unix.NHA_ENCAP) != nil {
		return "a next-hop object with encap"
	}
	// The kernel deletes the objects of an interface without a carrier, which a TUN device lacks during the restore.
	index := native(a.get(unix.NHA_OIF))
	if slices.ContainsFunc(interfaces, func(i iface) bool { return i.Index == index && i.Kind == "tun" }) {
		return "a next-hop object on a TUN or TAP device"
	}
	return ""
}

const bridgePortHead = 8 // struct br_port_msg

func lostBridgeGroup(m []byte) string {
	const groups, state, permanent = 1, 4, 1 // MDBA_MDB; see struct br_mdb_entry
	all, _ := parse(attribute(m[bridgePortHead:], groups), 0)
	for _, group := range all {
		members, _ := parse(group.Data, 0)
		for _, member := range members {
			if len(member.Data) > state && member.Data[state] == permanent {
				return "a permanent multicast entry of a bridge"
			}
		}
	}
	return ""
}

func hasVirtualServers() bool {
	const headerLines = 3
	file, err := os.Open("/proc/thread-self/net/ip_vs")
	if err != nil { // the module is not loaded
		return false
	}
	defer file.Close()
	start := make([]byte, 4<<10)
	n, _ := file.Read(start)
	return bytes.Count(start[:n], []byte("\n")) > headerLines
}
