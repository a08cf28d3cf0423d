package nft

import (
	"bytes"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/userdata"
	"golang.org/x/sys/unix"
)

// plan computes the transaction that turns one content of a table into another.
type plan struct {
	table      Table
	have, want objects
	counts     map[string]Count // the first values of new counters
}

// changes returns the messages that change only what differs. It fails if the table must be replaced instead.
func (p plan) changes() (messages []byte, ok bool) {
	keys := differing(p.have, p.want)
	if slices.ContainsFunc(keys, p.needsNewTable) {
		return nil, false
	}
	keys = p.withDependents(keys)
	var flush, rules []byte
	var removed, added []key
	for _, k := range keys {
		if p.removes(k) {
			removed = append(removed, k)
		}
		if p.want.has(k) {
			added = append(added, k)
		}
		if k.kind == chainKind && len(p.have[k].rules) > 0 {
			flush = append(flush, p.table.message(unix.NFT_MSG_DELRULE, 0, text(unix.NFTA_RULE_CHAIN, k.name))...)
		}
		rules = append(rules, p.rules(k)...)
	}
	slices.Reverse(removed)
	return slices.Concat(flush, p.remove(removed), p.add(added), rules), true
}

// replacement returns the messages that delete the table and create it again. Dynamic sets lose their elements.
func (p plan) replacement() []byte {
	var deletion []byte
	if len(p.have) > 0 {
		deletion = p.table.message(unix.NFT_MSG_DELTABLE, 0)
	}
	p.have = nil
	creation, _ := p.changes() // nothing is in the way
	return append(deletion, creation...)
}

// needsNewTable reports whether the kernel cannot change an object in place.
func (p plan) needsNewTable(k key) bool {
	if !p.have.has(k) || k.kind == elementKind {
		return false
	}
	if !p.want.has(k) {
		return k.kind == tableKind
	}
	return !bytes.Equal(p.have[k].definition, p.want[k].definition)
}

// withDependents adds the equal objects that must be written again: all intervals of a set if one differs, and all
// chains if a counter is replaced, because the kernel deletes no counter that a rule uses.
func (p plan) withDependents(keys []key) []key {
	intervals := map[string]bool{}
	replacesCounter := false
	for _, k := range keys {
		if p.isInterval(k) {
			intervals[k.name] = true
		}
		if p.have[k].flaw == wrongCount && p.want.has(k) {
			replacesCounter = true
		}
	}
	for k := range p.want {
		inChangedSet := k.kind == elementKind && intervals[k.name]
		mayUseCounter := k.kind == chainKind && replacesCounter
		if inChangedSet || mayUseCounter {
			keys = append(keys, k)
		}
	}
	slices.SortFunc(keys, key.compare)
	return slices.Compact(keys)
}

func (p plan) isInterval(k key) bool {
	return k.kind == elementKind && p.have[k.set()].hasSetFlag(unix.NFT_SET_INTERVAL)
}

// removes reports whether an object that differs is deleted first. Tables and chains are updated instead.
func (p plan) removes(k key) bool {
	updatable := k.kind == tableKind || k.kind == chainKind
	updated := updatable && p.want.has(k)
	return p.have.has(k) && !updated
}

// attributes returns what names an object in a request. For an element, that is its set.
func (k key) attributes() attributes {
	switch k.kind {
	case tableKind:
		return nil
	case chainKind:
		return text(unix.NFTA_CHAIN_NAME, k.name)
	case statefulKind:
		return append(text(unix.NFTA_OBJ_NAME, k.name), number(unix.NFTA_OBJ_TYPE, k.variant)...)
	case flowtableKind:
		return text(nftables.NFTA_FLOWTABLE_NAME, k.name)
	}
	return text(unix.NFTA_SET_NAME, k.name)
}

func (p plan) remove(keys []key) (messages []byte) {
	requests := [...]uint16{
		statefulKind: unix.NFT_MSG_DELOBJ, flowtableKind: unix.NFT_MSG_DELFLOWTABLE, chainKind: unix.NFT_MSG_DELCHAIN,
		setKind: unix.NFT_MSG_DELSET, elementKind: unix.NFT_MSG_DELSETELEM,
	}
	flushed := ""
	for _, k := range keys {
		var element attributes // without one, the request flushes the set
		switch {
		case k.kind != elementKind:
		case !p.isInterval(k):
			element = encodeElement(k, nil)
		case flushed == k.name:
			continue
		default:
			flushed = k.name
		}
		messages = append(messages, p.table.message(requests[k.kind], 0, k.attributes(), element)...)
	}
	return messages
}

func (p plan) add(keys []key) (messages []byte) {
	for i, k := range keys {
		create := func(request uint16, content ...attributes) {
			m := p.table.message(request, unix.NLM_F_CREATE, k.attributes(), slices.Concat(content...))
			messages = append(messages, m...)
		}
		switch o := p.want[k]; k.kind {
		case tableKind:
			create(unix.NFT_MSG_NEWTABLE, number(unix.NFTA_TABLE_FLAGS, 0))
		case statefulKind:
			create(unix.NFT_MSG_NEWOBJ, p.counts[k.name].encode())
		case chainKind:
			create(unix.NFT_MSG_NEWCHAIN, o.definition)
		case setKind:
			create(unix.NFT_MSG_NEWSET, o.creation, number(unix.NFTA_SET_ID, uint32(i+1)))
		case elementKind:
			create(unix.NFT_MSG_NEWSETELEM, encodeElement(k, o.definition))
		}
	}
	return messages
}

// rules returns the messages that fill a chain.
func (p plan) rules(k key) (messages []byte) {
	rules := p.want[k].rules
	if len(rules) == 0 {
		return nil
	}
	chain := text(unix.NFTA_RULE_CHAIN, k.name)
	if len(p.have[k].rules) == 0 { // an interrupted dump may have missed the chain
		messages = p.table.message(unix.NFT_MSG_DELRULE, 0, chain)
	}
	for _, r := range rules {
		content := nested(unix.NFTA_RULE_EXPRESSIONS, r.expressions)
		if r.tag != nil {
			content = append(content, attribute(unix.NFTA_RULE_USERDATA, userdata.Append(nil, tagType, r.tag))...)
		}
		m := p.table.message(unix.NFT_MSG_NEWRULE, unix.NLM_F_CREATE|unix.NLM_F_APPEND, chain, content)
		messages = append(messages, m...)
	}
	return messages
}

func encodeElement(k key, value attributes) attributes {
	var fields []attributes
	if k.element != "" { // the catch-all element has no key
		fields = append(fields, nested(unix.NFTA_SET_ELEM_KEY, attribute(unix.NFTA_DATA_VALUE, []byte(k.element))))
	}
	if k.variant != 0 {
		fields = append(fields, number(unix.NFTA_SET_ELEM_FLAGS, k.variant))
	}
	if value != nil {
		fields = append(fields, nested(unix.NFTA_SET_ELEM_DATA, value))
	}
	return nested(unix.NFTA_SET_ELEM_LIST_ELEMENTS, nested(unix.NFTA_LIST_ELEM, fields...))
}
