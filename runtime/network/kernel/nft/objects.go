package nft

import (
	"bytes"
	"cmp"
	"slices"

	"golang.org/x/sys/unix"
)

// kind is a kind of object. An object refers only to earlier kinds, except for the rules of a chain.
type kind int

const (
	tableKind    kind = iota
	statefulKind      // a counter, quota, limit or the like
	flowtableKind
	chainKind
	setKind
	elementKind
)

// key identifies an object in its table.
type key struct {
	kind    kind
	name    string // of an element: that of its set
	element string
	variant uint32 // the type of a stateful object, or the flags of an element
}

func counterKey(name string) key {
	return key{kind: statefulKind, name: name, variant: unix.NFT_OBJECT_COUNTER}
}

func (k key) isCounter() bool { return k == counterKey(k.name) }

// set returns the key of an element's set.
func (k key) set() key { return key{kind: setKind, name: k.name} }

// compare orders keys for creation. The end of an interval precedes the start of an adjacent one.
func (k key) compare(o key) int {
	return cmp.Or(cmp.Compare(k.kind, o.kind), cmp.Compare(k.name, o.name), cmp.Compare(k.element, o.element),
		cmp.Compare(o.variant, k.variant))
}

// object has the same form for what is wanted and for what the kernel has.
type object struct {
	definition attributes // what cannot change: the hook of a chain, the type of a set, the value of an element
	creation   attributes // of a set: its definition, and details that are not compared
	rules      []rule     // of a chain
	count      Count      // of a counter in the kernel
	flaw       string     // a state that is never wanted, as a Difference.Problem
}

// Flaws of objects.
const (
	dormant     = "is dormant"
	wrongPolicy = "has the policy drop"
	wrongCount  = "has lost its value"
)

// objects is the content of a table or of a part.
type objects map[key]object

func (all objects) has(k key) bool {
	_, has := all[k]
	return has
}

func (o object) hasSetFlag(flag uint64) bool { return o.creation.number(unix.NFTA_SET_FLAGS)&flag != 0 }

func (o object) equal(p object) bool {
	sameState := o.flaw == p.flaw && slices.EqualFunc(o.rules, p.rules, rule.equal)
	return sameState && bytes.Equal(o.definition, p.definition)
}

// edited reports whether the tags of a chain prove that another program has added, removed or replaced a rule.
func (o object) edited() bool {
	tagged := false
	misplaced := false
	for i, r := range o.rules {
		tagged = tagged || r.tag != nil
		misplaced = misplaced || !bytes.HasPrefix(r.tag, position(i, len(o.rules)))
	}
	return tagged && misplaced
}

type rule struct {
	expressions attributes
	tag         []byte // nil: no Writer has made the rule
}

func (r rule) equal(o rule) bool {
	if r.tag == nil && o.tag == nil {
		return bytes.Equal(r.expressions, o.expressions)
	}
	return bytes.Equal(r.tag, o.tag)
}

// differing returns the keys of the objects that are not the same in both, in the order of creation.
func differing(have, want objects) (keys []key) {
	for k, wanted := range want {
		if found, has := have[k]; !has || !found.equal(wanted) {
			keys = append(keys, k)
		}
	}
	for k := range have {
		if !want.has(k) {
			keys = append(keys, k)
		}
	}
	slices.SortFunc(keys, key.compare)
	return keys
}

// dropReferences removes the elements and the rules that refer to an object.
func (all objects) dropReferences(name string) {
	asSet := text(unix.NFTA_LOOKUP_SET, name)
	asChain := text(unix.NFTA_VERDICT_CHAIN, name) // a reference to a stateful object has the same number
	refers := func(r rule) bool {
		return bytes.Contains(r.expressions, asSet) || bytes.Contains(r.expressions, asChain)
	}
	for k, o := range all {
		if k.kind == elementKind && bytes.Contains(o.definition, asChain) {
			delete(all, k)
		} else if slices.ContainsFunc(o.rules, refers) {
			o.rules = slices.DeleteFunc(slices.Clone(o.rules), refers)
			all[k] = o
		}
	}
}
