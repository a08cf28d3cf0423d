// Package wait provides the delays, back-offs and wake-ups of loops, locks by key, and waits for steps that run in the
// background. It imports nothing of ours, so every package may use it.
//
// The one rule for callers: check the error of Sleep, or a loop spins once its context is done.
package wait

import (
	"context"
	"sync"
	"time"
)

// Sleep waits for d, or until ctx is done. It returns the error of ctx.
func Sleep(ctx context.Context, d time.Duration) error {
	return Bell(nil).Sleep(ctx, d)
}

// Aligned returns the delay of a poll with the given interval. It shortens the interval so that it ends at a whole
// second, or at a multiple of an interval that is shorter. The polls of a process then share their wake-ups, which cost
// more CPU time than most polls do. The result is positive if the interval is.
func Aligned(interval time.Duration) time.Duration {
	now := time.Now()
	return now.Add(interval).Truncate(min(interval, time.Second)).Sub(now)
}

// Every calls f until stop is closed. It waits for the Aligned interval before each call.
func Every(stop <-chan struct{}, interval time.Duration, f func()) {
	for {
		select {
		case <-stop:
			return
		case <-time.After(Aligned(interval)):
			f()
		}
	}
}

// Bell wakes one goroutine, which receives from it. Rings that nobody has received yet count as one.
type Bell chan struct{}

// NewBell returns a bell that has not rung.
func NewBell() Bell { return make(Bell, 1) }

// Ring does not block.
func (b Bell) Ring() {
	select {
	case b <- struct{}{}:
	default:
	}
}

// Sleep is like the function Sleep, but also returns when the bell rings.
func (b Bell) Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-b:
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err()
}

// Backoff is a delay that doubles from First up to Max. Max may change between two calls.
type Backoff struct {
	First, Max time.Duration
	last       time.Duration
}

// Next returns the next delay.
func (b *Backoff) Next() time.Duration {
	b.last = min(max(2*b.last, b.First), b.Max)
	return b.last
}

// Reset makes First the next delay.
func (b *Backoff) Reset() { b.last = 0 }

// Async runs step in a goroutine. The returned function waits for it and returns its error; it may be called
// repeatedly.
func Async(step func() error) (wait func() error) {
	done := make(chan error, 1)
	go func() { done <- step() }()
	return sync.OnceValue(func() error { return <-done })
}
