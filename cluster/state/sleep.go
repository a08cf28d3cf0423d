package state

import (
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// ReportSleep stores that a container sleeps or has woken, and returns the *Container. It fails with ErrStale if Host
// or Generation is not the owner's, and with ErrLocked during a migration, whose mode depends on the state. It is
// ignored if the container was stopped or restarted since Epoch.
type ReportSleep struct {
	ID         int    `json:"id"`
	Host       string `json:"host"`
	Generation uint64 `json:"generation"`
	Epoch      uint64 `json:"epoch"`

	Woke *cluster.Wake `json:"woke,omitempty"` // nil: it sleeps, as the other fields describe

	Since    time.Time `json:"since,omitzero"`
	WantedBy string    `json:"wanted_by,omitempty"`      // as in cluster.SleepStatus
	CPUClass string    `json:"cpu_class,omitempty"`      // of its saved memory
	Bytes    int64     `json:"bytes,omitzero" since:"3"` // that its saved memory takes on the disk; 0: unknown
}

func (c ReportSleep) apply(s *State) (any, error) {
	old, err := s.owned(c.ID, c.Host, c.Generation)
	if err != nil {
		return nil, err
	}
	if s.ActiveMigration(c.ID) != nil {
		return nil, s.checkUnlocked(old)
	}
	ct := *old
	switch {
	case old.Desired != cluster.WantRunning || old.Epoch != c.Epoch || old.DiskFailed():
		return old, nil
	case c.Woke == nil:
		ct.State = cluster.Sleeping
		ct.Detail = ""
		ct.Preflight = nil
		ct.SavedCPUClass = cluster.Shorten(c.CPUClass)
		ct.Sleep.WantedBy = cluster.Shorten(c.WantedBy)
		if c.Bytes > 0 {
			ct.Sleep.Bytes = c.Bytes
		}
		if old.State != cluster.Sleeping {
			ct.Sleep.Since = c.Since
		}
	case old.State != cluster.Sleeping:
		return old, nil
	default:
		ct.State = cluster.Running
		ct.SavedCPUClass = ""
		ct.Sleep.Bytes = 0
		ct.Sleep.Wakes++
		ct.Sleep.Last = cluster.Wake{Cause: cluster.Shorten(c.Woke.Cause), MS: c.Woke.MS}
	}
	s.putContainer(&ct)
	return &ct, nil
}

// ReserveSleep reserves disk quota for the saved memory of a running container that is about to sleep. It fails with
// ErrQuota, with ErrStale if Host or Generation is not the owner's, and with ErrLocked unless the container runs.
type ReserveSleep struct {
	ID         int    `json:"id"`
	Host       string `json:"host"`
	Generation uint64 `json:"generation"`
	Bytes      int64  `json:"bytes"` // 0 releases the reservation
}

// Since implements cluster.Leveled.
func (ReserveSleep) Since() cluster.Level { return 3 }

func (c ReserveSleep) apply(s *State) (any, error) {
	old, err := s.owned(c.ID, c.Host, c.Generation)
	if err != nil {
		return nil, err
	}
	if old.State != cluster.Running {
		return nil, cluster.Refuse(cluster.ErrLocked, "%s is %s; try again when it runs", old.Ref(), old.State)
	}
	ct := *old
	ct.Sleep.Bytes = max(c.Bytes, 0)
	s.putContainer(&ct)
	return nil, nil
}

// sleepEvent describes a change from old to c in which a container fell asleep or woke.
func sleepEvent(old, c *cluster.Container) (_ cluster.TimelineEvent, happened bool) {
	if c.Sleep.Wakes > old.Sleep.Wakes {
		w := c.Sleep.Last
		return c.NewEvent(cluster.TypeContainerWoke, fmt.Sprintf("woke in %.0f ms for %s", w.MS, w.Cause), ""), true
	}
	return c.NewEvent(cluster.TypeContainerSlept, "fell asleep", ""),
		c.State == cluster.Sleeping && old.State != cluster.Sleeping
}
