package network

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

// Once an uplink is a port, the host sends and receives through the bridge, and firewall rules that select the uplink
// no longer match. This file finds such rules. A rule is harmless if an equal one selects the bridge.

// HostRules are the tables of other programs on this host.
type HostRules struct {
	nft    [][]statement
	legacy []legacyTable
}

// ReadHostRules reads the nftables and iptables tables that are not ours.
func ReadHostRules() (h HostRules, err error) {
	bound := budget.Of(budget.Memory, 0)
	all, err := readRuleset(bound)
	if err != nil {
		return h, err
	}
	h.nft = byTable(slices.DeleteFunc(all, func(s statement) bool {
		family := s.Body[0]
		return strings.HasPrefix(s.table(), naming.Table) || family == unix.NFPROTO_BRIDGE ||
			family == unix.NFPROTO_NETDEV
	}))
	h.legacy, err = readLegacy(bound)
	return h, err
}

// TableNaming describes a table that has a rule for the uplink and no equal rule for the bridge, or returns "".
func (h HostRules) TableNaming(uplink, bridge *netlink.LinkAttrs) string {
	differs := func(rulesFor func(*netlink.LinkAttrs) map[string]bool) bool {
		before := rulesFor(uplink)
		after := rulesFor(bridge)
		maps.DeleteFunc(before, func(rule string, _ bool) bool { return after[rule] })
		return len(before) > 0
	}
	for _, t := range h.nft {
		if differs(parseTable(t).rulesFor) {
			return "the nftables table " + t[0].table()
		}
	}
	for _, t := range h.legacy {
		if differs(t.rulesFor) {
			program := "iptables-legacy"
			if t.V6 {
				program = "ip6tables-legacy"
			}
			return fmt.Sprintf("the %s table %s", program, text(t.Info.Name[:]))
		}
	}
	return ""
}

// nftTable holds the rules of an nftables table in order, and its sets by name.
type nftTable struct {
	rules []nftRule
	sets  map[string][]setElement
}

type nftRule struct {
	chain string
	exprs []nftExpr // without counters and comments
}

type nftExpr struct {
	name string
	data []byte
}

// setElement holds the keys from first to last, which are equal unless it is an interval.
type setElement struct {
	first, last, value []byte
	open               bool // last is the first key after the interval, or nil if there is none
}

func parseTable(all []statement) nftTable {
	t := nftTable{sets: map[string][]setElement{}}
	intervals := map[string]bool{}
	members := map[string]attributes{}
	for _, s := range all {
		a, _ := parse(s.Body, genLen) // readRuleset has encoded it
		switch s.Type {
		case sets.add:
			intervals[text(a.get(unix.NFTA_SET_NAME))] = bigEndian(a.get(unix.NFTA_SET_FLAGS))&
				unix.NFT_SET_INTERVAL != 0
		case elements.add:
			name := text(a.get(unix.NFTA_SET_ELEM_LIST_SET))
			list, _ := parse(a.get(unix.NFTA_SET_ELEM_LIST_ELEMENTS), 0)
			members[name] = append(members[name], list...)
		case rules.add:
			r := nftRule{chain: text(a.get(unix.NFTA_RULE_CHAIN))}
			list, _ := parse(a.get(unix.NFTA_RULE_EXPRESSIONS), 0)
			for _, item := range list {
				e := nftExpr{text(attribute(item.Data, unix.NFTA_EXPR_NAME)), attribute(item.Data, unix.NFTA_EXPR_DATA)}
				isComment := e.name == "match" && text(attribute(e.data, unix.NFTA_MATCH_NAME)) == "comment"
				if e.name != "counter" && !isComment {
					r.exprs = append(r.exprs, e)
				}
			}
			t.rules = append(t.rules, r)
		}
	}
	for name, list := range members {
		t.sets[name] = parseElements(list, intervals[name])
	}
	return t
}

// parseElements returns sorted elements. The kernel lists the end of an interval as an element of its own, except in a
// set of concatenations.
func parseElements(list attributes, intervals bool) (all []setElement) {
	const keyEnd = 10 // NFTA_SET_ELEM_KEY_END
	var ends [][]byte
	for _, item := range list {
		a, _ := parse(item.Data, 0)
		key := attribute(a.get(unix.NFTA_SET_ELEM_KEY), unix.NFTA_DATA_VALUE)
		last := attribute(a.get(keyEnd),
			unix.NFTA_DATA_VALUE)
		if bigEndian(a.get(unix.NFTA_SET_ELEM_FLAGS))&unix.NFT_SET_ELEM_INTERVAL_END != 0 {
			ends = append(ends, key)
			continue
		}
		e := setElement{key, last, a.get(unix.NFTA_SET_ELEM_DATA), intervals && last == nil}
		if !intervals {
			e.last = key
		}
		all = append(all, e)
	}
	slices.SortFunc(ends, bytes.Compare)
	slices.SortFunc(all, func(a, b setElement) int { return bytes.Compare(a.first, b.first) })
	for i, e := range all {
		next, adjacent := slices.BinarySearchFunc(ends, e.first, bytes.Compare)
		if adjacent {
			next++
		}
		if e.open && next < len(ends) {
			all[i].last = ends[next]
		}
	}
	return all
}

// holds reports whether the element matches a field at an offset of the key, and describes the rest of the element.
func (e setElement) holds(field []byte, at int) (rest string, ok bool) {
	end := at + len(field)
	if at < 0 || end > len(e.first) || bytes.Compare(field, e.first[at:end]) < 0 {
		return "", false
	}
	if e.open {
		return fmt.Sprintf("%x", e.value), end > len(e.last) || bytes.Compare(field, e.last[at:end]) < 0
	}
	if end > len(e.last) || bytes.Compare(field, e.last[at:end]) > 0 {
		return "", false
	}
	return fmt.Sprintf("%x", slices.Concat(e.first[:at], e.first[end:], e.last[:at], e.last[end:], e.value)), true
}

// rulesFor describes the rules that select a link, without saying how they select it.
func (t nftTable) rulesFor(link *netlink.LinkAttrs) map[string]bool {
	found := map[string]bool{}
	section := 0 // a rule after an unconditional one, such as a final drop, may never be reached
	for n, r := range t.rules {
		if !slices.ContainsFunc(r.exprs, func(e nftExpr) bool { return e.isTest() || e.name == "match" }) {
			section++
		}
		for load, e := range r.exprs {
			field, direction := e.loads(link)
			test := load + slices.IndexFunc(r.exprs[load:], nftExpr.isTest)
			if field == nil || test < load {
				continue
			}
			if r.exprs[load+1].name == "byteorder" {
				field = binary.BigEndian.AppendUint32(nil, native(field))
			}
			matches, negated := t.matches(r.exprs[test], field, e.number(unix.NFTA_META_DREG))
			for _, m := range matches {
				if negated { // no other rule can make up for it
					found[fmt.Sprint(n, load, m)] = true
				} else {
					found[fmt.Sprintln(r.chain, section, direction, m, t.describe(r, load, test))] = true
				}
			}
		}
	}
	return found
}

// matches describes the values of a test that equal a field in a register.
func (t nftTable) matches(test nftExpr, field []byte, register uint32) (all []string, negated bool) {
	if test.name == "cmp" {
		// shorter: a wildcard
		if bytes.HasPrefix(field, attribute(attribute(test.data, unix.NFTA_CMP_DATA), unix.NFTA_DATA_VALUE)) {
			all = []string{""}
		}
		return all, test.number(unix.NFTA_CMP_OP) != unix.NFT_CMP_EQ
	}
	at := registerOffset(register) - registerOffset(test.number(unix.NFTA_LOOKUP_SREG))
	for _, e := range t.sets[test.set()] {
		if rest, ok := e.holds(field, at); ok {
			all = append(all, rest)
		}
	}
	return all, test.number(unix.NFTA_LOOKUP_FLAGS)&unix.NFT_LOOKUP_F_INV != 0
}

// describe returns a rule without two of its expressions. An anonymous set is described by its elements.
func (t nftTable) describe(r nftRule, load, test int) (all []string) {
	for i, e := range r.exprs {
		switch {
		case i == load, i == test:
		case strings.HasPrefix(e.set(), "__"):
			all = append(all, fmt.Sprint(t.sets[e.set()], e.number(unix.NFTA_LOOKUP_FLAGS)))
		default:
			all = append(all, fmt.Sprint(e))
		}
	}
	return all
}

func (e nftExpr) isTest() bool { return e.name == "cmp" || e.name == "lookup" }

func (e nftExpr) number(kind uint16) uint32 { return number(e.data, kind) }

// set returns the name of the set in which the expression looks up a key, or "".
func (e nftExpr) set() string {
	if e.name != "lookup" {
		return ""
	}
	return text(attribute(e.data, unix.NFTA_LOOKUP_SET))
}

// loads returns what the expression loads for a packet that uses a link, or nil if that does not identify the link.
func (e nftExpr) loads(link *netlink.LinkAttrs) (field []byte, direction string) {
	name := naming.Padded(link.Name)
	index := binary.NativeEndian.AppendUint32(nil, uint32(link.Index))
	group := binary.NativeEndian.AppendUint32(nil, link.Group)
	if e.name == "fib" { // its register attribute has the same number as that of meta
		return map[uint32][]byte{
			unix.NFT_FIB_RESULT_OIF: index, unix.NFT_FIB_RESULT_OIFNAME: name,
		}[e.number(unix.NFTA_FIB_RESULT)], "route"
	}
	if e.name != "meta" {
		return nil, ""
	}
	key := e.number(unix.NFTA_META_KEY)
	if in := (map[uint32][]byte{
		unix.NFT_META_IIFNAME: name, unix.NFT_META_IIF: index, unix.NFT_META_IIFGROUP: group,
	})[key]; in != nil {
		return in, "in"
	}
	return map[uint32][]byte{unix.NFT_META_OIFNAME: name, unix.NFT_META_OIF: index, unix.NFT_META_OIFGROUP: group}[key],
		"out"
}

// registerOffset returns the position of a register in bytes. The registers of 16 and of 4 bytes share their memory.
func registerOffset(r uint32) int {
	if r >= unix.NFT_REG32_00 {
		return 16 + 4*int(r-unix.NFT_REG32_00)
	}
	return 16 * int(r)
}

// rulesFor is like nftTable.rulesFor. The offsets are those of struct ipt_entry and struct ip6t_entry.
func (t legacyTable) rulesFor(link *netlink.LinkAttrs) map[string]bool {
	const size = unix.IFNAMSIZ
	names := 16
	inverted := 83
	conditions := 84
	head := 112
	if t.V6 {
		names = 64
		inverted = 132
		conditions = 136
		head = 168
	}
	found := map[string]bool{}
	section := 0 // each chain ends with an unconditional entry
	for rest := t.Entries; len(rest) >= head; {
		target := int(binary.NativeEndian.Uint16(rest[conditions+4:]))
		next := int(binary.NativeEndian.Uint16(rest[conditions+6:]))
		if next < head || next > len(rest) {
			break
		}
		if target == head && bytes.Equal(rest[:conditions], make([]byte, conditions)) {
			section++
		}
		for direction := range 2 { // in, out
			entry := slices.Concat(rest[:conditions], rest[head:next]) // without the counters
			name := entry[names+direction*size:][:size]
			mask := entry[names+(2+direction)*size:][:size]
			length := bytes.Count(mask, []byte{0xff})
			if length == 0 || !bytes.HasPrefix(naming.Padded(link.Name), name[:length]) {
				continue
			}
			clear(name)
			clear(mask)
			if entry[inverted]&(1<<direction) != 0 {
				found[fmt.Sprint(len(rest), direction)] = true
			} else {
				found[fmt.Sprint(section, direction, entry)] = true
			}
		}
		rest = rest[next:]
	}
	return found
}
