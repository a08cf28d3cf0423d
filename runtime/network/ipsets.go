package network

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// ipset is a set of addresses, as fail2ban and firewalld keep them for iptables.
type ipset struct {
	Index   uint16 // rules know it by this
	Name    string
	Kind    []byte   // the attributes that make it
	Members [][]byte // as many of them each as the kernel has put into a message
}

// As linux/netfilter/ipset/ip_set.h has them.
const (
	ipsets        = unix.NFNL_SUBSYS_IPSET << 8
	ipsetProtocol = 7 // the first that tells indexes
	ipsetIndex    = 11
)

func ipsetMessage(attrs ...[]byte) []byte {
	return slices.Concat([]byte{unix.AF_INET, 0, 0, 0}, attr(nl.IPSET_ATTR_PROTOCOL, []byte{ipsetProtocol}), slices.Concat(attrs...))
}

// readIPSets lists those of the network namespace that it runs in, by their indexes; or only their heads.
func readIPSets(members bool) (all []ipset, err error) {
	const heads = 4 // IPSET_FLAG_LIST_HEADER
	question := ipsetMessage()
	if !members {
		question = ipsetMessage(ipsetNumber(nl.IPSET_ATTR_FLAGS, heads))
	}
	err = dump(unix.NETLINK_NETFILTER, ipsets|nl.IPSET_CMD_LIST, question, func(m []byte) error {
		a, err := parse(m, genLen)
		if err != nil {
			return err
		}
		if index := a.get(ipsetIndex); len(index) == 2 { // the first message of a set
			data, err := parse(a.get(nl.IPSET_ATTR_DATA), 0)
			if err != nil {
				return err
			}
			all = append(all, ipset{Index: binary.BigEndian.Uint16(index), Name: text(a.get(nl.IPSET_ATTR_SETNAME)), Kind: slices.Concat(
				a.such(oneOf(nl.IPSET_ATTR_TYPENAME, nl.IPSET_ATTR_REVISION, nl.IPSET_ATTR_FAMILY)),
				attr(nl.IPSET_ATTR_DATA|unix.NLA_F_NESTED, data.such(noneOf(nl.IPSET_ATTR_ELEMENTS, nl.IPSET_ATTR_REFERENCES, nl.IPSET_ATTR_MEMSIZE))),
			)})
		}
		if members := a.get(nl.IPSET_ATTR_ADT); len(members) > 0 && len(all) > 0 {
			all[len(all)-1].Members = append(all[len(all)-1].Members, ordered(members, 2))
		}
		return nil
	})
	if unknown(err) {
		return nil, nil
	}
	slices.SortFunc(all, func(a, b ipset) int { return cmp.Compare(a.Index, b.Index) })
	return all, cmp.Or(err, boundIPSets(all))
}

func ipsetNumber(kind uint16, n uint32) []byte {
	return attr(kind|unix.NLA_F_NET_BYTEORDER, binary.BigEndian.AppendUint32(nil, n))
}

// boundIPSets refuses what is quickly said and takes much of the kernel's memory, which is the agent's when that makes it.
func boundIPSets(all []ipset) error {
	const bucket, bitmap, most = 8, 1 << 20, 1024 // bytes, and sets
	size := 0
	for _, s := range all {
		size += bucket * int(number(attribute(s.Kind, nl.IPSET_ATTR_DATA), nl.IPSET_ATTR_HASHSIZE))
		if bytes.HasPrefix(attribute(s.Kind, nl.IPSET_ATTR_TYPENAME), []byte("bitmap")) {
			size += bitmap
		}
		if size > maxRuleset || s.Index >= most || len(all) > most {
			return errTooMuch
		}
	}
	return nil
}

// ordered marks the addresses of members, which lie so deep, as being in the network's byte order: the kernel wants that and does not say it.
func ordered(b []byte, depth int) []byte {
	all, _ := parse(b, 0) // the kernel's own
	for i, a := range all {
		if depth == 0 {
			all[i].Type |= unix.NLA_F_NET_BYTEORDER
		} else if a.Type&unix.NLA_F_NESTED != 0 {
			all[i].Data = ordered(a.Data, depth-1)
		}
	}
	return all.such(noneOf())
}

func (s ipset) tell(command int, attrs ...[]byte) error {
	err := tell(unix.NETLINK_NETFILTER, ipsets|command, 0, ipsetMessage(attr(nl.IPSET_ATTR_SETNAME, nl.ZeroTerminated(s.Name)), slices.Concat(attrs...)))
	if err != nil {
		return fmt.Errorf("make its ipset %s: %w", s.Name, err)
	}
	return nil
}

// writeIPSets makes them in a network that has none. The kernel gives the first index that is free, so gaps are filled meanwhile.
func writeIPSets(all []ipset) (failed error) {
	if err := boundIPSets(all); err != nil {
		return err
	}
	least := slices.Concat(attr(nl.IPSET_ATTR_TYPENAME, nl.ZeroTerminated("hash:ip")), attr(nl.IPSET_ATTR_REVISION, []byte{0}),
		attr(nl.IPSET_ATTR_FAMILY, []byte{unix.AF_INET}), attr(nl.IPSET_ATTR_DATA|unix.NLA_F_NESTED, ipsetNumber(nl.IPSET_ATTR_HASHSIZE, 64)))
	var gaps []ipset
	for i, s := range all {
		for i+len(gaps) < int(s.Index) {
			gap := ipset{Name: fmt.Sprint("vzcluster gap ", len(gaps))}
			if err := gap.tell(nl.IPSET_CMD_CREATE, least); err != nil {
				return err
			}
			gaps = append(gaps, gap)
		}
		if err := s.tell(nl.IPSET_CMD_CREATE, s.Kind); err != nil {
			return err
		}
	}
	for _, gap := range gaps {
		failed = cmp.Or(failed, gap.tell(nl.IPSET_CMD_DESTROY))
	}
	for _, s := range all { // sets may be members
		for _, members := range s.Members {
			failed = cmp.Or(failed, s.tell(nl.IPSET_CMD_ADD, attr(nl.IPSET_ATTR_LINENO, make([]byte, 4)), attr(nl.IPSET_ATTR_ADT|unix.NLA_F_NESTED, members)))
		}
	}
	return failed
}
