package scheduler

import (
	"fmt"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// withoutTrash returns the snapshot without the containers in the trash, for decisions that neither migrate nor restart
// them. Their disk space stays unavailable.
func (s Snapshot) withoutTrash() Snapshot {
	held := map[string]cluster.Resources{}
	kept := make([]cluster.Container, 0, len(s.Containers))
	for i := range s.Containers {
		if c := &s.Containers[i]; c.InTrash() {
			held[c.Host] = held[c.Host].Add(c.Need())
		} else {
			kept = append(kept, *c)
		}
	}
	s.Containers = kept
	s.Hosts = slices.Clone(s.Hosts)
	for i := range s.Hosts {
		h := &s.Hosts[i]
		h.Capacity = h.Capacity.Sub(held[h.Name])
		h.Reserved = h.Reserved.Sub(held[h.Name])
	}
	return s
}

// trashNote names the freed hosts that the trash keeps from being parked. It returns "" or a clause for Plan.Why.
func (s Snapshot) trashNote(freed []string) string {
	var hosts []string
	for i := range s.Containers {
		if c := &s.Containers[i]; c.InTrash() && slices.Contains(freed, c.Host) {
			hosts = append(hosts, c.Host)
		}
	}
	if len(hosts) == 0 {
		return ""
	}
	slices.Sort(hosts)
	return fmt.Sprintf("; containers in the trash stay on %s, so run 'vzcluster trash empty' before parking",
		joinNames(slices.Compact(hosts)))
}
