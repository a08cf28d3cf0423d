package network

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// Adapt gives the interfaces, addresses, routes and rules of an original the addresses and user IDs of its clone.
func (l *Layout) Adapt(r runtime.Renaming) error {
	for at, i := range l.Interfaces {
		if own, known := r.MACs[i.MAC.String()]; known {
			l.Interfaces[at].MAC = own
		}
		if i.Kind == "tun" {
			reported, _ := parse(i.Data, 0) // the restore reports an error
			translateIDs(reported.get(unix.IFLA_TUN_OWNER), r)
			translateIDs(reported.get(unix.IFLA_TUN_GROUP), r)
			l.Interfaces[at].Data = reported.encode(noneOf())
		}
	}
	withinSubnets := l.withinSubnets(r)
	for _, kind := range listings() {
		renaming := withinSubnets
		if kind.get == unix.RTM_GETRULE {
			renaming = r
		}
		for at, entry := range l.Listed[kind.name] {
			a, err := parse(entry, kind.head)
			if err != nil {
				return err
			}
			kind.translate(a, renaming)
			l.Listed[kind.name][at] = slices.Concat(entry[:kind.head], a.encode(noneOf()))
		}
	}
	return nil
}

// withinSubnets leaves out the addresses whose counterparts lie in another subnet. Their routes would lead to the
// former subnet. The restore replaces such an address as after `network set`, and the kernel then deletes its routes.
func (l *Layout) withinSubnets(r runtime.Renaming) runtime.Renaming {
	r.Addresses = maps.Clone(r.Addresses)
	for _, entry := range l.Listed["address"] {
		a, err := parse(entry, unix.SizeofIfAddrmsg)
		if err != nil {
			continue // the caller reports it
		}
		address, _ := netip.AddrFromSlice(a.get(unix.IFA_ADDRESS))
		subnet := netip.PrefixFrom(address, int(entry[1]))
		if !subnet.IsSingleIP() && !subnet.Contains(r.Address(address)) {
			delete(r.Addresses, address)
		}
	}
	return r
}

// translate changes the attributes of an entry in place.
func (l listing) translate(a attributes, r runtime.Renaming) {
	var addresses []uint16
	switch l.get {
	case unix.RTM_GETADDR:
		addresses = []uint16{unix.IFA_ADDRESS, unix.IFA_LOCAL}
	case unix.RTM_GETROUTE:
		addresses = []uint16{unix.RTA_DST, unix.RTA_SRC, unix.RTA_PREFSRC, unix.RTA_GATEWAY}
	case unix.RTM_GETRULE:
		addresses = []uint16{unix.FRA_DST, unix.FRA_SRC}
		translateIDs(a.get(unix.FRA_UID_RANGE), r)
	}
	for _, kind := range addresses {
		if address, valid := netip.AddrFromSlice(a.get(kind)); valid {
			copy(a.get(kind), r.Address(address).AsSlice())
		}
	}
}

func translateIDs(ids []byte, r runtime.Renaming) {
	for id := range slices.Chunk(ids, 4) {
		copy(id, nl.Uint32Attr(r.ID(native(id))))
	}
}

// Adapt gives the sysctls of an original the group IDs of its clone.
func (s Sysctls) Adapt(r runtime.Renaming) {
	const name = "ipv4/ping_group_range"
	var first, last uint32
	if _, err := fmt.Sscan(s[name], &first, &last); err == nil {
		s[name] = fmt.Sprintf("%d\t%d\n", r.ID(first), r.ID(last))
	}
}
