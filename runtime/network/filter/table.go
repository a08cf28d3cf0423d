package filter

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"github.com/vzcluster/vzcluster/runtime/network/kernel/nft"
)

// table is the content of an nftables table, or of a part of it. A table without chains does not exist.
type table struct {
	chains []chain
	sets   map[string]set

	special  []*nftables.Set                  // the sets that a set cannot describe
	elements map[string][]nftables.SetElement // of those, and of the sets of other parts
}

func (t *table) addChain(name string, rules [][]expr.Any) {
	t.chains = append(t.chains, chain{name: name, rules: rules})
}

func (t *table) addElements(set string, elements ...nftables.SetElement) {
	if t.elements == nil {
		t.elements = map[string][]nftables.SetElement{}
	}
	t.elements[set] = append(t.elements[set], elements...)
}

// chain is a base chain if it has a hook.
type chain struct {
	name     string
	nat      bool // false: it filters
	hook     *nftables.ChainHook
	priority nftables.ChainPriority
	rules    [][]expr.Any
}

func (ch *chain) add(parts ...[]expr.Any) { ch.rules = append(ch.rules, join(parts...)) }

// natChain returns a base chain that translates addresses.
func natChain(name string, hook *nftables.ChainHook, priority nftables.ChainPriority) chain {
	return chain{name: name, nat: true, hook: hook, priority: priority}
}

// set holds keys. In a set of interface names, and with verdicts as values, each key has a chain to jump to.
type set struct {
	key      nftables.SetDatatype
	value    nftables.SetDatatype // zero: the keys have no values
	timeout  time.Duration        // not zero: rules add the elements, which expire
	size     uint32               // the most elements that rules add; zero: 65,536
	elements map[string]string
}

func (s set) in(t *nftables.Table, name string) *nftables.Set {
	if s.key == nftables.TypeIFName || s.value == nftables.TypeVerdict {
		return &nftables.Set{Table: t, Name: name, KeyType: s.key, IsMap: true, DataType: nftables.TypeVerdict}
	}
	out := &nftables.Set{Table: t, Name: name, KeyType: s.key, IsMap: s.value.Bytes > 0, DataType: s.value}
	if s.timeout > 0 {
		out.Dynamic = true
		out.HasTimeout = true
		out.Timeout = s.timeout
		out.Size = cmp.Or(s.size, 1<<16)
	}
	return out
}

// keys returns s without its values.
func (s set) keys() set {
	out := set{key: s.key, elements: map[string]string{}}
	for key := range s.elements {
		out.elements[key] = ""
	}
	return out
}

// list returns the elements.
func (s set) list() (all []nftables.SetElement) {
	for key, value := range s.elements {
		e := nftables.SetElement{Key: []byte(key)}
		if s.value.Bytes > 0 {
			e.Val = []byte(value)
		} else if value != "" {
			e.VerdictData = &expr.Verdict{Kind: expr.VerdictJump, Chain: value}
		}
		all = append(all, e)
	}
	return all
}

// ipFamily returns the family of a table for IPv4 or for IPv6.
func ipFamily(v6 bool) nftables.TableFamily {
	if v6 {
		return nftables.TableFamilyIPv6
	}
	return nftables.TableFamilyIPv4
}

// part converts t for the writer.
func (t table) part(name string) nft.Part {
	p := nft.Part{Name: name, Sets: slices.Clone(t.special), Elements: map[string][]nftables.SetElement{}}
	maps.Copy(p.Elements, t.elements)
	for name, s := range t.sets {
		p.Sets = append(p.Sets, s.in(nil, name))
		p.Elements[name] = s.list()
	}
	for _, ch := range t.chains {
		converted := nft.Chain{
			Name: ch.name, Type: nftables.ChainTypeFilter, Hook: ch.hook, Priority: ch.priority, Rules: ch.rules,
		}
		if ch.nat {
			converted.Type = nftables.ChainTypeNAT
		}
		p.Chains = append(p.Chains, converted)
	}
	return p
}

// checkLookups refuses a rule that uses a map as a set. Linux 6.1 answers such a rule with EINVAL (nft_lookup_init in
// net/netfilter/nft_lookup.c). Linux 6.12 accepts it, so tests on a newer kernel would not notice.
func (t table) checkLookups() error {
	for _, ch := range t.chains {
		for _, e := range join(ch.rules...) {
			if l, ok := e.(*expr.Lookup); ok && !l.IsDestRegSet && t.sets[l.SetName].in(nil, l.SetName).IsMap {
				return fmt.Errorf("a rule uses the map %s as a set", l.SetName)
			}
		}
	}
	return nil
}
