package meter

import (
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/billing"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// counters holds the kernel's counters of a container, or an increase of them.
type counters struct {
	CPUTime int64           `json:"cpu,omitempty"` // microseconds; it restarts with each run
	Traffic cluster.Traffic `json:"traffic,omitzero"`
}

// fields returns the CPU time, and then the traffic counters.
func (c *counters) fields() [9]*int64 {
	t := &c.Traffic
	return [9]*int64{
		&c.CPUTime, &t.LocalIn, &t.LocalInPackets, &t.LocalOut, &t.LocalOutPackets,
		&t.OutsideIn, &t.OutsideInPackets, &t.OutsideOut, &t.OutsideOutPackets,
	}
}

// since returns the increase since an earlier reading. A counter that has decreased was reset, and counts from 0. The
// traffic counters are reset together.
func (c counters) since(was counters) (increase counters, reset bool) {
	now := c.fields()
	before := was.fields()
	if c.CPUTime < was.CPUTime {
		was.CPUTime = 0
		reset = true
	}
	for i := 1; i < len(now); i++ {
		if *now[i] < *before[i] {
			was.Traffic = cluster.Traffic{}
			reset = true
		}
	}
	for i, field := range increase.fields() {
		*field = *now[i] - *before[i]
	}
	return increase, reset
}

// reading is the last value of a CTID's counters.
type reading struct {
	counters
	Created int64 `json:"created,omitempty"` // of the container that they belong to; see billing.Key; 0: not known yet
	Unread  bool  `json:"unread,omitempty"`  // the values are not known, so the next ones are no increase
}

// tally is the content of the meter's file. Each increase of a counter is in exactly one place: not yet in Readings, in
// Waiting, in Report, or in the replicated state.
type tally struct {
	Readings map[int]reading       `json:"readings"`          // by CTID
	Swept    int64                 `json:"swept"`             // Unix milliseconds; no reading is older
	Waiting  map[int][]billing.Use `json:"waiting,omitempty"` // by CTID
	Report   *state.ReportUsage    `json:"report,omitempty"`  // it may have been committed
	Number   int64                 `json:"number"`            // of the last report
}

// record takes a reading of a CTID on a host at a time, and reports whether a counter was reset. Ct is the container
// that has the CTID according to the replica, or nil.
func (t *tally) record(host string, id int, ct *cluster.Container, now counters, at int64) (reset bool) {
	last := t.Readings[id]
	if last.Unread {
		last = reading{counters: now}
	}
	next := reading{counters: now, Created: last.Created}
	owned := ct != nil && ct.Host == host
	firstSeen := ct != nil && last.Created == 0
	if owned || firstSeen {
		// A replica that is behind may show an earlier container.
		next.Created = max(next.Created, billing.KeyOf(ct).Created)
	}
	increase, reset := now.since(last.counters)
	owner := last.Created
	if owner == 0 || reset {
		owner = next.Created
	}
	if owner != 0 {
		t.add(billing.Key{ID: id, Created: owner}, increase, at)
	} else if !reset {
		next = last // the increase stays in the kernel until its container is known
	}
	t.Readings[id] = next
	if next.counters == (counters{}) {
		delete(t.Readings, id)
	}
	return reset
}

// add divides an increase among the months since the last sweep, in proportion to their time. There are several only if
// no agent ran at the start of a month.
func (t *tally) add(key billing.Key, rest counters, at int64) {
	from := min(t.Swept, at-1)
	left := at - from
	for month, ms := range billing.Split(from, at) {
		part := rest
		if ms < left {
			for _, field := range part.fields() {
				*field = int64(float64(*field) * float64(ms) / float64(left))
			}
		}
		rest, _ = rest.since(part)
		left -= ms
		if part == (counters{}) {
			continue
		}
		uses := t.Waiting[key.ID]
		i := slices.IndexFunc(uses, func(u billing.Use) bool { return u.Key == key && u.Month == month })
		if i < 0 {
			i = len(uses)
			uses = append(uses, billing.Use{Key: key, Month: month})
		}
		uses[i].CPUTime += part.CPUTime
		uses[i].Traffic = uses[i].Traffic.Plus(part.Traffic)
		if t.Waiting == nil {
			t.Waiting = map[int][]billing.Use{}
		}
		t.Waiting[key.ID] = uses
	}
}

// take removes and returns what is waiting.
func (t *tally) take() (uses []billing.Use) {
	for _, id := range slices.Sorted(maps.Keys(t.Waiting)) {
		uses = append(uses, t.Waiting[id]...)
	}
	t.Waiting = nil
	return uses
}
