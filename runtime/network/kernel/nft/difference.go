package nft

import (
	"bytes"
	"fmt"
	"slices"
)

// Difference says what another program has changed in a table.
type Difference struct {
	Table   Table
	Object  string       // "nftables chain vz101 in table bridge vzcluster"
	Problem string       // continues the sentence that Object begins
	Parts   []string     // the names of the parts that were affected
	Repair  func() error // makes the whole table as it is wanted at that time
}

// finding is an object that differs.
type finding struct {
	key
	problem string
}

const missing = "is missing"

// find describes an object that differs.
func find(k key, have, want objects) finding {
	pick := func(ofObject, ofElement string) finding {
		if k.kind == elementKind {
			return finding{k, ofElement}
		}
		return finding{k, ofObject}
	}
	switch found := have[k]; {
	case !have.has(k):
		return pick(missing, "lacks an element")
	case !want.has(k):
		return pick("was added by another program", "has an additional element")
	case found.flaw != "":
		return finding{k, found.flaw}
	case !bytes.Equal(found.definition, want[k].definition):
		return pick("has another definition", "has a changed element")
	case len(found.rules) < len(want[k].rules):
		return finding{k, "lacks a rule"}
	case len(found.rules) > len(want[k].rules):
		return finding{k, "has an additional rule"}
	}
	return finding{k, "has a changed rule"}
}

// describe names an object. An element has the name of its set.
func (t *table) describe(k key) string {
	if k.kind == tableKind {
		return fmt.Sprint("nftables table ", t.id)
	}
	noun := [...]string{
		statefulKind: "object", flowtableKind: "flowtable", chainKind: "chain", setKind: "set", elementKind: "set",
	}[k.kind]
	if k.isCounter() {
		noun = "counter"
	}
	return fmt.Sprintf("nftables %s %s in table %s", noun, k.name, t.id)
}

// summarize returns a difference for each object, or one for the table if there are many.
func (t *table) summarize(findings []finding, repair func() error) (all []Difference) {
	const most = 5
	var parts []string
	index := map[string]int{}
	for _, f := range findings {
		d := Difference{Table: t.id, Object: t.describe(f.key), Problem: f.problem, Repair: repair}
		if f.kind == tableKind {
			d.Parts = []string{Main}
			return []Difference{d}
		}
		i, seen := index[d.Object]
		if !seen {
			i = len(all)
			index[d.Object] = i
			all = append(all, d)
		}
		part := t.partOf(f.key)
		all[i].Parts = append(all[i].Parts, part)
		parts = append(parts, part)
	}
	if len(all) <= most {
		return all
	}
	slices.Sort(parts)
	return []Difference{{
		Table: t.id, Object: t.describe(key{kind: tableKind}), Parts: slices.Compact(parts), Repair: repair,
		Problem: fmt.Sprintf("differs in %d objects (%s %s)", len(all), findings[0].name, findings[0].problem),
	}}
}
