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

// Addresses, routes, rules and fixed neighbours are moved alike: what the new network has too much is deleted, what it lacks is added. So
// it need not be known which of them the cluster gave.

// listing is one kind of these.
type listing struct {
	name          string
	get, add, del int    // messages
	head          int    // bytes before their attributes
	question      []byte // nil: a head of zeros
	keep          func(attribute uint16) bool
	// steady makes of what the kernel says what it may be told; false: it makes that by itself.
	steady func(head []byte, a *attributes) bool
	// indexes are the places that name interfaces.
	indexes func(head []byte, a attributes) [][]byte
}

// Attributes that the library has no names for.
const addressProtocol, routeNexthop = 11, 30

// listings are in the order in which each finds what it needs.
func listings() []listing {
	inHead := func(head []byte, _ attributes) [][]byte { return [][]byte{head[4:]} }
	return []listing{{
		name: "address", get: unix.RTM_GETADDR, add: unix.RTM_NEWADDR, del: unix.RTM_DELADDR, head: unix.SizeofIfAddrmsg,
		keep:   oneOf(unix.IFA_ADDRESS, unix.IFA_LOCAL, unix.IFA_LABEL, unix.IFA_BROADCAST, unix.IFA_CACHEINFO, unix.IFA_FLAGS, unix.IFA_RT_PRIORITY),
		steady: steadyAddress, indexes: inHead,
	}, {
		name: "neighbour", get: unix.RTM_GETNEIGH, add: unix.RTM_NEWNEIGH, del: unix.RTM_DELNEIGH, head: unix.SizeofNdMsg,
		keep: oneOf(unix.NDA_DST, unix.NDA_LLADDR),
		steady: func(head []byte, _ *attributes) bool {
			return binary.NativeEndian.Uint16(head[8:]) == unix.NUD_PERMANENT
		}, indexes: inHead,
	}, {
		name: "neighbour show proxy", get: unix.RTM_GETNEIGH, add: unix.RTM_NEWNEIGH, del: unix.RTM_DELNEIGH, head: unix.SizeofNdMsg,
		question: []byte{10: unix.NTF_PROXY, 11: 0}, keep: oneOf(unix.NDA_DST),
		steady: func([]byte, *attributes) bool { return true }, indexes: inHead,
	}, {
		name: "route", get: unix.RTM_GETROUTE, add: unix.RTM_NEWROUTE, del: unix.RTM_DELROUTE, head: unix.SizeofRtMsg,
		keep: oneOf(unix.RTA_DST, unix.RTA_SRC, unix.RTA_OIF, unix.RTA_GATEWAY, unix.RTA_VIA, unix.RTA_PRIORITY, unix.RTA_PREFSRC, unix.RTA_METRICS,
			unix.RTA_MULTIPATH, unix.RTA_FLOW, unix.RTA_TABLE, unix.RTA_PREF, unix.RTA_EXPIRES),
		steady: steadyRoute, indexes: routeIndexes,
	}, {
		name: "rule", get: unix.RTM_GETRULE, add: unix.RTM_NEWRULE, del: unix.RTM_DELRULE, head: unix.SizeofRtMsg,
		keep: noneOf(), steady: steadyRule, indexes: func([]byte, attributes) [][]byte { return nil },
	}}
}

func steadyAddress(head []byte, a *attributes) bool {
	const loopback, linkLocal = 1, 3
	if by := a.get(addressProtocol); len(by) == 1 && (by[0] == loopback || by[0] == linkLocal) {
		return false
	}
	head[2] = 0
	if b := a.get(unix.IFA_FLAGS); len(b) == 4 {
		flags := native(b) & (unix.IFA_F_NOPREFIXROUTE | unix.IFA_F_MANAGETEMPADDR | unix.IFA_F_HOMEADDRESS)
		if head[0] == unix.AF_INET6 {
			flags |= unix.IFA_F_NODAD // sockets are bound to it at once
		}
		binary.NativeEndian.PutUint32(b, flags)
	}
	if b := a.get(unix.IFA_CACHEINFO); len(b) == 16 {
		clear(b[8:])             // when it was made
		return native(b[4:]) > 0 // the seconds that it has left
	}
	return true
}

func steadyRoute(head []byte, a *attributes) bool {
	if kernels(head, *a) || native(head[8:])&unix.RTM_F_CLONED != 0 {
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

// kernels says whether a route is one that the kernel makes when it is time, and must know as its own. Programs call theirs so, too.
func kernels(head []byte, a attributes) bool {
	const ofPrefix = 256 // the metric that IPv6 gives them
	switch head[5] {
	case unix.RTPROT_KERNEL:
		return head[7] != unix.RTN_UNICAST || head[0] == unix.AF_INET6 && native(a.get(unix.RTA_PRIORITY)) == ofPrefix
	case unix.RTPROT_RA:
		if card, err := net.InterfaceByIndex(int(native(a.get(unix.RTA_OIF)))); err == nil {
			listens, _ := os.ReadFile("/proc/sys/net/ipv6/conf/" + card.Name + "/accept_ra")
			return string(listens) != "0\n"
		}
	}
	return false
}

func steadyRule(head []byte, a *attributes) bool {
	binary.NativeEndian.PutUint32(head[8:], native(head[8:])&unix.FIB_RULE_INVERT)
	if a.get(unix.FRA_PRIORITY) == nil { // the kernel says nothing of 0, and would choose another one
		*a = append(*a, attributes{{Type: unix.FRA_PRIORITY, Data: make([]byte, 4)}}...)
	}
	return true
}

// hops are the ways of a route that has several: each is a struct rtnexthop and its attributes.
func hops(a attributes) (all [][]byte) {
	for b := a.get(unix.RTA_MULTIPATH); len(b) >= unix.SizeofRtNexthop; {
		n := min(len(b), max(unix.SizeofRtNexthop, int(binary.NativeEndian.Uint16(b))))
		all, b = append(all, b[:n]), b[n:]
	}
	return all
}

func routeIndexes(_ []byte, a attributes) (at [][]byte) {
	for _, hop := range hops(a) {
		at = append(at, hop[4:])
	}
	return append(at, a.get(unix.RTA_OIF))
}

// read lists those of the network namespace that it runs in, in the order in which they are to be added. Routes over a gateway come last, since
// another one may lead to that, but stay before their rivals. Addresses of IPv6 are told the newest first.
func (l listing) read() (all [][]byte, err error) {
	var last [][]byte
	late, question := map[string]bool{}, make([]byte, l.head)
	copy(question, l.question)
	err = dump(unix.NETLINK_ROUTE, l.get, question, func(m []byte) error {
		a, err := parse(m, l.head)
		if err != nil || m[0] != unix.AF_INET && m[0] != unix.AF_INET6 || !l.steady(m, &a) {
			return err
		}
		to, rivals := &all, string(m[:2])+string(a.such(oneOf(unix.RTA_TABLE, unix.RTA_DST, unix.RTA_PRIORITY)))
		switch {
		case l.get == unix.RTM_GETROUTE && (late[rivals] || a.such(oneOf(unix.RTA_GATEWAY, unix.RTA_VIA, unix.RTA_MULTIPATH)) != nil):
			to, late[rivals] = &last, true
		case l.get == unix.RTM_GETADDR && m[0] == unix.AF_INET6:
			to = &last
		}
		*to = append(*to, slices.Concat(m[:l.head], a.such(l.keep)))
		return nil
	})
	if unknown(err) {
		return nil, nil
	}
	if l.get == unix.RTM_GETADDR {
		slices.Reverse(last)
	}
	return append(all, last...), err
}

// renumber makes what was read elsewhere speak of the interfaces here.
func (l listing) renumber(m []byte, here numbering) ([]byte, error) {
	a, err := parse(m, l.head)
	if err != nil {
		return nil, err
	}
	head := slices.Clone(m[:l.head])
	for _, at := range l.indexes(head, a) {
		if index := native(at); index != 0 {
			binary.NativeEndian.PutUint32(at, cmp.Or(here[index], math.MaxInt32)) // 0 would leave the choice to the kernel
		}
	}
	return append(head, a.such(l.keep)...), nil
}

// write has the network namespace that it runs in have these and no others. It goes on after what is refused.
func (l listing) write(all [][]byte, here numbering) (failed error) {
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
			failed = cmp.Or(failed, tell(unix.NETLINK_ROUTE, l.del, 0, m))
		}
		if have, err = l.read(); err != nil { // an address takes others along
			return err
		}
	}
	for _, m := range want {
		if among(have, m) {
			continue
		}
		if err := tell(unix.NETLINK_ROUTE, l.add, unix.NLM_F_CREATE|unix.NLM_F_APPEND, m); !errors.Is(err, unix.EEXIST) {
			failed = cmp.Or(failed, err)
		}
	}
	if failed != nil {
		return fmt.Errorf("the kernel refuses something of what `ip %s` lists inside: %w", l.name, failed)
	}
	return nil
}
