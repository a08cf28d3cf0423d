package cluster

import (
	"slices"
	"time"
)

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

// InTrash reports whether the container was destroyed and can still be restored.
func (c *Container) InTrash() bool { return !c.Trashed.IsZero() }

func errInTrash(c *Container) error {
	return Refuse(ErrConflict, "%s is in the trash; restore it with 'vzcluster trash restore %d'", c.Ref(), c.ID)
}

func (c TrashContainer) apply(s *State) (any, error) {
	old, err := s.unlocked(c.ID)
	switch {
	case err != nil:
		return nil, err
	case old.Desired == WantDestroyed:
		return nil, Refuse(ErrConflict, "%s is being destroyed; this cannot be undone", old.Ref())
	case old.InTrash():
		return old, nil
	case c.At.IsZero():
		return nil, Refuse(ErrInvalid, "cannot move a container to the trash without a timestamp")
	case old.Waiting(): // it has no data to keep
		s.remove(old)
		return old, nil
	}
	ct := *old
	ct.Trashed, ct.TrashedTick = c.At, s.trashClock
	if ct.Desired == WantRunning {
		ct.Desired = WantStopped // a suspended container keeps its memory
		ct.Epoch++
	}
	s.putContainer(&ct)
	return &ct, nil
}

func (c RestoreContainer) apply(s *State) (any, error) {
	old, err := s.unlocked(c.ID)
	switch {
	case err != nil:
		return nil, err
	case !old.InTrash() && (c.Name == "" || c.Name == old.Name):
		return old, nil
	case !old.InTrash():
		return nil, Refuse(ErrConflict, "%s is not in the trash", old.Ref())
	case old.Desired == WantDestroyed:
		return nil, Refuse(ErrConflict, "%s is being deleted; this cannot be undone", old.Ref())
	case old.Replaced && !c.Replaced:
		return nil, Refuse(ErrConflict, "a restore has just replaced %s; try again", old.Ref())
	}
	ct := *old
	if c.Name != "" {
		ct.Name = c.Name
	}
	if err := s.checkContainerName(&ct); err != nil {
		return nil, err
	}
	if err := s.MountVolumes(&ct); err != nil {
		return nil, err
	}
	ct.Trashed, ct.TrashedTick, ct.Replaced = time.Time{}, 0, false
	if s.CheckHA(&ct) != nil { // a container in the trash cannot be changed, so a refusal would be final
		ct.HA.RPOMS, ct.HA.MaxLagMS = 0, 0
	}
	if why := Admit(s.candidate(s.hosts[ct.Host], old), &ct.Rules, ct.Need().Sub(old.Need()).Positive()); why != "" {
		return nil, Refuse(ErrNoFit, "host %q no longer has capacity for %s: %s; free capacity on that host", ct.Host, ct.Ref(), why)
	}
	if err := s.checkStandbyChange(old, &ct); err != nil { // it was kept, because the owner is down
		return nil, err
	}
	ct.Ports = slices.DeleteFunc(slices.Clone(old.Ports), func(p PublishedPort) bool { return s.portOwner(p, old) != nil })
	s.assignVolumes(&ct)
	s.putContainer(&ct)
	return &ct, nil
}
