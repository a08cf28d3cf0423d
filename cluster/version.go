package cluster

import (
	"fmt"
	"strings"
)

// Version orders the copies of one disk. It lists the branches of the disk's history, like the timeline history of
// PostgreSQL. An agent begins a branch with a random ID before it first uses a disk, and counts the syncs within it. A
// copy that is restored from a backup and then used therefore diverges from every later copy.
//
// The text is the number of dropped branches, followed by "ID.COUNT" for each of the last ones. The empty Version is
// that of a disk without a history, and precedes all others. Invalid text means the same.
type Version string

// maxBranches keeps a Version within one sector, so that it can be overwritten in place.
const maxBranches = 24

type branch struct{ id, count uint32 }

type history struct {
	dropped  int
	branches []branch
}

func (v Version) parse() (h history) {
	words := strings.Fields(string(v))
	if len(words) < 2 {
		return history{}
	}
	if _, err := fmt.Sscanf(words[0], "%d", &h.dropped); err != nil || h.dropped < 0 {
		return history{}
	}
	h.branches = make([]branch, len(words)-1)
	for i, word := range words[1:] {
		if _, err := fmt.Sscanf(word, "%x.%d", &h.branches[i].id, &h.branches[i].count); err != nil {
			return history{}
		}
	}
	return h
}

// last returns the version that has only the last n branches of h.
func (h history) last(n int) Version {
	if len(h.branches) == 0 {
		return ""
	}
	drop := max(0, len(h.branches)-n)
	text := fmt.Append(nil, h.dropped+drop)
	for _, b := range h.branches[drop:] {
		text = fmt.Appendf(text, " %x.%d", b.id, b.count)
	}
	return Version(text)
}

// Branch returns the version after a new branch has begun. The ID must be random.
func (v Version) Branch(id uint32) Version {
	h := v.parse()
	h.branches = append(h.branches, branch{id: id})
	return h.last(maxBranches)
}

// Next returns the following version of the same branch. Only the agent that began the branch may continue it.
func (v Version) Next() Version {
	h := v.parse()
	if n := len(h.branches); n > 0 {
		h.branches[n-1].count++
	}
	return h.last(maxBranches)
}

// Tip returns a short form of v. Compare can tell whether another version includes it.
func (v Version) Tip() Version { return v.parse().last(1) }

// Order is the result of Version.Compare.
type Order int

// The values of Order.
const (
	Diverged   Order = iota // each has writes that the other may lack
	Older                   // the other includes it, and has more
	NotOlder                // it includes the other
	MuchLonger              // its history is so much longer that it no longer shows whether it includes the other
)

// Compare says how v relates to other.
func (v Version) Compare(other Version) Order {
	a := v.parse()
	b := other.parse()
	switch included, known := a.includes(b); {
	case included:
		return NotOlder
	case !known:
		return MuchLonger
	}
	if included, known := b.includes(a); included || !known {
		return Older
	}
	return Diverged
}

func (h history) includes(other history) (included, known bool) {
	if len(other.branches) == 0 {
		return true, true
	}
	tip := other.branches[len(other.branches)-1]
	at := other.dropped + len(other.branches) - 1 - h.dropped
	if at < 0 || at >= len(h.branches) {
		return false, at >= 0
	}
	return h.branches[at].id == tip.id && h.branches[at].count >= tip.count, true
}

// Tips holds the Tip of each disk of a container: that of the layer, and then those of Container.ReplicatedVolumes.
type Tips string

// TipsOf returns the tips of some disks.
func TipsOf(disks []Stamp) Tips {
	tips := make([]string, len(disks))
	for i, disk := range disks {
		tips[i] = string(disk.Version.Tip())
	}
	return Tips(strings.Join(tips, ","))
}

// At returns the tip of the disk with an index, or "" if there is none.
func (t Tips) At(i int) Version {
	if tips := strings.Split(string(t), ","); i < len(tips) {
		return Version(tips[i])
	}
	return ""
}
