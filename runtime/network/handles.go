package network

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Firewalld remembers its rules by their handles, and would delete others if these changed. The kernel takes no wish for one: it counts
// what is made in a table. So everything is made in the order in which it once was, and for what has been deleted since a rule in a chain
// that is deleted at the end.

// maxGaps is how many of those a container waits for.
const maxGaps = 20_000

// handleOf is 0 for what has none in a table.
func handleOf(kind uint16, message []byte) uint64 {
	const ofSet, ofObject, ofFlowtable = 16, 6, 5
	at, has := map[uint16]uint16{chains.add: unix.NFTA_CHAIN_HANDLE, rules.add: unix.NFTA_RULE_HANDLE, sets.add: ofSet, objects.add: ofObject, flowtables.add: ofFlowtable}[kind]
	if b := (statement{Body: message}).get(at); has && len(b) == 8 {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

func (s statement) get(kind uint16) []byte { return attribute(s.Body[min(genLen, len(s.Body)):], kind) }

// withHandles says a table so that all in it gets the handle that it had; nil if that takes too long. The kernel refuses it if a rule
// was replaced by one that speaks of something younger.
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
	in, err := pick(table[0].Body, unix.NFTA_TABLE_NAME)
	if err != nil {
		return nil
	}
	gap := func(kind, chain uint16) statement {
		return statement{Type: kind, Body: slices.Concat(in, attr(chain, nl.ZeroTerminated("vzcluster gaps")))}
	}
	out, filler, next := []statement{table[0]}, gap(chains.add, unix.NFTA_CHAIN_NAME), uint64(1)
	for _, s := range counted {
		for ; next < s.Handle; next++ {
			if out = append(out, filler); filler.Type == chains.add {
				filler, last = gap(rules.add, unix.NFTA_RULE_CHAIN), append(last, gap(unix.NFT_MSG_DELCHAIN, unix.NFTA_CHAIN_NAME))
			}
		}
		if out, next = append(out, s), next+1; s.Type != sets.add {
			continue
		}
		to := &last // members may speak of younger chains
		if flags := s.get(unix.NFTA_SET_FLAGS); len(flags) == 4 && flags[3]&(unix.NFT_SET_ANONYMOUS|unix.NFT_SET_CONSTANT) != 0 {
			to = &out // it takes none once a rule uses it
		}
		*to = append(*to, members[string(s.get(unix.NFTA_SET_NAME))]...)
	}
	return append(out, last...)
}

// positioned tells each rule that was put before an older one where it goes: after the nearest older one before it, or first.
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
		var rising []*statement // of the rules so far those that no older one follows
		for _, s := range chain {
			for n := len(rising) - 1; n >= 0 && rising[n].Handle > s.Handle; n-- {
				if rising[n].first = n == 0; n > 0 {
					rising[n].Body = slices.Concat(rising[n].Body, attr(unix.NFTA_RULE_POSITION, binary.BigEndian.AppendUint64(nil, rising[n-1].Handle)))
				}
				rising = rising[:n]
			}
			rising = append(rising, s)
		}
	}
	return table
}
