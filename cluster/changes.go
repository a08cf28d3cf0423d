package cluster

// maxChanges limits the length of the change list.
const maxChanges = 1 << 14

// change records that one container was written or removed. It is a node in a list that runs backwards in time.
type change struct {
	id     int
	count  int
	before *change
}

func (s *State) recordChange(id int) {
	last := &change{id: id, count: s.last.count + 1}
	if last.count%maxChanges != 0 {
		last.before = s.last
	}
	s.last = last
}

// ChangedSince returns the containers written or removed since an earlier State, possibly with duplicates. known is
// false if earlier is too old or not an ancestor of s; then any container may have changed.
func (s *State) ChangedSince(earlier *State) (ids []int, known bool) {
	for c := s.last; c != earlier.last; c = c.before {
		if c == nil {
			return nil, false
		}
		ids = append(ids, c.id)
	}
	return ids, true
}
