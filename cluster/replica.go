package cluster

import "time"

// Replica makes a container a standby for another one, whose files it is given again and again. It is disabled; who enables it makes it
// a container like all others, for good.
type Replica struct {
	Of    int       `json:"of"`          // CTID of the original
	Born  time.Time `json:"born"`        // when that was created: a CTID may be used again
	At    time.Time `json:"at,omitzero"` // it has what the original had then, at least; zero: nothing yet
	Bytes int64     `json:"bytes"`       // of files that were sent for it
}

// Original returns the container that this one is a replica of; nil if it is none, or if that is gone.
func (s *State) Original(replica *Container) *Container {
	if o := s.containers.get(replica.Replica.Of); o != nil && o.Created.Equal(replica.Replica.Born) {
		return o
	}
	return nil
}

// checkReplicate says whether a container's layer may be overwritten.
func (s *State) checkReplicate(ct *Container) error {
	o := s.Original(ct)
	if o == nil || !ct.Disabled {
		return Refuse(ErrConflict, "%s is no replica, or its original is gone; name another one", ct.Ref())
	}
	if o.Digest != ct.Digest {
		return Refuse(ErrConflict, "%s lies on another template by now than its replica %s; make a new one", o.Ref(), ct.Ref())
	}
	return nil
}
