package cluster

import "time"

// TrashTick is how far one TickTrash advances the trash clock. The trash clock counts the time for which a leader has
// watched a trash that is not empty. It does not depend on any wall clock, so a wrong one cannot empty the trash.
const TrashTick = time.Minute

func (TickTrash) apply(s *State) (any, error) {
	s.trashClock++
	s.touch()
	return nil, nil
}

// TrashExpired reports whether a container has been in the trash for at least the retention time.
func (s *State) TrashExpired(c *Container, retention time.Duration) bool {
	// The first tick may have come right after the container was trashed, so it does not count.
	return c.InTrash() && time.Duration(s.trashClock-c.TrashedTick-1)*TrashTick >= retention
}
