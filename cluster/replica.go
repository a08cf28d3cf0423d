package cluster

import "time"

// Replica marks a container as a standby that repeatedly receives the files of another container. A replica is
// disabled. Enabling it permanently turns it into an ordinary container.
type Replica struct {
	Of    int       `json:"of"`          // CTID of the original
	Born  time.Time `json:"born"`        // creation time of the original, because CTIDs are reused
	At    time.Time `json:"at,omitzero"` // the replica is at least this recent; zero: no data yet
	Bytes int64     `json:"bytes"`       // sent by the last update
}

// Original returns the container that a replica copies, or nil if there is none.
func (s *State) Original(replica *Container) *Container {
	if o := s.containers.get(replica.Replica.Of); o != nil && o.Created.Equal(replica.Replica.Born) {
		return o
	}
	return nil
}

// checkReplicate checks that a container's layer may be overwritten by replication.
func (s *State) checkReplicate(ct *Container) error {
	o := s.Original(ct)
	if o == nil || !ct.Disabled {
		return Refuse(ErrConflict, "%s is not a replica, or its original no longer exists; choose another container", ct.Ref())
	}
	if o.Digest != ct.Digest {
		return Refuse(ErrConflict, "%s now uses a different template than its replica %s; create a new replica", o.Ref(), ct.Ref())
	}
	return nil
}
