package state

import (
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// TickTrash advances the trash clock by one TrashTick. It is not idempotent.
type TickTrash struct{}

func (TickTrash) apply(s *State) (any, error) {
	s.trashClock++
	s.touch()
	return nil, nil
}

// TrashExpired reports whether a container has been in the trash for at least the retention time.
func (s *State) TrashExpired(c *cluster.Container, retention time.Duration) bool {
	// The first tick may have come right after the container was trashed, so it does not count.
	return c.InTrash() && time.Duration(s.trashClock-c.TrashedTick-1)*cluster.TrashTick >= retention
}

func errInTrash(c *cluster.Container) error {
	return cluster.Refuse(cluster.ErrConflict, "%s is in the trash; restore it with 'vzcluster trash restore %d'",
		c.Ref(), c.ID)
}

// TrashContainer stops and hides a container, frees its name, and returns the *Container. It is idempotent.
type TrashContainer struct {
	ID int       `json:"id"`
	At time.Time `json:"at"`
	// Expired makes the command fail with ErrStale unless the container has expired at that time.
	Expired bool `json:"expired,omitempty" since:"3"`
	Volumes bool `json:"volumes,omitempty" since:"3"` // see Container.DropsVolumes; Expired implies it
	// KeepsMemory leaves a container suspended if it has not resumed yet. The commands in an older log lack it.
	KeepsMemory bool `json:"keeps_memory,omitempty" since:"3"`
}

// KeepsMemoryLevel is the feature level of TrashContainer.KeepsMemory and ReportContainer.CannotShutDown.
const KeepsMemoryLevel cluster.Level = 3

func (c TrashContainer) apply(s *State) (any, error) {
	old, err := s.unlocked(c.ID)
	switch {
	case err != nil:
		return nil, err
	case old.Desired == cluster.WantDestroyed:
		return nil, cluster.Refuse(cluster.ErrConflict, "%s is being destroyed; this cannot be undone", old.Ref())
	case old.InTrash():
		return old, nil
	case c.At.IsZero():
		return nil, cluster.Refuse(cluster.ErrInvalid, "cannot move a container to the trash without a timestamp")
	case c.Expired && !old.Expires.HasPassed(c.At):
		return nil, cluster.Refuse(cluster.ErrStale, "%s has got more time", old.Ref())
	case old.Waiting(): // it has no data to keep
		s.remove(old)
		return old, nil
	}
	ct := *old
	ct.Trashed = c.At
	ct.TrashedTick = s.trashClock
	ct.Expires = "" // or it could not be restored
	ct.MarkVolumes(c.Volumes || c.Expired)
	if ct.Desired == cluster.WantRunning {
		ct.Desired = cluster.WantStopped // a suspended container keeps its memory
		if c.KeepsMemory && old.AwaitsResume() {
			ct.Desired = cluster.WantSuspended
		}
		ct.Epoch++
	}
	s.putContainer(&ct)
	return &ct, nil
}

// RestoreContainer takes a container out of the trash, renames it if Name is set, and returns the *Container. It is
// idempotent. It fails with ErrConflict if the name is taken, and with ErrNoFit if the host lacks capacity.
type RestoreContainer struct {
	// Replaced must be set for a container that a restore has replaced, because that needs the caller's checks.
	Replaced bool `json:"replaced,omitempty"`

	ID   int    `json:"id"`
	Name string `json:"name"`
}

func (c RestoreContainer) apply(s *State) (any, error) {
	old, err := s.unlocked(c.ID)
	if err != nil {
		return nil, err
	}

	keepsName := c.Name == "" || c.Name == old.Name
	switch {
	case !old.InTrash() && keepsName:
		return old, nil
	case !old.InTrash():
		return nil, cluster.Refuse(cluster.ErrConflict, "%s is not in the trash", old.Ref())
	case old.Desired == cluster.WantDestroyed:
		return nil, cluster.Refuse(cluster.ErrConflict, "%s is being deleted; this cannot be undone", old.Ref())
	case old.Replaced && !c.Replaced:
		return nil, cluster.Refuse(cluster.ErrConflict, "a restore has just replaced %s; try again", old.Ref())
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
	ct.Trashed = time.Time{}
	ct.TrashedTick = 0
	ct.Replaced = false
	ct.DropsVolumes = false
	if s.CheckHA(&ct) != nil { // a container in the trash cannot be changed, so a refusal would be final
		ct.RPOMS = 0
		ct.MaxLagMS = 0
	}
	if why := cluster.Admit(s.candidate(s.hosts[ct.Host], old), &ct.Rules,
		ct.Need().Sub(old.Need()).Positive()); why != "" {
		return nil, cluster.Refuse(cluster.ErrNoFit,
			"host %q no longer has capacity for %s: %s; free capacity on that host", ct.Host, ct.Ref(), why)
	}
	if err := s.checkStandbyChange(old, &ct); err != nil { // it was kept, because the owner is down
		return nil, err
	}
	ct.Ports = slices.DeleteFunc(slices.Clone(old.Ports),
		func(p cluster.PublishedPort) bool { return s.portOwner(p, old) != nil })
	s.assignVolumes(&ct)
	s.putContainer(&ct)
	return &ct, nil
}

// AfterDestroy returns the state in which a container is gone or in the trash, for a dry run. Unlike the commands, it
// waits neither for an operation nor for the container's host.
func (s *State) AfterDestroy(id int, trash bool) *State {
	old := s.Container(id)
	if old == nil {
		return s
	}
	next := *s
	if trash && !old.Waiting() {
		ct := *old
		ct.Trashed = time.Unix(1, 0) // any time but zero
		ct.Desired = cluster.WantStopped
		next.putContainer(&ct)
	} else {
		next.remove(old)
	}
	next.changed = false
	next.writes = nil
	return &next
}

// ErrLeftTrash refuses to delete a container that was in the trash when its deletion was decided.
func ErrLeftTrash(c *cluster.Container) error {
	return cluster.Refuse(cluster.ErrConflict, "%s is no longer in the trash, so it was not deleted", c.Ref())
}

// IfTrashedLevel is the feature level of SetDesired.IfTrashed.
const IfTrashedLevel cluster.Level = 3
