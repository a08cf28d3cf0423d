package network

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

// ipset is a set of addresses, as fail2ban and firewalld use with iptables.
type ipset struct {
	Index   uint16 // rules refer to the set by index
	Name    string
	Kind    []byte   // the attributes that create it
	Members [][]byte // in batches, one per message from the kernel
}

// Constants from linux/netfilter/ipset/ip_set.h.
const (
	ipsets        = unix.NFNL_SUBSYS_IPSET << 8
	ipsetProtocol = 7 // the first version that reports indexes
	ipsetIndex    = 11
)

func ipsetMessage(attrs ...[]byte) []byte {
	return slices.Concat([]byte{unix.AF_INET, 0, 0, 0}, attr(nl.IPSET_ATTR_PROTOCOL, []byte{ipsetProtocol}),
		slices.Concat(attrs...))
}

// readIPSets lists the ipsets of the current network namespace in index order, with or without their members.
func readIPSets(bound *budget.Budget, members bool) (all []ipset, err error) {
	const heads = 4 // IPSET_FLAG_LIST_HEADER
	request := ipsetMessage()
	if !members {
		request = ipsetMessage(ipsetNumber(nl.IPSET_ATTR_FLAGS, heads))
	}
	err = Dump(unix.NETLINK_NETFILTER, ipsets|nl.IPSET_CMD_LIST, request, func(m []byte) error {
		a, err := parse(m, genLen)
		if err != nil {
			return err
		}
		if index := a.get(ipsetIndex); len(index) == 2 { // the first message of a set
			data, err := parse(a.get(nl.IPSET_ATTR_DATA), 0)
			if err != nil {
				return err
			}
			all = append(all, ipset{
				Index: binary.BigEndian.Uint16(index), Name: text(a.get(nl.IPSET_ATTR_SETNAME)),
				Kind: slices.Concat(
					a.encode(oneOf(nl.IPSET_ATTR_TYPENAME, nl.IPSET_ATTR_REVISION, nl.IPSET_ATTR_FAMILY)),
					attr(nl.IPSET_ATTR_DATA|unix.NLA_F_NESTED,
						data.encode(noneOf(nl.IPSET_ATTR_ELEMENTS, nl.IPSET_ATTR_REFERENCES, nl.IPSET_ATTR_MEMSIZE))),
				),
			})
		}
		if members := a.get(nl.IPSET_ATTR_ADT); len(members) > 0 && len(all) > 0 {
			all[len(all)-1].Members = append(all[len(all)-1].Members, markByteOrder(members, 2))
		}
		return bound.Spend("the ipsets", len(m)+perMessage)
	})
	if unsupported(err) {
		return nil, nil
	}
	slices.SortFunc(all, func(a, b ipset) int { return cmp.Compare(a.Index, b.Index) })
	return all, cmp.Or(err, checkIPSetSize(all))
}

func ipsetNumber(kind uint16, n uint32) []byte {
	return attr(kind|unix.NLA_F_NET_BYTEORDER, binary.BigEndian.AppendUint32(nil, n))
}

// checkIPSetSize rejects sets whose short description would allocate much kernel memory. That memory is charged to the
// agent when it creates them.
func checkIPSetSize(all []ipset) error {
	const bucket, bitmap, most = 8, 1 << 20, 1024 // bytes, and sets
	size := 0
	for _, s := range all {
		size += bucket * int(number(attribute(s.Kind, nl.IPSET_ATTR_DATA), nl.IPSET_ATTR_HASHSIZE))
		if bytes.HasPrefix(attribute(s.Kind, nl.IPSET_ATTR_TYPENAME), []byte("bitmap")) {
			size += bitmap
		}
		if size > budget.Memory || s.Index >= most || len(all) > most {
			return budget.Exceeded("the tables of the ipsets", budget.Memory)
		}
	}
	return nil
}

// markByteOrder sets NLA_F_NET_BYTEORDER on the attributes at a nesting depth, which hold member addresses. The kernel
// requires the flag but omits it in dumps.
func markByteOrder(b []byte, depth int) []byte {
	all, _ := parse(b, 0) // the data comes from the kernel
	for i, a := range all {
		if depth == 0 {
			all[i].Type |= unix.NLA_F_NET_BYTEORDER
		} else if a.Type&unix.NLA_F_NESTED != 0 {
			all[i].Data = markByteOrder(a.Data, depth-1)
		}
	}
	return all.encode(noneOf())
}

func (s ipset) execute(command int, attrs ...[]byte) error {
	err := execute(unix.NETLINK_NETFILTER, ipsets|command, 0,
		ipsetMessage(attr(nl.IPSET_ATTR_SETNAME, nl.ZeroTerminated(s.Name)), slices.Concat(attrs...)))
	if err != nil {
		return fmt.Errorf("failed to create ipset %s: %w", s.Name, err)
	}
	return nil
}

// writeIPSets creates the sets in a namespace that has none. The kernel assigns the first free index, so temporary sets
// fill the gaps.
func writeIPSets(all []ipset) (failed error) {
	if err := checkIPSetSize(all); err != nil {
		return err
	}
	least := slices.Concat(attr(nl.IPSET_ATTR_TYPENAME, nl.ZeroTerminated("hash:ip")),
		attr(nl.IPSET_ATTR_REVISION, []byte{0}),
		attr(nl.IPSET_ATTR_FAMILY, []byte{unix.AF_INET}),
		attr(nl.IPSET_ATTR_DATA|unix.NLA_F_NESTED, ipsetNumber(nl.IPSET_ATTR_HASHSIZE, 64)))
	var gaps []ipset
	for i, s := range all {
		for i+len(gaps) < int(s.Index) {
			gap := ipset{Name: fmt.Sprint("vzcluster gap ", len(gaps))}
			if err := gap.execute(nl.IPSET_CMD_CREATE, least); err != nil {
				return err
			}
			gaps = append(gaps, gap)
		}
		if err := s.execute(nl.IPSET_CMD_CREATE, s.Kind); err != nil {
			return err
		}
	}
	for _, gap := range gaps {
		failed = cmp.Or(failed, gap.execute(nl.IPSET_CMD_DESTROY))
	}
	for _, s := range all { // sets may be members
		for _, members := range s.Members {
			failed = cmp.Or(failed, s.execute(nl.IPSET_CMD_ADD, attr(nl.IPSET_ATTR_LINENO, make([]byte, 4)),
				attr(nl.IPSET_ATTR_ADT|unix.NLA_F_NESTED, members)))
		}
	}
	return failed
}
