package reconcile

import (
	"bytes"
	"encoding/json"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// evidence is what a host can find out without a leader about the owners of its containers.
type evidence struct {
	known *state.State // the last known state
	// later holds this host's containers by CTID in each state that may follow known: after the entries of its own log
	// that are not known to be committed, and on the reachable hosts that have applied more.
	later      []map[int]*cluster.Container
	migrations []string // the operations that have left a journal on this host
}

// objection returns why a container must not start without a leader, or "" if it may. Stored is the ownership record
// of its layer.
//
// Without --ha, a container leaves its host only by a migration, which the source starts after it has stored the log
// entry. Its own log and disk therefore show every container that may have moved.
func (e evidence) objection(c *cluster.Container, stored cluster.OwnerRecord) string {
	wasHighlyAvailable := stored.Settings != nil && stored.Settings.HighlyAvailable()
	switch {
	case c.HighlyAvailable() || wasHighlyAvailable:
		return "it may have failed over"
	case e.known.OnSharedStorage(c):
		return "its disks are on shared storage, so another host may have taken it"
	case c.Operation != "" || slices.ContainsFunc(e.migrations, func(id string) bool {
		op := e.known.Operation(id)
		return op == nil || op.Container == c.ID
	}):
		return "a migration or another operation was in progress"
	case !c.HasLayer || slices.ContainsFunc(c.Mounts, func(m cluster.Mount) bool {
		v := e.known.VolumeOf(c, m)
		return v != nil && v.Managed() && !v.HasData
	}):
		return "its layer or a volume has not been created yet"
	case !stored.Same(e.known.ContainerStamp(c)) || stored.Generation != c.Generation || stored.Incoming:
		return "its ownership record does not match the last known state"
	case slices.ContainsFunc(c.Mounts, func(m cluster.Mount) bool { return m.Shared && !m.ReadOnly }):
		return "it writes to shared storage, which another container may use by now"
	}
	for _, state := range e.later {
		if !sameIntent(e.known, c, state[c.ID]) {
			return "it may have been changed, moved or removed since the last known state"
		}
	}
	return ""
}

// sameIntent reports whether two records of a container differ only in what its host has reported. Later may be nil.
func sameIntent(s *state.State, c, later *cluster.Container) bool {
	if later == nil || later.Operation != "" {
		return false
	}
	if later.Desired != c.Desired || later.Epoch != c.Epoch {
		return false
	}
	was, _ := json.Marshal(s.ContainerRecord(c)) // records always marshal
	is, _ := json.Marshal(s.ContainerRecord(later))
	return bytes.Equal(was, is)
}

func byID(cs []*cluster.Container) map[int]*cluster.Container {
	m := make(map[int]*cluster.Container, len(cs))
	for _, c := range cs {
		m[c.ID] = c
	}
	return m
}
