package timeline

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

const (
	// A repeat is counted for firstHold, and then recorded. The time doubles while the repeats go on.
	firstHold, maxHold = time.Second, time.Minute
	// maxWaiting limits the events of one budget that wait for a commit.
	maxWaiting = 2000
)

// queue decides which events a host commits. It has no clock and no lock.
type queue struct {
	waiting []cluster.TimelineEvent
	counts  map[string]int                    // of waiting, by budget
	lost    map[string]int64                  // events that did not fit, by project
	repeats map[cluster.TimelineEvent]*repeat // by the event without its time and count
	rates   map[source]*rate.Limiter
}

// repeat counts the occurrences of an event since it was last recorded.
type repeat struct {
	count int64
	first time.Time
	hold  time.Duration
	until time.Time
}

// source is a user or a container in one budget.
type source struct {
	budget, user string
	container    int
}

func newQueue() *queue {
	return &queue{
		counts: map[string]int{}, lost: map[string]int64{}, repeats: map[cluster.TimelineEvent]*repeat{},
		rates: map[source]*rate.Limiter{},
	}
}

// add takes an event. A user's change or access is always recorded by itself. Other events cost their cause nothing, so
// their repeats are counted, and their source may record only so many different ones.
func (q *queue) add(e cluster.TimelineEvent, now time.Time) {
	accepted := e.Type == cluster.TypeRequestChange || e.Type == cluster.TypeRequestAccess
	if e.User != "" && accepted {
		q.push(e)
		return
	}
	key := e
	key.Time = time.Time{}
	key.Count = 0
	if q.repeats[key] == nil && !q.allow(e, now) {
		key = summary(key)
	}
	if r := q.repeats[key]; r != nil {
		if r.count == 0 {
			r.first = e.Time
		}
		r.count += max(1, e.Count)
		return
	}
	q.repeats[key] = &repeat{hold: firstHold, until: now.Add(firstHold)}
	key.Time = e.Time
	key.Count = e.Count
	q.push(key)
}

func (q *queue) allow(e cluster.TimelineEvent, now time.Time) bool {
	from := source{budget: e.Budget(), user: e.User}
	every := time.Second
	burst := 200
	switch {
	case e.Request == "":
		from.container = e.Container
		every = 10 * time.Second
		burst = 20
	case e.User == "":
		every = 10 * time.Second
		burst = 20
	}
	if q.rates[from] == nil {
		q.rates[from] = rate.NewLimiter(rate.Every(every), burst)
	}
	return q.rates[from].AllowN(now, 1)
}

// summary returns the event that counts e when its source has recorded too many.
func summary(e cluster.TimelineEvent) cluster.TimelineEvent {
	s := cluster.TimelineEvent{
		Type: e.Type, Project: e.Project, Host: e.Host, User: e.User, Confined: e.Confined,
		Message: "more such events, too many to record separately",
	}
	if e.Request == "" {
		s.Container = e.Container
		s.Name = e.Name
	} else {
		s.Request = "*"
	}
	return s
}

func (q *queue) push(e cluster.TimelineEvent) {
	if q.counts[e.Budget()] >= maxWaiting {
		q.lost[e.Project] += max(1, e.Count)
		return
	}
	q.counts[e.Budget()]++
	q.waiting = append(q.waiting, e)
}

// release queues the repeats whose hold has ended by now, and returns the end of the next hold, or the zero time.
func (q *queue) release(now time.Time) (next time.Time) {
	for key, r := range q.repeats {
		if !now.Before(r.until) {
			if r.count == 0 {
				delete(q.repeats, key)
				continue
			}
			key.Time = r.first
			key.Count = r.count
			q.push(key)
			r.count = 0
			r.hold = min(2*r.hold, maxHold)
			r.until = now.Add(r.hold)
		}
		if next.IsZero() || r.until.Before(next) {
			next = r.until
		}
	}
	maps.DeleteFunc(q.rates, func(_ source, l *rate.Limiter) bool { return l.TokensAt(now) >= float64(l.Burst()) })
	return next
}

// take removes and returns the next batch. Once nothing else waits, it reports the events that did not fit.
func (q *queue) take(host string, now time.Time) []cluster.TimelineEvent {
	if len(q.waiting) == 0 {
		lost := q.lost
		q.lost = map[string]int64{}
		for project, n := range lost {
			q.push(cluster.TimelineEvent{
				Time: now.UTC(), Type: cluster.TypeEventsLost, Project: project, Host: host,
				Message: fmt.Sprintf("%d events were lost, because too many were waiting for a commit", n),
			})
		}
	}
	n := min(len(q.waiting), state.MaxEventBatch)
	batch := slices.Clone(q.waiting[:n])
	if q.waiting = q.waiting[n:]; len(q.waiting) == 0 {
		q.waiting = nil
	}
	for _, e := range batch {
		q.counts[e.Budget()]--
		if q.counts[e.Budget()] == 0 {
			delete(q.counts, e.Budget())
		}
	}
	return batch
}
