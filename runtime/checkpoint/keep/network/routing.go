package network

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net"
	"os"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Addresses, routes, rules and permanent neighbours are all migrated by comparison: extra entries in the new namespace
// are deleted and missing ones are added. It therefore does not matter which of them the cluster configured.

// listing describes one of these kinds of entries.
type listing struct {
	name          string
	get, add, del int    // netlink message types
	head          int    // header length in bytes
	request       []byte // header of the dump request; nil: all zeros
	keep          func(attribute uint16) bool
	// normalize turns a dumped entry into one that can be added. It returns false if the kernel creates the entry
	// itself.
	normalize func(head []byte, a *attributes) bool
	// indexes returns the fields that hold interface indexes.
	indexes func(head []byte, a attributes) [][]byte
}

// Attributes that the libraries do not define.
const addressProtocol, routeNexthop = 11, 30

// listings returns the kinds in dependency order.
func listings() []listing {
	inHead := func(head []byte, _ attributes) [][]byte { return [][]byte{head[4:]} }
	return []listing{{
		name: "address", get: unix.RTM_GETADDR, add: unix.RTM_NEWADDR, del: unix.RTM_DELADDR,
		head: unix.SizeofIfAddrmsg,
		keep: oneOf(unix.IFA_ADDRESS, unix.IFA_LOCAL, unix.IFA_LABEL, unix.IFA_BROADCAST, unix.IFA_CACHEINFO,
			unix.IFA_FLAGS, unix.IFA_RT_PRIORITY),
		normalize: normalizeAddress, indexes: inHead,
	}, {
		name: "neighbour", get: unix.RTM_GETNEIGH, add: unix.RTM_NEWNEIGH, del: unix.RTM_DELNEIGH,
		head: unix.SizeofNdMsg,
		keep: oneOf(unix.NDA_DST, unix.NDA_LLADDR),
		normalize: func(head []byte, _ *attributes) bool {
			return binary.NativeEndian.Uint16(head[8:]) == unix.NUD_PERMANENT
		}, indexes: inHead,
	}, {
		name: "neighbour show proxy", get: unix.RTM_GETNEIGH, add: unix.RTM_NEWNEIGH, del: unix.RTM_DELNEIGH,
		head:    unix.SizeofNdMsg,
		request: []byte{10: unix.NTF_PROXY, 11: 0}, keep: oneOf(unix.NDA_DST),
		normalize: func([]byte, *attributes) bool { return true }, indexes: inHead,
	}, {
		name: "route", get: unix.RTM_GETROUTE, add: unix.RTM_NEWROUTE, del: unix.RTM_DELROUTE, head: unix.SizeofRtMsg,
		keep: oneOf(unix.RTA_DST, unix.RTA_SRC, unix.RTA_OIF, unix.RTA_GATEWAY, unix.RTA_VIA, unix.RTA_PRIORITY,
			unix.RTA_PREFSRC, unix.RTA_METRICS,
			unix.RTA_MULTIPATH, unix.RTA_FLOW, unix.RTA_TABLE, unix.RTA_PREF, unix.RTA_EXPIRES),
		normalize: normalizeRoute, indexes: routeIndexes,
	}, {
		name: "rule", get: unix.RTM_GETRULE, add: unix.RTM_NEWRULE, del: unix.RTM_DELRULE, head: unix.SizeofRtMsg,
		keep: noneOf(), normalize: normalizeRule, indexes: func([]byte, attributes) [][]byte { return nil },
	}}
}

func normalizeAddress(head []byte, a *attributes) bool {
	const loopback, linkLocal = 1, 3
	// As on a TUN device, which has no MAC address.
	random := native(a.get(unix.IFA_FLAGS))&unix.IFA_F_STABLE_PRIVACY != 0
	by := a.get(addressProtocol)
	derivedFromMAC := slices.Equal(by, []byte{linkLocal}) && !random
	if slices.Equal(by, []byte{loopback}) || derivedFromMAC {
		return false
	}
	head[2] = 0
	if b := a.get(unix.IFA_FLAGS); len(b) == 4 {
		flags := native(b) & (unix.IFA_F_NOPREFIXROUTE | unix.IFA_F_MANAGETEMPADDR | unix.IFA_F_HOMEADDRESS)
		if head[0] == unix.AF_INET6 {
			flags |= unix.IFA_F_NODAD // sockets bind to it immediately
		}
		binary.NativeEndian.PutUint32(b, flags)
	}
	if b := a.get(unix.IFA_CACHEINFO); len(b) == 16 {
		clear(b[8:])             // timestamps
		return native(b[4:]) > 0 // remaining lifetime in seconds
	}
	return true
}

func normalizeRoute(head []byte, a *attributes) bool {
	if isKernelRoute(head, *a) || native(head[8:])&unix.RTM_F_CLONED != 0 {
		return false
	}
	binary.NativeEndian.PutUint32(head[8:], native(head[8:])&unix.RTNH_F_ONLINK)
	for _, hop := range hops(*a) {
		hop[2] &= unix.RTNH_F_ONLINK
	}
	if b := a.get(unix.RTA_CACHEINFO); len(b) >= 12 && native(b[8:]) != 0 {
		left := int32(native(b[8:])) / 100 // seconds
		*a = append(*a, attributes{{Type: unix.RTA_EXPIRES, Data: nl.Uint32Attr(uint32(left))}}...)
		return left > 0
	}
	return true
}

// isKernelRoute reports whether the kernel creates a route itself and must own it. The protocol field is not enough,
// because programs use the same values.
func isKernelRoute(head []byte, a attributes) bool {
	const ofPrefix = 256 // metric of IPv6 prefix routes
	switch head[5] {
	case unix.RTPROT_KERNEL:
		ipv6Prefix := head[0] == unix.AF_INET6 && native(a.get(unix.RTA_PRIORITY)) == ofPrefix
		return head[7] != unix.RTN_UNICAST || ipv6Prefix
	case unix.RTPROT_RA:
		if nic, err := net.InterfaceByIndex(int(native(a.get(unix.RTA_OIF)))); err == nil {
			listens, _ := os.ReadFile("/proc/sys/net/ipv6/conf/" + nic.Name + "/accept_ra")
			return string(listens) != "0\n"
		}
	}
	return false
}

func normalizeRule(head []byte, a *attributes) bool {
	binary.NativeEndian.PutUint32(head[8:], native(head[8:])&unix.FIB_RULE_INVERT)
	if a.get(unix.FRA_PRIORITY) == nil { // a dump omits priority 0, and the kernel would choose another one
		*a = append(*a, attributes{{Type: unix.FRA_PRIORITY, Data: make([]byte, 4)}}...)
	}
	return true
}

// hops returns the next hops of a multipath route. Each is a struct rtnexthop with its attributes.
func hops(a attributes) (all [][]byte) {
	for b := a.get(unix.RTA_MULTIPATH); len(b) >= unix.SizeofRtNexthop; {
		n := min(len(b), max(unix.SizeofRtNexthop, int(binary.NativeEndian.Uint16(b))))
		all = append(all, b[:n])
		b = b[n:]
	}
	return all
}

func routeIndexes(_ []byte, a attributes) (at [][]byte) {
	for _, hop := range hops(a) {
		at = append(at, hop[4:])
	}
	return append(at, a.get(unix.RTA_OIF))
}

// read lists the entries of the current network namespace in the order in which they must be added. Routes through a
// gateway come last, because they may depend on another route, but they stay ahead of routes with the same destination
// and metric. IPv6 addresses are reversed, because the kernel lists the newest first.
func (l listing) read() (all [][]byte, err error) {
	var last [][]byte
	late := map[string]bool{}
	request := make([]byte, l.head)
	copy(request, l.request)
	err = dump(unix.NETLINK_ROUTE, l.get, request, func(m []byte) error {
		a, err := parse(m, l.head)
		if err != nil {
			return err
		}
		isIP := m[0] == unix.AF_INET || m[0] == unix.AF_INET6
		if !isIP || !l.normalize(m, &a) {
			return nil
		}
		to := &all
		rivals := string(m[:2]) + string(a.encode(oneOf(unix.RTA_TABLE, unix.RTA_DST, unix.RTA_PRIORITY)))
		needsGateway := late[rivals] || a.encode(oneOf(unix.RTA_GATEWAY, unix.RTA_VIA, unix.RTA_MULTIPATH)) != nil
		switch {
		case l.get == unix.RTM_GETROUTE && needsGateway:
			to = &last
			late[rivals] = true
		case l.get == unix.RTM_GETADDR && m[0] == unix.AF_INET6:
			to = &last
		}
		*to = append(*to, slices.Concat(m[:l.head], a.encode(l.keep)))
		return nil
	})
	if unsupported(err) {
		return nil, nil
	}
	if l.get == unix.RTM_GETADDR {
		slices.Reverse(last)
	}
	return append(all, last...), err
}

// renumber replaces the source's interface indexes in an entry with the target's.
func (l listing) renumber(m []byte, here indexMap) ([]byte, error) {
	a, err := parse(m, l.head)
	if err != nil {
		return nil, err
	}
	head := slices.Clone(m[:l.head])
	for _, at := range l.indexes(head, a) {
		if index := native(at); index != 0 {
			// 0 would leave the choice to the kernel
			binary.NativeEndian.PutUint32(at, cmp.Or(here[index], math.MaxInt32))
		}
	}
	return append(head, a.encode(l.keep)...), nil
}

// write gives the current network namespace exactly these entries. It continues after errors.
func (l listing) write(all [][]byte, here indexMap) (failed error) {
	want := make([][]byte, len(all))
	for i, m := range all {
		if want[i], failed = l.renumber(m, here); failed != nil {
			return failed
		}
	}
	have, err := l.read()
	if err != nil {
		return err
	}
	among := func(list [][]byte, m []byte) bool {
		return slices.ContainsFunc(list, func(o []byte) bool { return bytes.Equal(m, o) })
	}
	if extra := slices.DeleteFunc(slices.Clone(have), func(m []byte) bool { return among(want, m) }); len(extra) > 0 {
		for _, m := range slices.Backward(extra) {
			failed = cmp.Or(failed, execute(unix.NETLINK_ROUTE, l.del, 0, m))
		}
		if have, err = l.read(); err != nil { // deleting an address can delete others
			return err
		}
	}
	for _, m := range want {
		if among(have, m) {
			continue
		}
		if err := execute(unix.NETLINK_ROUTE, l.add, unix.NLM_F_CREATE|unix.NLM_F_APPEND, m); !errors.Is(err,
			unix.EEXIST) {
			failed = cmp.Or(failed, err)
		}
	}
	if failed != nil {
		return fmt.Errorf("the kernel rejected an entry that `ip %s` lists in the container: %w", l.name, failed)
	}
	return nil
}
