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

	"github.com/mdlayher/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Addresses, routes, rules and similar entries are all migrated by comparison: extra entries in the new namespace are
// deleted and missing ones are added. It therefore does not matter which of them the cluster configured. An entry keeps
// the attributes that this package does not know, and must have them when it is listed again.

// listing describes one of these kinds of entries.
type listing struct {
	name          string   // in the checkpoint; see also command
	get, add, del int      // netlink message types
	head          int      // header length in bytes
	request       []byte   // header of the dump request; nil: all zeros
	derived       []uint16 // attributes that the kernel reports but that are not settings
	lifetime      uint16   // the attribute that counts down, if any
	// normalize turns a dumped entry into one that can be added. It returns false if the kernel creates the entry
	// itself.
	normalize func(head []byte, a *attributes) bool
	// indexes returns the fields that hold interface indexes.
	indexes func(head []byte, a attributes) [][]byte
}

// Attributes that the libraries do not define.
const (
	addressProtocol, routeNexthop       = 11, 30
	neighbourFlags                      = 15
	sourcePortMask, destinationPortMask = 28, 29
	nexthopResilience, nexthopDumpFlags = 12, 14
)

// listings returns the kinds in dependency order.
func listings() []listing {
	const labelHead = 12 // struct ifaddrlblmsg
	inHead := func(head []byte, _ attributes) [][]byte { return [][]byte{head[4:]} }
	neighbours := func(name string, request []byte, normalize func([]byte, *attributes) bool) listing {
		return listing{
			name: name, get: unix.RTM_GETNEIGH, add: unix.RTM_NEWNEIGH, del: unix.RTM_DELNEIGH, head: unix.SizeofNdMsg,
			request: request, derived: []uint16{unix.NDA_CACHEINFO, unix.NDA_PROBES, unix.NDA_MASTER},
			normalize: normalize, indexes: inHead,
		}
	}
	return []listing{
		{
			name: "address", get: unix.RTM_GETADDR, add: unix.RTM_NEWADDR, del: unix.RTM_DELADDR,
			head: unix.SizeofIfAddrmsg, lifetime: unix.IFA_CACHEINFO, normalize: normalizeAddress, indexes: inHead,
		},
		{
			name: "addrlabel", get: unix.RTM_GETADDRLABEL, add: unix.RTM_NEWADDRLABEL, del: unix.RTM_DELADDRLABEL,
			head: labelHead, request: []byte{unix.AF_INET6}, normalize: normalizeLabel, indexes: inHead,
		},
		neighbours("neighbour", nil, normalizeNeighbour),
		neighbours("neighbour show proxy", []byte{10: unix.NTF_PROXY}, func([]byte, *attributes) bool { return true }),
		neighbours("fdb", []byte{unix.AF_BRIDGE}, normalizeBridgeEntry),
		{
			name: "nexthop", get: unix.RTM_GETNEXTHOP, add: unix.RTM_NEWNEXTHOP, del: unix.RTM_DELNEXTHOP,
			head: unix.SizeofNhmsg, derived: []uint16{nexthopDumpFlags}, normalize: normalizeNexthop,
			indexes: func(_ []byte, a attributes) [][]byte { return [][]byte{a.get(unix.NHA_OIF)} },
		},
		{
			name: "route", get: unix.RTM_GETROUTE, add: unix.RTM_NEWROUTE, del: unix.RTM_DELROUTE,
			head: unix.SizeofRtMsg, derived: []uint16{unix.RTA_CACHEINFO}, lifetime: unix.RTA_EXPIRES,
			normalize: normalizeRoute, indexes: routeIndexes,
		},
		{
			name: "rule", get: unix.RTM_GETRULE, add: unix.RTM_NEWRULE, del: unix.RTM_DELRULE,
			head: unix.SizeofRtMsg, normalize: normalizeRule, indexes: func([]byte, attributes) [][]byte { return nil },
		},
	}
}

// command returns the command that lists the entries.
func (l listing) command() string {
	if l.name == "fdb" {
		return "bridge fdb"
	}
	return "ip " + l.name
}

func isIP(head []byte) bool { return head[0] == unix.AF_INET || head[0] == unix.AF_INET6 }

func normalizeLabel(head []byte, _ *attributes) bool {
	clear(head[8:12]) // a count of the changes to the table
	return true
}

// normalizeNeighbour keeps what a program has added, and not what the kernel has learned.
func normalizeNeighbour(head []byte, a *attributes) bool {
	const managed = 1 // NTF_EXT_MANAGED
	state := binary.NativeEndian.Uint16(head[8:])
	mac := a.get(unix.NDA_LLADDR)
	head[11] = 0 // the type of the route to it
	switch {
	case native(a.get(neighbourFlags))&managed != 0: // the kernel keeps it resolved
		clear(head[8:10])
		head[10] &^= unix.NTF_ROUTER
		a.remove(unix.NDA_LLADDR)
		return true
	case state == unix.NUD_NOARP: // the kernel has such entries for loopback, broadcast and multicast addresses
		return len(mac) == 6 && mac[0]&1 == 0 && !bytes.Equal(mac, make([]byte, 6))
	case state != unix.NUD_PERMANENT && head[10]&unix.NTF_EXT_LEARNED != 0:
		binary.NativeEndian.PutUint16(head[8:], unix.NUD_STALE)
		return mac != nil
	}
	return state == unix.NUD_PERMANENT
}

// normalizeBridgeEntry keeps the static and local entries of bridge ports.
func normalizeBridgeEntry(head []byte, a *attributes) bool {
	bridge := native(a.get(unix.NDA_MASTER))
	ofPort := bridge != 0 && bridge != native(head[4:])
	isFixed := binary.NativeEndian.Uint16(head[8:])&(unix.NUD_NOARP|unix.NUD_PERMANENT) != 0
	head[10] |= unix.NTF_MASTER
	a.remove(neighbourFlags)
	return ofPort && isFixed && a.get(unix.NDA_VLAN) == nil // VLANs count only with filtering, which is refused
}

func normalizeNexthop(head []byte, a *attributes) bool {
	const buckets, idleTimer, unbalancedTimer = 1, 2, 3 // the rest is a measurement
	head[1] = 0                                         // the scope
	binary.NativeEndian.PutUint32(head[4:], native(head[4:])&unix.RTNH_F_ONLINK)
	for i, field := range *a {
		if field.Type&typeMask == nexthopResilience {
			reported, _ := parse(field.Data, 0)
			(*a)[i].Data = reported.encode(oneOf(buckets, idleTimer, unbalancedTimer))
		}
	}
	return true
}

// linkLocalListing has the addresses that the kernel has derived from the MACs of some interfaces. It would not derive
// them again for an interface that has lost its carrier since, or has got another MAC.
func linkLocalListing(interfaces []uint32) listing {
	l := listings()[0]
	l.normalize = func(head []byte, a *attributes) bool {
		return isDerivedFromMAC(*a) && slices.Contains(interfaces, native(head[4:])) && keepAddress(head, a)
	}
	return l
}

func isDerivedFromMAC(address attributes) bool {
	const linkLocal = 3
	// As on a TUN device, which has no MAC address.
	random := native(address.get(unix.IFA_FLAGS))&unix.IFA_F_STABLE_PRIVACY != 0
	return slices.Equal(address.get(addressProtocol), []byte{linkLocal}) && !random
}

func normalizeAddress(head []byte, a *attributes) bool {
	const loopback = 1
	byKernel := slices.Equal(a.get(addressProtocol), []byte{loopback}) || isDerivedFromMAC(*a)
	return isIP(head) && !byKernel && keepAddress(head, a)
}

// keepAddress removes what is no setting from an address. It returns false if the address has expired.
func keepAddress(head []byte, a *attributes) bool {
	head[2] = 0
	if b := a.get(unix.IFA_FLAGS); len(b) == 4 {
		const kept = unix.IFA_F_NOPREFIXROUTE | unix.IFA_F_MANAGETEMPADDR | unix.IFA_F_HOMEADDRESS |
			unix.IFA_F_MCAUTOJOIN
		flags := native(b) & kept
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
	if !isIP(head) || isKernelRoute(head, *a) || native(head[8:])&unix.RTM_F_CLONED != 0 {
		return false
	}
	if a.get(routeNexthop) != nil { // the rest describes that object
		clear(head[8:12])
		a.remove(unix.RTA_OIF, unix.RTA_GATEWAY, unix.RTA_VIA, unix.RTA_MULTIPATH, unix.RTA_FLOW)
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
	for _, mask := range []uint16{sourcePortMask, destinationPortMask} {
		if bytes.Equal(a.get(mask), []byte{0xff, 0xff}) { // the default, which older kernels do not report
			a.remove(mask)
		}
	}
	return isIP(head)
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
// and metric. Groups follow their next hops. IPv6 addresses are reversed, because the kernel lists the newest first.
func (l listing) read(bound *budget.Budget) (all [][]byte, err error) {
	var last [][]byte
	late := map[string]bool{}
	request := make([]byte, l.head)
	copy(request, l.request)
	err = Dump(unix.NETLINK_ROUTE, l.get, request, func(m []byte) error {
		a, err := parse(m, l.head)
		if err != nil {
			return err
		}
		if !l.normalize(m, &a) {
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
		case l.get == unix.RTM_GETNEXTHOP && a.get(unix.NHA_GROUP) != nil:
			to = &last
		}
		*to = append(*to, slices.Concat(m[:l.head], a.encode(noneOf(l.derived...))))
		return bound.Spend("the entries of `"+l.command()+"`", len(m)+perMessage)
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
	return append(head, a.encode(noneOf())...), nil
}

// write gives the network namespace of process pid exactly these entries. It continues after errors.
func (l listing) write(all [][]byte, here indexMap, pid int) (failed error) {
	want := make([][]byte, len(all))
	for i, m := range all {
		if want[i], failed = l.renumber(m, here); failed != nil {
			return failed
		}
	}
	have, err := l.read(nil)
	if err != nil {
		return err
	}
	if extra := missingFrom(want, have); len(extra) > 0 {
		for _, m := range slices.Backward(extra) {
			failed = cmp.Or(failed, l.send(l.del, 0, m, pid))
		}
		if have, err = l.read(nil); err != nil { // deleting an address can delete others
			return err
		}
	}

	var added [][]byte
	for _, m := range missingFrom(have, want) {
		err := l.send(l.add, unix.NLM_F_CREATE|unix.NLM_F_APPEND, m, pid)
		if err == nil {
			added = append(added, m)
		} else if !errors.Is(err, unix.EEXIST) { // the kernel has created it
			failed = cmp.Or(failed, err)
		}
	}
	if failed != nil {
		return fmt.Errorf("the kernel rejected an entry that `%s` lists in the container: %w", l.command(), failed)
	}
	return l.verify(added)
}

// send adds or deletes an entry.
func (l listing) send(kind, flags int, m []byte, pid int) error {
	if l.get == unix.RTM_GETRULE && attribute(m[l.head:], unix.FRA_UID_RANGE) != nil {
		return sendRuleForUsers(kind, flags, m, pid)
	}
	return execute(unix.NETLINK_ROUTE, kind, flags, m)
}

// missingFrom returns the entries that a list does not have.
func missingFrom(list, entries [][]byte) [][]byte {
	listed := make(map[string]bool, len(list))
	for _, m := range list {
		listed[string(m)] = true
	}
	return slices.DeleteFunc(slices.Clone(entries), func(m []byte) bool { return listed[string(m)] })
}

// verify fails unless the kernel lists the entries. A kernel accepts attributes that it does not know, and ignores
// them.
func (l listing) verify(entries [][]byte) error {
	if len(entries) == 0 {
		return nil
	}
	have, err := l.read(nil)
	if err != nil {
		return err
	}
	candidates := missingFrom(entries, have)
	for _, m := range missingFrom(have, entries) {
		a, _ := parse(m, l.head) // renumber has parsed it
		mayHaveExpired := l.get == unix.RTM_GETROUTE && a.get(l.lifetime) != nil
		a.remove(l.lifetime)
		matches := func(listed []byte) bool { // a newer kernel may report further attributes
			reported, _ := parse(listed, l.head)
			return bytes.Equal(m[:l.head], listed[:l.head]) && len(a.differingFrom(reported)) == 0
		}
		if !mayHaveExpired && !slices.ContainsFunc(candidates, matches) {
			return fmt.Errorf("the kernel has changed an entry that `%s` lists in the container", l.command())
		}
	}
	return nil
}

// sendRuleForUsers sends a rule with a range of user IDs, which a dump shows as the host's.
func sendRuleForUsers(kind, flags int, m []byte, pid int) error {
	var inner, base uint32
	if _, err := fmt.Sscan(proc.Read(pid, "uid_map"), &inner, &base); err != nil {
		return fmt.Errorf("failed to read the user IDs of the container: %w", err)
	}
	a, err := parse(m, unix.SizeofRtMsg)
	if err != nil {
		return err
	}
	for id := range slices.Chunk(a.get(unix.FRA_UID_RANGE), 4) {
		copy(id, nl.Uint32Attr(native(id)-base))
	}
	c, err := netlink.Dial(unix.NETLINK_ROUTE, nil)
	if err != nil {
		return err
	}
	defer c.Close()
	request := netlink.Message{Data: slices.Concat(m[:unix.SizeofRtMsg], a.encode(noneOf()))}
	request.Header.Type = netlink.HeaderType(kind)
	request.Header.Flags = netlink.Request | netlink.Acknowledge | netlink.HeaderFlags(flags)
	if err := sendFromInside(c, []netlink.Message{request}, pid); err != nil {
		return err
	}
	_, err = c.Receive()
	return err
}
