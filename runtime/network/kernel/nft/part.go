// Package nft keeps nftables tables equal to values. It learns from the kernel's events that another program has
// changed one of them, and reads a table only then. It does not know what the rules mean, and never changes a table
// for which it has no value.
//
// The one rule for callers: change these tables only through one Writer, except for the elements of dynamic sets.
package nft

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"golang.org/x/sys/unix"
)

// Table identifies a table.
type Table struct {
	Family nftables.TableFamily
	Name   string
}

// String returns the family and the name as the nft program takes them.
func (t Table) String() string {
	families := map[nftables.TableFamily]string{
		nftables.TableFamilyIPv4: "ip", nftables.TableFamilyIPv6: "ip6", nftables.TableFamilyINet: "inet",
		nftables.TableFamilyBridge: "bridge",
	}
	return families[t.Family] + " " + t.Name
}

// Main names the part that every table has. The table exists if that part has chains.
const Main = ""

// Part holds the objects of a table that change together. The cost of a change does not depend on the other parts.
type Part struct {
	Name     string
	Chains   []Chain
	Sets     []*nftables.Set                  // the elements of a dynamic one are not compared
	Elements map[string][]nftables.SetElement // by set; a set without intervals may belong to another part
	Counters []string
	Expected bool // an earlier process has written the part, so a missing object is reported
}

// Chain is a base chain with the policy accept if it has a hook.
type Chain struct {
	Name     string
	Type     nftables.ChainType
	Hook     *nftables.ChainHook
	Priority nftables.ChainPriority
	Rules    [][]expr.Any
}

// encode returns the objects of the part.
func (p Part) encode(t Table) (objects, error) {
	all := objects{}
	if p.Name == Main {
		if len(p.Chains) == 0 {
			return all, nil
		}
		all[key{kind: tableKind}] = object{}
	}
	for _, ch := range p.Chains {
		rules, err := encodeRules(t, ch.Rules)
		if err != nil {
			return nil, fmt.Errorf("invalid rule in chain %s: %w", ch.Name, err)
		}
		all[key{kind: chainKind, name: ch.Name}] = object{definition: ch.definition(), rules: rules}
	}
	for _, s := range p.Sets {
		all[key{kind: setKind, name: s.Name}] = parseSet(encodeSet(s))
	}
	for name, elements := range p.Elements {
		for _, e := range elements {
			k := key{kind: elementKind, name: name, element: string(e.Key)}
			if e.IntervalEnd {
				k.variant = unix.NFT_SET_ELEM_INTERVAL_END
			}
			all[k] = object{definition: encodeValue(e)}
		}
	}
	for _, name := range p.Counters {
		all[counterKey(name)] = object{}
	}
	return all, nil
}

func (ch Chain) definition() attributes {
	if ch.Hook == nil {
		return nil
	}
	return slices.Concat(
		nested(unix.NFTA_CHAIN_HOOK,
			number(unix.NFTA_HOOK_HOOKNUM, uint32(*ch.Hook)), number(unix.NFTA_HOOK_PRIORITY, uint32(ch.Priority))),
		text(unix.NFTA_CHAIN_TYPE, string(ch.Type)),
		number(unix.NFTA_CHAIN_POLICY, uint32(nftables.ChainPolicyAccept)),
	)
}

// tagType is the type of our entry in the user data of an object. The nft program neither prints nor copies it.
const tagType userdata.Type = 'v'

// encodeRules tags each rule with its position and a hash. The kernel returns expressions in a form that depends on its
// version, so the tags are compared instead. That suffices, because a rule can be replaced but not modified.
func encodeRules(t Table, all [][]expr.Any) ([]rule, error) {
	rules := make([]rule, len(all))
	for i, expressions := range all {
		var list attributes
		for _, e := range expressions {
			encoded, err := expr.Marshal(byte(t.Family), e)
			if err != nil {
				return nil, err
			}
			list = append(list, nested(unix.NFTA_LIST_ELEM, encoded)...)
		}
		hash := sha256.Sum256(list)
		rules[i] = rule{expressions: list, tag: append(position(i, len(all)), hash[:16]...)}
	}
	return rules, nil
}

// position returns the start of a rule's tag.
func position(index, count int) []byte {
	return binary.BigEndian.AppendUint64(nil, uint64(index)<<32|uint64(count))
}

// Each set has a timer that frees its expired and deleted elements. With the default of a second, those of 300 idle
// containers take 0.3 % of a core. Elements count until they are freed, so only large sets can wait longer.
const (
	LargeSet         = 4 << 16 // elements
	collectionMillis = 4000
)

func encodeSet(s *nftables.Set) attributes {
	var flags uint32
	for flag, has := range map[uint32]bool{
		unix.NFT_SET_INTERVAL: s.Interval, unix.NFT_SET_MAP: s.IsMap, unix.NFT_SET_TIMEOUT: s.HasTimeout,
		unix.NFT_SET_EVAL: s.Dynamic, nftables.NFT_SET_CONCAT: s.Concatenation,
	} {
		if has {
			flags |= flag
		}
	}
	all := []attributes{
		number(unix.NFTA_SET_FLAGS, flags), number(unix.NFTA_SET_KEY_TYPE, s.KeyType.GetNFTMagic()),
		number(unix.NFTA_SET_KEY_LEN, s.KeyType.Bytes), describeSet(s),
	}
	if s.DataType == nftables.TypeVerdict {
		all = append(all, number(unix.NFTA_SET_DATA_TYPE, unix.NFT_DATA_VERDICT))
	} else if s.IsMap {
		all = append(all, number(unix.NFTA_SET_DATA_TYPE, s.DataType.GetNFTMagic()),
			number(unix.NFTA_SET_DATA_LEN, s.DataType.Bytes))
	}
	if s.Timeout > 0 {
		all = append(all, number64(unix.NFTA_SET_TIMEOUT, uint64(s.Timeout.Milliseconds())))
		if s.Size >= LargeSet {
			all = append(all, number(unix.NFTA_SET_GC_INTERVAL, collectionMillis))
		}
	}
	if s.KeyType == nftables.TypeIFName { // otherwise the nft program prints empty names
		const hostOrder = 1
		order := binary.NativeEndian.AppendUint32(nil, hostOrder)
		hint := userdata.Append(nil, userdata.NFTNL_UDATA_SET_KEYBYTEORDER, order)
		all = append(all, attribute(unix.NFTA_SET_USERDATA, hint))
	}
	return slices.Concat(all...)
}

// describeSet encodes the size of a set and the fields of its key.
func describeSet(s *nftables.Set) attributes {
	size := number(unix.NFTA_SET_DESC_SIZE, s.Size)
	if !s.Concatenation {
		return nested(unix.NFTA_SET_DESC, size)
	}
	var fields []attributes
	for _, field := range nftables.ConcatSetTypeElements(s.KeyType) {
		fields = append(fields, nested(unix.NFTA_LIST_ELEM, number(fieldLength, field.Bytes)))
	}
	return nested(unix.NFTA_SET_DESC, size, nested(nftables.NFTA_SET_DESC_CONCAT, fields...))
}

// encodeValue encodes the value of an element exactly as the kernel returns it.
func encodeValue(e nftables.SetElement) attributes {
	if len(e.Val) > 0 {
		return attribute(unix.NFTA_DATA_VALUE, e.Val)
	}
	if e.VerdictData == nil {
		return nil
	}
	verdict := number(unix.NFTA_VERDICT_CODE, uint32(e.VerdictData.Kind))
	if e.VerdictData.Chain != "" {
		verdict = append(verdict, text(unix.NFTA_VERDICT_CHAIN, e.VerdictData.Chain)...)
	}
	return attribute(unix.NFTA_DATA_VERDICT, verdict)
}
