package netfault

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// tracker knows since when the host and each container have had a fault. It has no clock and no lock.
type tracker struct {
	reason   string
	since    time.Time
	affected map[int]time.Time // by CTID
}

// observe replaces the faults.
func (t *tracker) observe(faults []runtime.NetworkDifference, now time.Time) {
	if len(faults) == 0 {
		*t = tracker{}
		return
	}

	affected := map[int]time.Time{}
	for _, f := range faults {
		for _, id := range f.Containers {
			affected[id] = cmp.Or(t.affected[id], now)
		}
	}
	*t = tracker{reason: describe(faults), since: cmp.Or(t.since, now), affected: affected}
}

// fault returns the record for the replicated state. A fault counts as lasting once it is as old as patience.
func (t *tracker) fault(now time.Time, patience time.Duration) cluster.NetworkFault {
	if t.reason == "" {
		return cluster.NetworkFault{}
	}

	f := cluster.NetworkFault{
		Reason: t.reason, Containers: slices.Sorted(maps.Keys(t.affected)), Lasting: now.Sub(t.since) >= patience,
	}
	for _, id := range f.Containers {
		if now.Sub(t.affected[id]) >= patience {
			f.Overdue = append(f.Overdue, id)
		}
	}
	return f
}

// describe names as many differences as fit into an event, and counts the rest. Those that affect the most containers
// come first. The text does not depend on the order of the list.
func describe(list []runtime.NetworkDifference) string {
	const limit = cluster.MaxEventText - len("; and 100000 more")
	sorted := slices.SortedFunc(slices.Values(list), func(a, b runtime.NetworkDifference) int {
		return cmp.Or(len(b.Containers)-len(a.Containers), strings.Compare(a.Object, b.Object))
	})

	text := sentence(sorted[0])
	for i := 1; i < len(sorted); i++ {
		longer := text + "; " + sentence(sorted[i])
		if len(longer) > limit {
			return fmt.Sprintf("%s; and %d more", text, len(sorted)-i)
		}
		text = longer
	}
	return text
}

// sentence returns one line that JSON does not change, so that the stored fault equals the reported one.
func sentence(d runtime.NetworkDifference) string {
	text := d.Object + " " + d.Problem
	if d.Cause != "" {
		text += " (" + d.Cause + ")"
	}
	return cluster.TimelineEvent{Detail: text}.Clean().Detail
}
