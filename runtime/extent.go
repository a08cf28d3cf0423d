package runtime

import (
	"cmp"
	"slices"
)

// Extent is the range of bytes from Start up to, but not including, End.
type Extent struct{ Start, End int64 }

// Extents is a set of bytes. The ranges may overlap and have any order.
type Extents []Extent

// Length returns the bytes of all ranges. Bytes in several ranges count for each.
func (s Extents) Length() (bytes int64) {
	for _, e := range s {
		bytes += e.End - e.Start
	}
	return bytes
}

// Merged returns the same set as sorted ranges that are not empty and neither overlap nor touch.
func (s Extents) Merged() Extents {
	sorted := slices.Clone(s)
	slices.SortFunc(sorted, func(a, b Extent) int { return cmp.Compare(a.Start, b.Start) })
	merged := sorted[:0]
	for _, e := range sorted {
		switch last := len(merged) - 1; {
		case e.End <= e.Start:
		case last >= 0 && e.Start <= merged[last].End:
			merged[last].End = max(merged[last].End, e.End)
		default:
			merged = append(merged, e)
		}
	}
	return merged
}

// Without returns the merged set of the bytes that are in s and not in other.
func (s Extents) Without(other Extents) (rest Extents) {
	other = other.Merged()
	for _, e := range s.Merged() {
		for len(other) > 0 && other[0].End <= e.Start {
			other = other[1:]
		}
		for _, o := range other {
			if o.Start >= e.End {
				break
			}
			if o.Start > e.Start {
				rest = append(rest, Extent{e.Start, o.Start})
			}
			e.Start = o.End
		}
		if e.Start < e.End {
			rest = append(rest, e)
		}
	}
	return rest
}
