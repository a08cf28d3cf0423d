package memory

// table maps the pages of a space to values. The zero value of V means absent.
type table[V comparable] struct {
	regions map[uint64]*[regionPages]V
}

// regionPages is how many consecutive pages share one allocation.
const regionPages = 512

func newTable[V comparable]() *table[V] { return &table[V]{map[uint64]*[regionPages]V{}} }

func (t *table[V]) get(page uint64) (v V) {
	if r := t.regions[page/regionPages]; r != nil {
		return r[page%regionPages]
	}
	return v
}

// set stores a value and reports whether it allocated a new region.
func (t *table[V]) set(page uint64, v V) (grown bool) {
	r := t.regions[page/regionPages]
	if r == nil {
		r = new([regionPages]V)
		grown = true
		t.regions[page/regionPages] = r
	}
	r[page%regionPages] = v
	return grown
}

// keep removes the values of all pages that are not in s.
func (t *table[V]) keep(s extents) {
	for at, r := range t.regions {
		first := at * regionPages
		s.cut(extent{first, first + regionPages}, func(e extent, inside bool) {
			if !inside {
				clear(r[e.first-first : e.end-first])
			}
		})
	}
}
