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
	longestWait     = 4  // for the problems to stop changing
	interval        = 10 // between notifications once the burst is used, and the longest time between two attempts
	burst           = 5
	longestDeferral = 120 // for a recipient that the mail server defers while it accepts others
)

// change is the difference between the current problems and those that a target knows.
type change struct {
	begun, ended []cluster.Problem
	known        []cluster.Problem // they last, and the target has been told
}

func compare(t *cluster.NotificationTarget, before []cluster.Problem, found []finding, date time.Time) (c change) {
	left := map[string]cluster.Problem{}
	for _, p := range before {
		left[p.Key] = p
	}
	for _, f := range found {
		old, had := left[f.Key]
		delete(left, f.Key)
		precedesTarget := f.Once && f.Since.Before(t.Created) && !cluster.IsInFuture(t.Created, date)
		switch {
		case !slices.Contains(t.Topics, f.Topic):
		case had && !old.Unsent:
			c.known = append(c.known, old)
		case had && f.delay == uncertain:
			c.begun = append(c.begun, old)
		case had:
			f.Since = old.Since
			c.begun = append(c.begun, f.Problem)
		case f.due && !precedesTarget:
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

// notifier decides when one target is told what.
type notifier struct {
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

func newNotifier(unit time.Duration, status cluster.DeliveryStatus) *notifier {
	return &notifier{
		unit: unit, status: status, backoff: wait.Backoff{First: unit / 2, Max: interval * unit},
		limiter: rate.NewLimiter(rate.Every(interval*unit), burst),
	}
}

// step sends a notification if one is due, and updates the status.
func (nt *notifier) step(ctx context.Context, t *cluster.NotificationTarget, found []finding, at instant) {
	now := at.now
	if !nt.updated.Equal(t.Updated) {
		if !nt.updated.IsZero() {
			nt.status.Error = ""
		}
		nt.updated = t.Updated
		nt.retry = time.Time{}
		nt.deferred = nil
		nt.backoff.Reset()
	}
	c := compare(t, nt.status.Problems, found, at.date)
	if keys := c.keys(); !slices.Equal(keys, nt.waiting) {
		if len(nt.waiting) == 0 {
			nt.first = now
		}
		if nt.deferred != nil { // they must not delay the news for the others
			nt.retry = time.Time{}
		}
		nt.waiting = keys
		nt.changed = now
		nt.deferred = nil
	}
	if len(nt.waiting) == 0 {
		nt.status.Problems = c.known
		return
	}
	if now.Sub(nt.changed) < nt.unit && now.Sub(nt.first) < longestWait*nt.unit {
		return
	}
	// No other notifications may delay that of a lost host. A host that comes and goes is still limited, because the
	// end of its problem is.
	urgent := slices.ContainsFunc(c.begun, func(p cluster.Problem) bool { return p.Topic == cluster.TopicHost })
	limited := !urgent && nt.limiter.TokensAt(now) < 1
	if now.Before(nt.retry) || limited {
		if !slices.Equal(keysOf(c.after(false)), keysOf(nt.status.Problems)) { // a new text is not worth a commit
			nt.status.Problems = c.after(false)
		}
		return
	}
	delivered, err := nt.attempt(ctx, *t, c, now)
	nt.status.Problems = c.after(delivered)
	nt.status.Error = ""
	if err != nil {
		nt.status.Error = err.Error()
	}
	if !delivered {
		nt.retry = now.Add(nt.backoff.Next())
		return
	}
	nt.backoff.Reset()
	nt.waiting = nil
	nt.deferred = nil
	nt.status.Delivered = at.date
}

// attempt sends a change to the recipients that lack it, and reports whether it needs no further attempt.
func (nt *notifier) attempt(ctx context.Context, t cluster.NotificationTarget, c change, now time.Time) (bool, error) {
	if nt.deferred != nil {
		t.Mail = new(*t.Mail)
		t.Mail.To = nt.deferred
	}
	delivered, err := nt.send(ctx, &t, c)
	if delivered && nt.deferred == nil {
		nt.limiter.AllowN(now, 1)
	}
	if d, ok := errors.AsType[deferral](err); ok {
		nt.deferred = d.to
		delivered = false
	}
	deferredTooLong := nt.deferred != nil && now.Sub(nt.first) >= longestDeferral*nt.unit
	return delivered || deferredTooLong, err
}

func keysOf(problems []cluster.Problem) []string { return change{begun: problems}.keys() }

// notifiers runs one notifier for each target, so that a slow target delays no other. Its methods are for one
// goroutine.
type notifiers struct {
	unit   time.Duration
	log    *slog.Logger
	origin func() origin
	load   func(*cluster.NotificationTarget) cluster.DeliveryStatus
	save   func(context.Context, *cluster.NotificationTarget, cluster.DeliveryStatus) error

	byTarget map[string]*runner // by identity
	running  sync.WaitGroup
}

type runner struct {
	*notifier
	busy  atomic.Bool
	saved cluster.DeliveryStatus
}

// identity tells apart targets that had the same name.
func identity(t *cluster.NotificationTarget) string {
	return t.Name + " " + t.Created.UTC().Format(time.RFC3339Nano)
}

// start calls step for each target whose previous step has ended, and saves the new status. It does not block. The
// status in memory decides, so a failure to save repeats no notification.
func (ns *notifiers) start(
	ctx context.Context, targets []*cluster.NotificationTarget, step func(*notifier, *cluster.NotificationTarget),
) {
	current := map[string]*runner{}
	for _, t := range targets {
		r := ns.byTarget[identity(t)]
		if r == nil {
			r = &runner{saved: ns.load(t)}
			r.notifier = newNotifier(ns.unit, r.saved)
			r.send = ns.send
		}
		current[identity(t)] = r
		if r.busy.Swap(true) {
			continue
		}
		ns.running.Go(func() {
			defer r.busy.Store(false)
			step(r.notifier, t)
			if !r.status.Equal(r.saved) && ns.save(ctx, t, r.status) == nil {
				r.saved = r.status
			}
		})
	}
	ns.byTarget = current
}

func (ns *notifiers) send(ctx context.Context, t *cluster.NotificationTarget, c change) (bool, error) {
	m := newMessage(ns.origin(), c, time.Now())
	delivered, err := deliver(ctx, t, m)
	if err == nil {
		ns.log.Info("sent a notification", "target", t.Name, "subject", m.Subject)
	} else if ctx.Err() == nil {
		ns.log.Warn("failed to send a notification", "target", t.Name, "subject", m.Subject, "error", err)
	}
	return delivered, err
}
