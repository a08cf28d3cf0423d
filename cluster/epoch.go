package cluster

import (
	"cmp"
	"time"
)

// LogPosition identifies an entry of the raft log.
type LogPosition struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// Before reports whether a log that ends at p is older than one that ends at o, by raft's election rule.
func (p LogPosition) Before(o LogPosition) bool {
	if p.Term != o.Term {
		return p.Term < o.Term
	}
	return p.Index < o.Index
}

// Reaches reports whether a log that ends at p can contain the entry o.
func (p LogPosition) Reaches(o LogPosition) bool { return p.Term >= o.Term && p.Index >= o.Index }

// Epoch is a cluster epoch: the period from init, or from one 'vzcluster recover', to the next recover. The zero value
// is the epoch that init starts. It is not part of the State, because a host must know it when its log is lost.
type Epoch struct {
	Number  uint64      `json:"number"`
	ID      string      `json:"id,omitempty"` // random; two parts of a cluster may each start the same Number
	Created time.Time   `json:"created,omitzero"`
	Base    LogPosition `json:"base,omitzero"`     // the end of the log that the epoch took its state from
	Start   LogPosition `json:"start,omitzero"`    // of the epoch's first snapshot
	Founder string      `json:"founder,omitempty"` // key of the host that started the epoch
	Kept    []string    `json:"kept,omitempty"`    // keys of the hosts that were not declared lost
}

// Supersedes reports whether the hosts of epoch o must give way to e. Of two epochs with the same number, the one that
// was created first wins.
func (e Epoch) Supersedes(o Epoch) bool {
	return cmp.Or(cmp.Compare(e.Number, o.Number), o.Created.Compare(e.Created), cmp.Compare(o.ID, e.ID)) > 0
}
