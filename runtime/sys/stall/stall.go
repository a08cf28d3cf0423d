// Package stall limits the wait for system calls and operations that a container can block.
//
// Linux denies the host access to a container's FUSE mounts, but not to an overlay of them. A lookup there waits for
// the container's server, and nothing interrupts it until that server answers or exits. A read of a process's
// arguments or mappings can wait for such a server too.
//
// The one rule for callers: the function of Run may outlive the call, so it must open and close its own files.
package stall

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// ErrStalled means that a function has not returned in time.
var ErrStalled = errors.New("a file system in the container does not respond; check its FUSE mounts, or restart it")

// Timeout is enough to access a few small files on a busy disk.
const Timeout = 30 * time.Second

// Tracker tracks the overdue functions of containers. The zero value is ready for use.
type Tracker struct {
	overdue sync.Map        // by container: a channel that is closed when the function returns
	turns   wait.Locks[int] // by container, for RunAlone
}

// Run returns the results of do, or ErrStalled after the timeout. It fails at once while an earlier function of the
// container is overdue, because each one occupies a thread.
func Run[T any](g *Tracker, container int, timeout time.Duration, do func() (T, error)) (T, error) {
	var none, result T
	if _, stalled := g.overdue.Load(container); stalled {
		return none, ErrStalled
	}

	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		result, err = do()
	}()
	select {
	case <-done:
		return result, err
	case <-time.After(timeout):
	}

	g.overdue.Store(container, done)
	go func() {
		<-done
		g.overdue.CompareAndDelete(container, done)
	}()
	return none, ErrStalled
}

// RunAlone is Run after the other calls of RunAlone for the container have returned, so that concurrent requests do
// not multiply the memory that do needs. The timeout applies to that wait too.
func RunAlone[T any](g *Tracker, container int, timeout time.Duration, do func() (T, error)) (none T, _ error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	unlock, err := g.turns.LockContext(ctx, container)
	if err != nil {
		return none, ErrStalled
	}
	defer unlock()
	return Run(g, container, timeout, do)
}

// Patience is how long a loop over all containers waits for the check of one.
const Patience = 100 * time.Millisecond

// Pause returns the time to leave out after a periodic check, so that a container whose checks take seconds does not
// occupy a core of the agent.
func Pause(took time.Duration) time.Duration {
	const slow, factor = 5 * time.Second, 10
	if took < slow {
		return 0
	}
	return factor * took
}

// Loop belongs to a loop that checks all containers. The zero value is ready for use.
type Loop struct {
	all     sync.WaitGroup
	running atomic.Int64
}

// Wait waits for the checks that still run.
func (l *Loop) Wait() { l.all.Wait() }

// Check is the check of one container in a Loop. The zero value is ready for use.
type Check[T any] struct{ result chan T }

// Running reports whether a check has begun whose result Poll has not returned yet.
func (c *Check[T]) Running() bool { return c.result != nil }

// Poll starts do, and returns its result if that comes soon. Otherwise do continues, and later calls start nothing and
// do not wait, until one has returned the result. Poll waits one Patience for each running check of the loop, so that
// a busy host does not begin checks faster than it ends them.
func (c *Check[T]) Poll(l *Loop, do func() T) (result T, done bool) {
	if c.Running() && len(c.result) == 0 {
		return result, false
	}
	patience := time.Duration(l.running.Load()+1) * Patience
	if !c.Running() {
		results := make(chan T, 1)
		c.result = results
		l.running.Add(1)
		l.all.Go(func() {
			defer l.running.Add(-1)
			results <- do()
		})
	}
	select {
	case result = <-c.result:
		c.result = nil
		return result, true
	case <-time.After(patience):
		return result, false
	}
}
