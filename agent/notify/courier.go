package notify

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// The pace of notifications. Times are multiples of config.Timing.Notify.
const (
	longestWait = 4  // for the problems to stop changing
	interval    = 10 // between notifications once the burst is used, and the longest time between two attempts
	burst       = 5
	patience    = 120 // for a recipient that the mail server defers while it accepts others
)

// change is the difference between the current problems and those that a target knows.
type change struct {
	begun, ended []cluster.Problem
	known        []cluster.Problem // they last, and the target has been told
}

func compare(t *cluster.NotificationTarget, before []cluster.Problem, found []finding) (c change) {
	left := map[string]cluster.Problem{}
	for _, p := range before {
		left[p.Key] = p
	}
	for _, f := range found {
		old, had := left[f.Key]
		delete(left, f.Key)
		switch {
		case !slices.Contains(t.Topics, f.Topic):
		case had && !old.Unsent:
			c.known = append(c.known, old)
		case had && f.delay == uncertain:
			c.begun = append(c.begun, old)
		case had:
			f.Since = old.Since
			c.begun = append(c.begun, f.Problem)
		case f.ripe && !(f.Once && f.Since.Before(t.Created)):
			c.begun = append(c.begun, f.Problem)
		}
	}
	for _, p := range before {
		switch _, gone := left[p.Key]; {
		case !gone || !slices.Contains(t.Topics, p.Topic):
		case !p.Once:
			c.ended = append(c.ended, p)
		case p.Unsent:
			c.begun = append(c.begun, p)
		}
	}
	return c
}

// keys identifies the change regardless of its texts. It is empty if there is nothing to tell.
func (c change) keys() (keys []string) {
	for sign, list := range map[string][]cluster.Problem{"+": c.begun, "-": c.ended} {
		for _, p := range list {
			keys = append(keys, sign+p.Key)
		}
	}
	slices.Sort(keys)
	return keys
}

// after returns the problems to remember once the change was due. An undelivered problem is remembered so that it is
// reported even if it ends before the target can be reached.
func (c change) after(delivered bool) []cluster.Problem {
	list := slices.Clone(c.known)
	for _, p := range c.begun {
		p.Unsent = !delivered
		if delivered {
			p.Detail = ""
		}
		list = append(list, p)
	}
	if !delivered {
		list = append(list, c.ended...)
	}
	return list
}

// courier decides when one target is told what.
type courier struct {
	unit   time.Duration
	status cluster.DeliveryStatus
	// send reports whether the target has the notification. It may return an error even then.
	send func(context.Context, *cluster.NotificationTarget, change) (delivered bool, err error)

	waiting        []string  // the keys of the change that is not delivered yet
	deferred       []string  // if set, all other recipients have that change
	first, changed time.Time // when that change appeared, and when it last grew or shrank
	updated        time.Time // of the target's settings
	retry          time.Time
	backoff        wait.Backoff
	limiter        *rate.Limiter
}

func newCourier(unit time.Duration, status cluster.DeliveryStatus) *courier {
	return &courier{
		unit: unit, status: status, backoff: wait.Backoff{First: unit / 2, Max: interval * unit},
		limiter: rate.NewLimiter(rate.Every(interval*unit), burst),
	}
}

// step sends a notification if one is due, and updates the status.
func (co *courier) step(ctx context.Context, t *cluster.NotificationTarget, found []finding, now time.Time) {
	if !co.updated.Equal(t.Updated) {
		if !co.updated.IsZero() {
			co.status.Error = ""
		}
		co.updated = t.Updated
		co.retry = time.Time{}
		co.deferred = nil
		co.backoff.Reset()
	}
	c := compare(t, co.status.Problems, found)
	if keys := c.keys(); !slices.Equal(keys, co.waiting) {
		if len(co.waiting) == 0 {
			co.first = now
		}
		if co.deferred != nil { // they must not delay the news for the others
			co.retry = time.Time{}
		}
		co.waiting = keys
		co.changed = now
		co.deferred = nil
	}
	if len(co.waiting) == 0 {
		co.status.Problems = c.known
		return
	}
	if now.Sub(co.changed) < co.unit && now.Sub(co.first) < longestWait*co.unit {
		return
	}
	// No other notifications may delay that of a lost host. A host that comes and goes is still limited, because the
	// end of its problem is.
	urgent := slices.ContainsFunc(c.begun, func(p cluster.Problem) bool { return p.Topic == cluster.TopicHost })
	if now.Before(co.retry) || !urgent && co.limiter.TokensAt(now) < 1 {
		if !slices.Equal(keysOf(c.after(false)), keysOf(co.status.Problems)) { // a new text is not worth a commit
			co.status.Problems = c.after(false)
		}
		return
	}
	delivered, err := co.attempt(ctx, *t, c, now)
	if co.status.Problems, co.status.Error = c.after(delivered), ""; err != nil {
		co.status.Error = err.Error()
	}
	if !delivered {
		co.retry = now.Add(co.backoff.Next())
		return
	}
	co.backoff.Reset()
	co.waiting, co.deferred, co.status.Delivered = nil, nil, now.UTC()
}

// attempt sends a change to the recipients that lack it, and reports whether it needs no further attempt.
func (co *courier) attempt(ctx context.Context, t cluster.NotificationTarget, c change, now time.Time) (bool, error) {
	if co.deferred != nil {
		t.Mail = new(*t.Mail)
		t.Mail.To = co.deferred
	}
	delivered, err := co.send(ctx, &t, c)
	if delivered && co.deferred == nil {
		co.limiter.AllowN(now, 1)
	}
	if d, ok := errors.AsType[deferral](err); ok {
		co.deferred = d.to
		delivered = false
	}
	return delivered || co.deferred != nil && now.Sub(co.first) >= patience*co.unit, err
}

func keysOf(problems []cluster.Problem) []string { return change{begun: problems}.keys() }

// couriers runs one courier for each target, so that a slow target delays no other. Its methods are for one goroutine.
type couriers struct {
	unit   time.Duration
	log    *slog.Logger
	origin func() origin
	load   func(*cluster.NotificationTarget) cluster.DeliveryStatus
	save   func(context.Context, *cluster.NotificationTarget, cluster.DeliveryStatus) error

	byTarget map[string]*runner // by identity
	running  sync.WaitGroup
}

type runner struct {
	*courier
	busy  atomic.Bool
	saved cluster.DeliveryStatus
}

// identity tells apart targets that had the same name.
func identity(t *cluster.NotificationTarget) string {
	return t.Name + " " + t.Created.UTC().Format(time.RFC3339Nano)
}

// start calls step for each target whose previous step has ended, and saves the new status. It does not block. The
// status in memory decides, so a failure to save repeats no notification.
func (cs *couriers) start(
	ctx context.Context, targets []*cluster.NotificationTarget, step func(*courier, *cluster.NotificationTarget),
) {
	current := map[string]*runner{}
	for _, t := range targets {
		r := cs.byTarget[identity(t)]
		if r == nil {
			r = &runner{saved: cs.load(t)}
			r.courier = newCourier(cs.unit, r.saved)
			r.send = cs.send
		}
		if current[identity(t)] = r; r.busy.Swap(true) {
			continue
		}
		cs.running.Go(func() {
			defer r.busy.Store(false)
			if step(r.courier, t); !r.status.Equal(r.saved) && cs.save(ctx, t, r.status) == nil {
				r.saved = r.status
			}
		})
	}
	cs.byTarget = current
}

func (cs *couriers) send(ctx context.Context, t *cluster.NotificationTarget, c change) (bool, error) {
	m := newMessage(cs.origin(), c, time.Now())
	delivered, err := deliver(ctx, t, m)
	if err == nil {
		cs.log.Info("sent a notification", "target", t.Name, "subject", m.Subject)
	} else if ctx.Err() == nil {
		cs.log.Warn("failed to send a notification", "target", t.Name, "subject", m.Subject, "error", err)
	}
	return delivered, err
}
