package memory

import "slices"

// table maps the pages of a space to values. The zero value of V means absent.
type table[V comparable] struct {
	leaves map[uint64]*[leafPages]V
}

// leafPages is how many consecutive pages share one allocation. It is small, because a process may use few pages of a
// region.
const leafPages = 32

// regionPages is how many pages one page table describes.
const regionPages = 512

func newTable[V comparable]() *table[V] { return &table[V]{map[uint64]*[leafPages]V{}} }

func (t *table[V]) get(page uint64) (v V) {
	if leaf := t.leaves[page/leafPages]; leaf != nil {
		return leaf[page%leafPages]
	}
	return v
}

// from returns the values from a page to the end of its leaf, or nil if it has no leaf.
func (t *table[V]) from(page uint64) []V {
	if leaf := t.leaves[page/leafPages]; leaf != nil {
		return leaf[page%leafPages:]
	}
	return nil
}

// set stores a value and reports whether it allocated a new leaf.
func (t *table[V]) set(page uint64, v V) (grown bool) {
	leaf := t.leaves[page/leafPages]
	if leaf == nil {
		leaf = new([leafPages]V)
		grown = true
		t.leaves[page/leafPages] = leaf
	}
	leaf[page%leafPages] = v
	return grown
}

// regions returns the numbers of the regions that have a leaf, in ascending order.
func (t *table[V]) regions() (all []uint64) {
	for at := range t.leaves {
		all = append(all, at*leafPages/regionPages)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// keep removes the values of all pages that are not in s.
func (t *table[V]) keep(s extents) {
	for at, leaf := range t.leaves {
		first := at * leafPages
		s.cut(extent{first, first + leafPages}, func(e extent, inside bool) {
			if !inside {
				clear(leaf[e.first-first : e.end-first])
			}
		})
	}
}
