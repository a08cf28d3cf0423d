package stall

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"
)

// ErrNoProgress marks work that was given up because it did not advance. The text names the process that held it up.
var ErrNoProgress = errors.New("made no progress")

// Blocked is a thread in uninterruptible sleep. Two values are equal only if the thread has not run in between.
type Blocked struct {
	Description string // a sentence for a user
	Switches    int    // its context switches so far
}

// Guests examines the containers that work waits for.
type Guests interface {
	// Blocked lists threads of a container that are in uninterruptible sleep. A frozen container has none.
	Blocked(id int) []Blocked
	// LiftIO lifts the I/O limits of a container from a few milliseconds after the call until restore is called.
	LiftIO(id int) (restore func())
}

// holder returns the description of a thread that is in both samples, or "".
func holder(before, now []Blocked) string {
	for _, b := range now {
		if slices.Contains(before, b) {
			return b.Description
		}
	}
	return ""
}

type causeKey struct{}

// WithCause returns a context in which ErrNoProgress also names a fault of the host. For a container, cause returns a
// clause, or "" if the host has no fault.
func WithCause(ctx context.Context, cause func(id int) string) context.Context {
	return context.WithValue(ctx, causeKey{}, cause)
}

func noProgress(ctx context.Context, id int, what string, waited time.Duration, holder string) error {
	if find, ok := ctx.Value(causeKey{}).(func(int) string); ok {
		if cause := find(id); cause != "" {
			return fmt.Errorf("%s %w, and %s", what, ErrNoProgress, cause)
		}
	}
	if holder == "" {
		return fmt.Errorf("%s %w for %s, and no process of the container is blocked; check the disks and the "+
			"network of the hosts", what, ErrNoProgress, waited)
	}
	return fmt.Errorf("%s %w: %s; check its FUSE mounts, network mounts and devices", what, ErrNoProgress, holder)
}

// Each attempt of Insist may take twice as long as the previous one.
const (
	firstAttempt  = 2 * time.Second
	heldAttempt   = 16 * time.Second // ends after 30 seconds in total
	finalAttempt  = 128 * time.Second
	totalAttempts = 2*finalAttempt - firstAttempt
)

// Insist repeats an action that waits for all processes of a container, such as a freeze or a kill, while it runs out
// of time. It returns ErrNoProgress after 30 seconds if one thread has not moved, and otherwise after four minutes.
func Insist(ctx context.Context, g Guests, id int, what string, attempt func(context.Context) error) error {
	if g == nil {
		return attempt(ctx)
	}
	var before []Blocked
	for limit := firstAttempt; ; limit *= 2 {
		limited, cancel := context.WithTimeout(ctx, limit)
		err := attempt(limited)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
			return err
		}
		now := g.Blocked(id)
		by := holder(before, now)
		held := by != "" && limit >= heldAttempt
		if held || limit == finalAttempt {
			return noProgress(ctx, id, what, totalAttempts, holder(now, now))
		}
		before = now
	}
}

// What Watch does after a time without progress.
const (
	watchInterval = 5 * time.Second  // it lifts the I/O limits
	heldLimit     = time.Minute      // it gives up, if one thread has not moved during the second half
	idleLimit     = 30 * time.Minute // it gives up
)

// watch is what the work under Watch reports to.
type watch struct {
	guests   Guests
	id       int
	advanced atomic.Bool  // since the last look
	exempt   atomic.Int32 // the number of waits that do not count
}

type watchKey struct{}

// Watch watches an operation on a container until stop is called. The work must use the returned context, and report to
// it with Advance. If the work stops advancing, Watch calls giveUp once, with ErrNoProgress. Nil guests watch nothing.
func Watch(ctx context.Context, g Guests, id int, giveUp func(error)) (_ context.Context, stop func()) {
	if g == nil {
		return ctx, func() {}
	}
	w := &watch{guests: g, id: id}
	watching, stop := context.WithCancel(ctx)
	go func() {
		if err := w.run(watching); err != nil {
			giveUp(err)
		}
	}()
	return context.WithValue(ctx, watchKey{}, w), stop
}

// run returns nil when ctx is done.
func (w *watch) run(ctx context.Context) error {
	var idle time.Duration
	var before []Blocked
	restore := func() {}
	defer func() { restore() }()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(watchInterval):
		}
		if w.advanced.Swap(false) || w.exempt.Load() > 0 {
			restore()
			restore = func() {}
			idle = 0
			before = nil
			continue
		}
		if idle == 0 {
			restore = w.guests.LiftIO(w.id)
		}
		idle += watchInterval
		if idle%(heldLimit/2) != 0 {
			continue
		}
		now := w.guests.Blocked(w.id)
		if by := holder(before, now); by != "" || idle >= idleLimit {
			return noProgress(ctx, w.id, "the operation", idle, by)
		}
		before = now
	}
}

// Advance reports progress to the Watch of ctx, if there is one.
func Advance(ctx context.Context) {
	if w, ok := ctx.Value(watchKey{}).(*watch); ok {
		w.advanced.Store(true)
	}
}

// Exempt suspends the Watch of ctx until done is called. It is for work that cannot report its progress.
func Exempt(ctx context.Context) (done func()) {
	w, ok := ctx.Value(watchKey{}).(*watch)
	if !ok {
		return func() {}
	}
	w.exempt.Add(1)
	return func() { w.exempt.Add(-1) }
}

// LiftIO lifts the I/O limits of the container that the Watch of ctx watches, if there is one. It is for a wait for the
// container's own writes.
func LiftIO(ctx context.Context) (restore func()) {
	w, ok := ctx.Value(watchKey{}).(*watch)
	if !ok {
		return func() {}
	}
	return w.guests.LiftIO(w.id)
}
