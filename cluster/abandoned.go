package cluster

import (
	"fmt"
	"slices"
	"time"
)

// abandonedCopy is the layer or volume that a failover left on the former owner. Unlike the copy that a migration
// leaves, it holds data that no other host has: the snapshots, and what was written after the last sync.
type abandonedCopy struct {
	Stamp Stamp     `json:"stamp"` // before the failover
	Host  string    `json:"host"`
	Why   string    `json:"why"`
	At    time.Time `json:"at"`
}

// abandon records the copies that the failover of a container leaves on its host. The records outlast later migrations,
// failovers and the deletion of the container, because the host may return at any time.
func (s *State) abandon(c *Container, to string, at time.Time) {
	stamps := []Stamp{s.ContainerStamp(c)}
	for _, source := range c.ReplicatedVolumes() {
		if v := s.VolumeBySource(source); v != nil {
			stamps = append(stamps, s.VolumeStamp(v))
		}
	}
	s.abandoned = slices.DeleteFunc(slices.Clone(s.abandoned), func(a abandonedCopy) bool {
		// Data that the cluster does not know becomes an orphan without a record.
		return a.Host == c.Host && slices.ContainsFunc(stamps, a.Stamp.Same) || !s.Accounts(a.Stamp)
	})
	why := fmt.Sprintf("%s failed over to %s; this copy has its snapshots, and any writes after the last sync", c.Ref(), to)
	for _, st := range stamps {
		s.abandoned = append(s.abandoned, abandonedCopy{st, c.Host, why, at})
	}
	s.touch()
}

// Abandoned returns the ruling for a directory that a failover left on a host, and false for any other directory. A
// failover is final, so a replica that is behind may be used too.
func (s *State) Abandoned(host string, st Stamp) (Ruling, bool) {
	for _, a := range s.abandoned {
		// The host may have failed before it wrote the latest generation, or may have returned under another name.
		if a.Stamp.Same(st) && (a.Host == host && st.Generation <= a.Stamp.Generation || !st.Incoming && st.Generation == a.Stamp.Generation) {
			return Ruling{Disposition: OrphanData, Reason: a.Why, FailedOver: a.At}, true
		}
	}
	return Ruling{}, false
}

// Accounts reports whether the container or volume of a stamp still has its data, or was deleted by a user. Otherwise a
// copy with that stamp may be the last one.
func (s *State) Accounts(st Stamp) bool {
	if c := s.containers.get(st.Container); c != nil && st.Same(s.ContainerStamp(c)) {
		return true
	}
	if v := s.VolumeBySource(st.Volume); v != nil && st.Same(s.VolumeStamp(v)) {
		return v.LostWith == ""
	}
	return slices.ContainsFunc(s.tombstones, st.Same)
}
