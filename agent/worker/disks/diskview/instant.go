package diskview

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
)

const (
	// maxPause bounds the wait of one pause. Freezing and thawing take a few more milliseconds.
	maxPause = 150 * time.Millisecond
	// flushAttempts is the number of pauses in which the page cache may be flushed and copied.
	flushAttempts = 3
	// convergeTimeout is the time after which a copy that does not end may pause its container for seconds.
	convergeTimeout = 5 * time.Minute

	// tickMargin covers the kernel's timer tick, with which ctimes advance.
	tickMargin = 20 * time.Millisecond
)

// writeMargin covers a write that was in progress during a flush. Its file got the ctime when it began.
var writeMargin = time.Minute

// instant describes a finished copy.
type instant struct {
	flushed bool      // see View.Flushed
	settled time.Time // a file with an earlier ctime gets another one when it changes after the copy
	bytes   int64
}

// copyInstant copies the disks until the copies have the state of one instant. Each pass ends with such a state. A pass
// that fits into one pause also contains the page cache of that instant.
func copyInstant(ctx context.Context, local blockcopy.Local, p *pauser) (result instant, err error) {
	follow := func(ctx context.Context) error {
		pass, err := local.Follow(ctx, p.brake, convergeTimeout)
		result.bytes = result.bytes + pass.Bytes
		result.settled = pass.Flushed
		return err
	}
	for range flushAttempts {
		if err := follow(ctx); err != nil { // leaves little to do during the pause
			return result, err
		}
		paused := func() error { return follow(blockcopy.WithTurns(ctx, nil)) }
		if result.flushed, err = p.during(ctx, paused); err != nil || result.flushed {
			result.settled = result.settled.Add(-tickMargin)
			return result, err
		}
	}
	result.settled = result.settled.Add(-writeMargin)
	return result, nil
}

// pauser freezes one container for short times.
type pauser struct {
	freezer Freezer
	id      int

	mu      sync.Mutex // held during a pause
	longest time.Duration
}

var errPaused = errors.New("the container is paused already")

// brake is a blockcopy.PauseFunc.
func (p *pauser) brake(ctx context.Context, wait func(context.Context)) (time.Duration, error) {
	if !p.mu.TryLock() {
		return 0, errPaused
	}
	defer p.mu.Unlock()
	return p.pause(ctx, wait)
}

func (p *pauser) pause(ctx context.Context, wait func(context.Context)) (time.Duration, error) {
	start := time.Now()
	err := p.freezer.WhileFrozen(ctx, p.id, func() error { wait(ctx); return nil })
	took := time.Since(start)
	p.longest = max(p.longest, took)
	return took, err
}

// during freezes the container and calls do. It thaws the container after maxPause at the latest, and reports whether
// do had returned by then. If the container does not freeze in time, do is not called.
func (p *pauser) during(ctx context.Context, do func() error) (within bool, err error) {
	limited, cancel := context.WithTimeout(ctx, maxPause)
	defer cancel()
	var done chan struct{}
	var failure error
	p.mu.Lock()
	_, err = p.pause(limited, func(ctx context.Context) {
		done = make(chan struct{})
		go func() { defer close(done); failure = do() }()
		select {
		case <-done:
			within = true
		case <-ctx.Done():
		}
	})
	if !within {
		time.Sleep(maxPause) // the container runs before the next pause
	}
	p.mu.Unlock()
	if done == nil {
		if ctx.Err() == nil && limited.Err() != nil {
			return false, nil
		}
		return false, err
	}
	<-done
	return within, errors.Join(err, failure)
}
