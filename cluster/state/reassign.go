package state

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// CheckReassign returns ErrConflict unless a container can get another host without its owner and without a standby.
//
// A container certainly does not run if it is stopped, or if its saved memory is offered. Its host cannot start or wake
// it either, because both need a commit. With removed, an administrator has declared that its host is off for good.
func (s *State) CheckReassign(c *cluster.Container, removed bool) error {
	why := s.HABlocker(c)
	isAtRest := c.State == cluster.Stopped || s.CanResumeElsewhere(c)
	switch {
	case !s.OnSharedStorage(c):
		why = "not all of its disks are in shared storage pools"
	case c.Waiting(), c.Desired == cluster.WantDestroyed:
		why = "it has no disks to keep"
	case c.HA.Ready:
		why = "it has a standby; run 'vzcluster failover " + c.Key() + "'"
	case c.WritesShared():
		why = "it writes to a shared directory"
	case !removed && (!isAtRest || c.Operation != ""):
		why = "it may still run there"
	}
	if why != "" {
		return cluster.Refuse(cluster.ErrConflict, "%s cannot leave %s without that host: %s", c.Ref(), c.Host, why)
	}
	return s.CheckDiskRefs(c)
}

// Reassign gives a container whose host is down to another one, which clones its disks as after a failover. It returns
// the *Container. It fails like CheckReassign, with ErrStale unless From and Generation are the owner's, and with
// ErrNoFit.
type Reassign struct {
	ID         int       `json:"id" since:"3"`
	From       string    `json:"from" since:"3"`
	Generation uint64    `json:"generation" since:"3"`
	To         string    `json:"to" since:"3"`
	Removed    bool      `json:"removed,omitempty" since:"3"` // From is being removed by force
	At         time.Time `json:"at" since:"3"`
}

// Since implements cluster.Leveled.
func (Reassign) Since() cluster.Level { return 3 }

func (c Reassign) apply(s *State) (any, error) {
	old, err := s.owned(c.ID, c.From, c.Generation)
	if err != nil {
		return nil, err
	}
	if c.To == c.From {
		return nil, cluster.Refuse(cluster.ErrInvalid, "%s is already on %s", old.Ref(), c.To)
	}
	if err := s.CheckReassign(old, c.Removed); err != nil {
		return nil, err
	}
	if c.To != old.HA.Standby { // that host has reserved the capacity
		if err := s.checkFits(c.To, old.Awake()); err != nil {
			return nil, err
		}
	}
	why := c.From + " is down, and the container did not run"
	if c.Removed {
		why = c.From + " was removed"
	}
	taken, err := s.takeOver(old, CommitFailover{ID: c.ID, Host: c.To, Why: why, At: c.At})
	if err != nil {
		return nil, err
	}
	ct := *taken
	ct.HA.Reassigned = ct.Generation
	if ct.State == cluster.Sleeping && !c.Removed { // somebody has asked for its start
		ct.State = cluster.Starting
		ct.SavedCPUClass = ""
		ct.Sleep.Bytes = 0
	}
	s.putContainer(&ct)
	return &ct, nil
}
