package state

import (
	"fmt"
	"path"

	"github.com/vzcluster/vzcluster/cluster"
)

// The record of a container's disks may name a disk with its saved memory. That is a promise of the owner: the
// container has not run since the memory was saved, and will not run before a WithdrawMemory is committed.

// PooledMemory returns the disk with the saved memory of a container, or "" if there is none.
func (s *State) PooledMemory(c *cluster.Container) string {
	if r := s.recorded(s.ContainerStamp(c), ""); r != nil {
		return r.Memory
	}
	return ""
}

// MemoryTerm returns a name that changes with every withdrawal and with every new layer of a container. It returns ""
// unless the container is on shared storage and has a layer.
func (s *State) MemoryTerm(c *cluster.Container) string {
	r := s.recorded(s.ContainerStamp(c), "")
	if r == nil || r.Refs.Layer == "" || !s.OnSharedStorage(c) {
		return ""
	}
	return fmt.Sprint(path.Base(r.Refs.Layer), "-", r.Withdrawals)
}

// CanResumeElsewhere reports whether another host could continue the processes of a container without its owner.
func (s *State) CanResumeElsewhere(c *cluster.Container) bool {
	wanted := c.Desired == cluster.WantRunning || c.Desired == cluster.WantSuspended
	mayRun := c.State == cluster.Running || c.State == cluster.Stopping
	return wanted && !mayRun && s.OnSharedStorage(c) && s.PooledMemory(c) != ""
}

// OfferMemory records the disk with the saved memory of a container. It is idempotent, and fails with ErrStale unless
// Host and Generation are the owner's and Term is the result of MemoryTerm.
type OfferMemory struct {
	ID         int    `json:"id" since:"3"`
	Host       string `json:"host" since:"3"`
	Generation uint64 `json:"generation" since:"3"`
	Term       string `json:"term" since:"3"`
	Ref        string `json:"ref" since:"3"`
}

// Since implements cluster.Leveled.
func (OfferMemory) Since() cluster.Level { return 3 }

func (c OfferMemory) apply(s *State) (any, error) {
	ct, err := s.owned(c.ID, c.Host, c.Generation)
	if err != nil {
		return nil, err
	}
	if c.Term == "" || c.Term != s.MemoryTerm(ct) {
		return nil, cluster.Refuse(cluster.ErrStale, "%s may have run since its memory was saved", ct.Ref())
	}
	r := *s.recorded(s.ContainerStamp(ct), "")
	r.Memory = c.Ref
	put(s, &s.disks, r.key(), &r)
	return nil, nil
}

// WithdrawMemory ends an offer, and makes those that are still on their way fail. It fails with ErrStale unless Host
// and Generation are the owner's.
type WithdrawMemory struct {
	ID         int    `json:"id" since:"3"`
	Host       string `json:"host" since:"3"`
	Generation uint64 `json:"generation" since:"3"`
}

// Since implements cluster.Leveled.
func (WithdrawMemory) Since() cluster.Level { return 3 }

func (c WithdrawMemory) apply(s *State) (any, error) {
	ct, err := s.owned(c.ID, c.Host, c.Generation)
	if err == nil {
		s.withdrawMemory(ct)
	}
	return nil, err
}

func (s *State) withdrawMemory(c *cluster.Container) {
	if old := s.recorded(s.ContainerStamp(c), ""); old != nil {
		r := *old
		r.Memory = ""
		r.Withdrawals++
		put(s, &s.disks, r.key(), &r)
	}
}
