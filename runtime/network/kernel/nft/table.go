package nft

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
)

// table is the wanted content of a table. The kernel has the same, unless changed is set.
type table struct {
	id     Table
	socket *socket
	layout Layout

	parts   map[string]objects
	stated  map[string]bool  // the parts that came from Put; the others are inherited from the kernel
	counts  map[string]Count // the last reading of each counter
	changed bool             // another program has written to the table since it was read

	repaired []finding // not reported yet
	found    []finding // the result of compare; nil: the table must be read
}

func (t *table) partOf(k key) string {
	switch {
	case k.isCounter():
		return t.layout.PartOfCounter(t.id, k.name)
	case k.kind == elementKind:
		return t.layout.PartOfElement(t.id, k.name, k.element)
	case k.kind == chainKind, k.kind == setKind:
		return t.layout.PartOf(t.id, k.name)
	}
	return Main
}

// inherit takes the content of the kernel as the wanted one, so that what an earlier process has written stays until
// its part is stated.
func (t *table) inherit() error {
	have, err := t.socket.read(t.id)
	if err != nil {
		return fmt.Errorf("cannot read the nftables table %s: %w", t.id, err)
	}
	t.parts = map[string]objects{}
	t.changed = false
	for k, o := range have {
		part := t.partOf(k)
		if k.kind == chainKind && o.definition != nil {
			part = Main
		}
		if t.parts[part] == nil {
			t.parts[part] = objects{}
		}
		// An anonymous set or chain disappears with its rule, which then could not be written again.
		o.rules = slices.Clone(o.rules)
		if part != Main {
			o.rules = slices.DeleteFunc(o.rules, usesAnonymous)
		}
		o.flaw = ""
		t.changed = t.changed || !o.equal(have[k])
		t.parts[part][k] = o
	}
	t.recordCounts(have, false)
	return nil
}

func usesAnonymous(r rule) bool {
	mentions := func(prefix string) bool { return bytes.Contains(r.expressions, []byte(prefix)) }
	return r.tag == nil && slices.ContainsFunc([]string{"__set", "__map", "__objmap", "__chain"}, mentions)
}

// put replaces parts. If the kernel refuses them, the old ones remain wanted, so that they block no other part.
func (t *table) put(parts map[string]objects, expected bool) error {
	if t.changed {
		_ = t.repair(false) // separates the other program's changes from ours; the new parts may cure a failure
	}
	p := plan{table: t.id, have: objects{}, want: objects{}, counts: t.counts}
	old := map[string]objects{}
	var damage []finding
	for name, part := range parts {
		old[name] = t.parts[name]
		maps.Copy(p.have, old[name])
		maps.Copy(p.want, part)
		if !t.stated[name] {
			damage = append(damage, provenDamage(old[name], part, expected)...)
		}
	}
	maps.Copy(t.parts, parts)
	if err := t.write(p); err != nil {
		maps.Copy(t.parts, old)
		return err
	}
	t.repaired = append(t.repaired, damage...)
	for name, part := range parts {
		t.stated[name] = true
		if len(part) == 0 && name != Main {
			delete(t.parts, name)
			delete(t.stated, name)
		}
	}
	for k := range p.have {
		if k.isCounter() && !p.want.has(k) {
			delete(t.counts, k.name)
		}
	}
	return nil
}

// provenDamage returns what another program has done to an inherited part. Other differences may come from an earlier
// version or an earlier configuration.
func provenDamage(have, want objects, expected bool) (found []finding) {
	for _, k := range differing(have, want) {
		flushed := len(have[k].rules) == 0 && len(want[k].rules) > 0
		gone := flushed || !have.has(k)
		lost := gone && expected
		if lost || have[k].edited() {
			found = append(found, find(k, have, want))
		}
	}
	return found
}

// write applies the plan for some parts without reading the table, if it can.
func (t *table) write(p plan) error {
	messages, ok := p.changes()
	suffices := ok && !t.changed
	if suffices && t.socket.commit(messages) == nil {
		return nil
	}
	for k := range p.have { // an inherited rule must not keep what another program has added
		removed := k.kind != elementKind && !p.want.has(k)
		if removed && t.partOf(k) == Main {
			t.dropInheritedReferences(k.name)
		}
	}
	_, err := t.synchronize(false)
	return err
}

func (t *table) dropInheritedReferences(object string) {
	for name, part := range t.parts {
		if !t.stated[name] {
			part.dropReferences(object)
		}
	}
}

func (t *table) invalidate() {
	t.changed = true
	t.found = nil
}

// compare returns what differs in the kernel.
func (t *table) compare() []finding {
	if !t.changed || !t.stated[Main] {
		return nil
	}
	if t.found != nil {
		return t.found
	}
	_, found, err := t.inspect(false)
	if err != nil { // the repair returns the error
		return []finding{{key{kind: tableKind}, "cannot be read"}}
	}
	t.found = found
	t.changed = len(found) > 0
	return found
}

// inspect reads the table and compares it with all parts.
func (t *table) inspect(countersReset bool) (p plan, found []finding, err error) {
	have, err := t.socket.read(t.id)
	if err != nil {
		return p, nil, fmt.Errorf("cannot read the nftables table %s: %w", t.id, err)
	}
	t.recordCounts(have, countersReset)
	p = plan{table: t.id, have: have, want: objects{}, counts: t.counts}
	for _, part := range t.parts {
		maps.Copy(p.want, part)
	}
	for _, k := range differing(have, p.want) {
		found = append(found, find(k, have, p.want))
	}
	return p, found, nil
}

// repair undoes the changes of other programs, and keeps them for the next report.
func (t *table) repair(countersReset bool) error {
	found, err := t.synchronize(countersReset)
	if len(found) > 0 {
		t.repaired = found
	}
	return err
}

// synchronize makes the table equal to all parts, and returns what it has changed.
func (t *table) synchronize(countersReset bool) ([]finding, error) {
	t.invalidate()
	p, found, err := t.inspect(countersReset)
	if err != nil {
		return nil, err
	}
	if messages, ok := p.changes(); !ok || t.socket.commit(messages) != nil {
		if err := t.socket.commit(p.replacement()); err != nil {
			return nil, fmt.Errorf("cannot write the nftables table %s: %w", t.id, err)
		}
	}
	t.changed = false
	return found, nil
}
