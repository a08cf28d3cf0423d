// Package stall limits the wait for system calls that a container can block.
//
// Linux denies the host access to a container's FUSE mounts, but not to an overlay of them. A lookup there waits for
// the container's server, and nothing interrupts it until that server answers or exits.
//
// The one rule for callers: the function may outlive the call, so it must open and close its own files.
package stall

import (
	"errors"
	"sync"
	"time"
)

// ErrStalled means that a function has not returned in time.
var ErrStalled = errors.New("a file system in the container does not respond; check its FUSE mounts, or restart it")

// Timeout is enough to access a few small files on a busy disk.
const Timeout = 30 * time.Second

// Tracker tracks the overdue functions of containers. The zero value is ready for use.
type Tracker struct {
	overdue sync.Map // by container: a channel that is closed when the function returns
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
