package drift

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

const (
	// grace is how long a repair must fail to be a fault. Another program may be half way through its changes.
	grace = 2 * time.Second
	// An object is contested if it needs the same repair contestRepairs times within contestWindow.
	contestRepairs = 4
	contestWindow  = time.Minute
	// minQuiet is the least time without a repair after which an object is no longer contested.
	minQuiet = 10 * time.Second
)

// Outcome is a difference that was applied.
type Outcome struct {
	Difference
	Err error
	// NoFault is true if a guest may have caused the difference, or if the fault of another object explains it.
	NoFault bool
}

// Tracker turns the outcomes of comparisons into reports. It is pure. The zero value is ready for use.
type Tracker struct {
	failing  map[string]time.Time // since when, by object
	repaired map[subject]*history
}

type subject struct{ object, problem string }

type history struct {
	last      Outcome
	times     []time.Time // of the latest repairs
	contested time.Time   // until when
}

// Update takes all repairs since the last call, and all failures that persist. The repairs of a contested object are
// left out of the report, because its fault stands for them.
func (t *Tracker) Update(now time.Time, outcomes []Outcome) (report runtime.NetworkReport) {
	failing := map[string]time.Time{}
	for _, o := range outcomes {
		if o.Err == nil {
			if contested := t.countRepair(now, o); !contested {
				report.Repairs = merge(report.Repairs, o, "")
			}
			continue
		}
		failing[o.Object] = cmp.Or(t.failing[o.Object], now)
		if !o.NoFault && now.Sub(failing[o.Object]) >= grace {
			report.Faults = merge(report.Faults, o, o.Err.Error())
		}
	}
	t.failing = failing

	bySubject := func(a, b subject) int { return cmp.Compare(a.object+a.problem, b.object+b.problem) }
	for _, s := range slices.SortedFunc(maps.Keys(t.repaired), bySubject) {
		h := t.repaired[s]
		if now.Sub(h.times[len(h.times)-1]) > contestWindow {
			delete(t.repaired, s)
		} else if now.Before(h.contested) && !h.last.NoFault {
			report.Faults = merge(report.Faults, h.last,
				"another program undoes each repair; find that program, and make it leave the object alone")
		}
	}
	slices.SortFunc(report.Faults, func(a, b runtime.NetworkDifference) int { return cmp.Compare(a.Object, b.Object) })
	return report
}

func (t *Tracker) countRepair(now time.Time, o Outcome) (contested bool) {
	if t.repaired == nil {
		t.repaired = map[subject]*history{}
	}
	s := subject{o.Object, o.Problem}
	h := cmp.Or(t.repaired[s], &history{})
	t.repaired[s] = h
	h.last = o
	h.times = slices.Compact(append(h.times, now))
	h.times = h.times[max(0, len(h.times)-contestRepairs):]
	if span := now.Sub(h.times[0]); len(h.times) == contestRepairs && span <= contestWindow {
		interval := span / (contestRepairs - 1)
		h.contested = now.Add(max(minQuiet, 2*interval))
	}
	return now.Before(h.contested)
}

// merge keeps only the first problem of an object, from which the others follow.
func merge(all []runtime.NetworkDifference, o Outcome, cause string) []runtime.NetworkDifference {
	at := slices.IndexFunc(all, func(d runtime.NetworkDifference) bool { return d.Object == o.Object })
	if at < 0 {
		at = len(all)
		all = append(all, runtime.NetworkDifference{Object: o.Object, Problem: o.Problem, Cause: cause})
	}
	containers := slices.Concat(all[at].Containers, o.Containers)
	slices.Sort(containers)
	all[at].Containers = slices.Compact(containers)
	return all
}
