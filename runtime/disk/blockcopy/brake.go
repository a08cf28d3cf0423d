package blockcopy

import (
	"context"
	"sync/atomic"
	"time"
)

const (
	firstDelay = 10 * time.Millisecond // most passes find a gap between two writes in this time
	shortPause = 70 * time.Millisecond
	// A long pause is the last resort, against writers that short pauses do not slow down enough.
	longPause = 5 * time.Second
	longDelay = 10 * time.Second // the least time before each long pause
)

// brake pauses the writers of a Follower repeatedly until it is released. It has its own goroutine, so that a pause
// ends on time whatever the disks and the network do.
type brake struct {
	pause    PauseFunc
	budget   time.Duration
	progress *atomic.Int64 // grows while the pass advances

	round  atomic.Int64 // how long the last round took
	futile atomic.Bool  // every round reads all data, so short pauses cannot help
	paused atomic.Bool

	cancel  context.CancelFunc
	done    chan struct{}
	longest time.Duration
	pauses  int
}

// engage starts the pauses (idempotent).
func (b *brake) engage(ctx context.Context) {
	if b.done == nil {
		b.done = make(chan struct{})
		ctx, b.cancel = context.WithCancel(ctx)
		go b.run(ctx)
	}
}

// release ends the pauses (idempotent). It returns the longest one and their number.
func (b *brake) release() (time.Duration, int) {
	if b.done != nil {
		b.cancel()
		<-b.done
	}
	return b.longest, b.pauses
}

func (b *brake) run(ctx context.Context) {
	defer close(b.done)
	engaged := time.Now()
	seen := int64(-1)
	lastLong := engaged
	for delay := firstDelay; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(delay):
		}
		delay = 3 * shortPause
		if time.Since(engaged) > b.budget/4 {
			delay = shortPause / 3
		}
		now := b.progress.Load()
		switch {
		case now == seen: // the receiver or a disk has stalled, which is not the writers' fault
		case time.Since(lastLong) > max(longDelay, b.budget) && time.Duration(b.round.Load()) < longPause:
			b.hold(ctx, longPause)
			lastLong = time.Now()
		case !b.futile.Load():
			b.hold(ctx, shortPause)
		}
		seen = now
	}
}

// hold pauses the writers until ctx is done or the limit has passed.
func (b *brake) hold(ctx context.Context, limit time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	b.paused.Store(true)
	defer b.paused.Store(false)
	// After an error the pass goes on without this pause.
	if took, err := b.pause(ctx, func(ctx context.Context) { <-ctx.Done() }); err == nil {
		b.longest = max(b.longest, took)
		b.pauses = b.pauses + 1
	}
}
