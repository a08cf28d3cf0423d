package memory

import "sort"

// extent is the pages from first up to, but not including, end.
type extent struct{ first, end uint64 }

// extents ascend and do not overlap.
type extents []extent

// add appends pages that come after all others.
func (s *extents) add(e extent) {
	if n := len(*s); n > 0 && (*s)[n-1].end == e.first {
		(*s)[n-1].end = e.end
	} else if e.first < e.end {
		*s = append(*s, e)
	}
}

// cut divides e into the parts that are inside s and those that are not, and calls f for each in ascending order.
func (s extents) cut(e extent, f func(part extent, inside bool)) {
	if e.first >= e.end {
		return
	}
	for i := sort.Search(len(s),
		func(i int) bool { return s[i].end > e.first }); i < len(s) && s[i].first < e.end; i++ {
		if e.first < s[i].first {
			f(extent{e.first, s[i].first}, false)
		}
		part := extent{max(e.first, s[i].first), min(e.end, s[i].end)}
		f(part, true)
		e.first = part.end
	}
	if e.first < e.end {
		f(e, false)
	}
}

// within returns the parts of s that are in e.
func (s extents) within(e extent) (found extents) {
	s.cut(e, func(part extent, inside bool) {
		if inside {
			found.add(part)
		}
	})
	return found
}

// without returns the parts of s that are not in other.
func (s extents) without(other extents) (rest extents) {
	for _, e := range s {
		other.cut(e, func(part extent, inside bool) {
			if !inside {
				rest.add(part)
			}
		})
	}
	return rest
}
