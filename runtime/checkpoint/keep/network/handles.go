package network

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Firewalld remembers its rules by handle and would delete the wrong ones if handles changed. The kernel assigns
// handles from a counter per table and does not accept a requested one. A table is therefore recreated in the original
// order of creation. Each gap left by a deleted object is filled with a rule in a temporary chain.

// maxGaps limits how many gaps are filled, because that adds to the downtime.
const maxGaps = 20_000

// handleOf returns the handle in a message, or 0 if the object has none.
func handleOf(kind uint16, message []byte) uint64 {
	const ofSet, ofObject, ofFlowtable = 16, 6, 5
	at, has := map[uint16]uint16{
		chains.add: unix.NFTA_CHAIN_HANDLE, rules.add: unix.NFTA_RULE_HANDLE, sets.add: ofSet, objects.add: ofObject,
		flowtables.add: ofFlowtable,
	}[kind]
	if b := (statement{Body: message}).get(at); has && len(b) == 8 {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

func (s statement) get(kind uint16) []byte { return attribute(s.Body[min(genLen, len(s.Body)):], kind) }

// withHandles returns statements that recreate a table with its original handles, or nil if that would take too long.
// The kernel rejects them if a rule was replaced by one that refers to a newer object.
func withHandles(table []statement) []statement {
	var counted, last []statement
	members := map[string][]statement{}
	for _, s := range positioned(table[1:]) {
		if s.Type == elements.add {
			name := string(s.get(unix.NFTA_SET_ELEM_LIST_SET))
			members[name] = append(members[name], s)
		} else {
			counted = append(counted, s)
		}
	}
	slices.SortFunc(counted, func(a, b statement) int { return cmp.Compare(a.Handle, b.Handle) })
	if len(counted) == 0 || counted[0].Handle == 0 || counted[len(counted)-1].Handle > uint64(len(counted))+maxGaps {
		return nil
	}
	in, err := keepAttributes(table[0].Body, unix.NFTA_TABLE_NAME)
	if err != nil {
		return nil
	}
	gap := func(kind, chain uint16) statement {
		return statement{Type: kind, Body: slices.Concat(in, attr(chain, nl.ZeroTerminated("vzcluster gaps")))}
	}
	out := []statement{table[0]}
	filler := gap(chains.add, unix.NFTA_CHAIN_NAME)
	next := uint64(1)
	for _, s := range counted {
		for ; next < s.Handle; next++ {
			out = append(out, filler)
			if filler.Type == chains.add {
				filler = gap(rules.add, unix.NFTA_RULE_CHAIN)
				last = append(last, gap(unix.NFT_MSG_DELCHAIN, unix.NFTA_CHAIN_NAME))
			}
		}
		out = append(out, s)
		next++
		if s.Type != sets.add {
			continue
		}
		to := &last // elements may refer to newer chains
		if flags := s.get(unix.NFTA_SET_FLAGS); len(flags) == 4 &&
			flags[3]&(unix.NFT_SET_ANONYMOUS|unix.NFT_SET_CONSTANT) != 0 {
			to = &out // the set accepts no elements once a rule uses it
		}
		*to = append(*to, members[string(s.get(unix.NFTA_SET_NAME))]...)
	}
	return append(out, last...)
}

// positioned sets the position of each rule that was inserted before an older one: after the nearest preceding older
// rule, or first in its chain.
func positioned(table []statement) []statement {
	table = slices.Clone(table)
	byChain := map[string][]*statement{}
	for i, s := range table {
		if s.Type == rules.add {
			chain := string(s.get(unix.NFTA_RULE_CHAIN))
			byChain[chain] = append(byChain[chain], &table[i])
		}
	}
	for _, chain := range byChain {
		var rising []*statement // the rules so far that no older rule follows
		for _, s := range chain {
			for n := len(rising) - 1; n >= 0 && rising[n].Handle > s.Handle; n-- {
				rising[n].first = n == 0
				if n > 0 {
					rising[n].Body = slices.Concat(rising[n].Body,
						attr(unix.NFTA_RULE_POSITION, binary.BigEndian.AppendUint64(nil, rising[n-1].Handle)))
				}
				rising = rising[:n]
			}
			rising = append(rising, s)
		}
	}
	return table
}
