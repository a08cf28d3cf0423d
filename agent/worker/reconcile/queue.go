package reconcile

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// queue has one job for each container that needs work. Its zero value is ready to use.
type queue struct {
	mu   sync.Mutex
	jobs map[int]*job
}

// job is the reconciliation of one container. It holds the container's lock in the mode Queued.
type job struct {
	again  bool      // something changed since the step started
	wake   wait.Bell // interrupts the retry delay
	unlock func()
}

// add returns a new job, or nil if the container has one. With again, that job then takes another step.
func (q *queue) add(locks *lock.Table, id int, again bool) *job {
	q.mu.Lock()
	defer q.mu.Unlock()
	unlock, ok := locks.Try(id, lock.Queued, "the reconciler")
	if !ok {
		if again {
			q.jobs[id].again = true
			q.jobs[id].wake.Ring()
		}
		return nil
	}
	if q.jobs == nil {
		q.jobs = map[int]*job{}
	}
	q.jobs[id] = &job{wake: wait.NewBell(), unlock: unlock}
	return q.jobs[id]
}

// next follows a step, and reports whether another one is due. Otherwise it ends the job.
func (q *queue) next(id int, more bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	j := q.jobs[id]
	more = more || j.again
	j.again = false
	if !more {
		delete(q.jobs, id)
		j.unlock()
	}
	return more
}

// end ends a job, and reports whether another step was due.
func (q *queue) end(id int) (again bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	j := q.jobs[id]
	delete(q.jobs, id)
	j.unlock()
	return j.again
}

func (q *queue) ids() []int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.Collect(maps.Keys(q.jobs))
}

// Enqueue schedules a container for reconciliation. If a step is in progress, another one follows.
func (rc *Reconciler) Enqueue(id int) {
	if j := rc.queue.add(rc.Locks, id, true); j != nil {
		rc.Go(func(ctx context.Context) error {
			rc.work(ctx, id, j)
			return nil
		})
	}
}

// work runs steps until nothing is left to do. It retries a failed step with exponential backoff.
func (rc *Reconciler) work(ctx context.Context, id int, j *job) {
	retry := wait.Backoff{First: rc.Timing.Retry, Max: 20 * rc.Timing.Retry}
	for rc.Store.WaitReplayed(ctx) && ctx.Err() == nil {
		unlock, err := rc.Locks.Acquire(ctx, id, lock.Step, "a step of the reconciler")
		if err != nil {
			break
		}
		more, err := rc.step(ctx, id)
		unlock()
		if err == nil {
			retry.Reset()
			rc.kills.stuck.Delete(id)
		} else if ctx.Err() == nil {
			rc.Log.Warn("failed to reconcile a container", "container", id, "error", err)
			rc.reportStuck(ctx, id, err)
			more = j.wake.Sleep(ctx, retry.Next()) == nil
		}
		if !rc.queue.next(id, more) {
			return
		}
	}
	rc.queue.end(id)
}

// asStep calls do as a step, so that steps, migrations and requests wait for it. It does nothing while the container
// has a job.
func (rc *Reconciler) asStep(id int, do func()) {
	if rc.queue.add(rc.Locks, id, false) == nil {
		return
	}
	if unlock, ok := rc.Locks.Try(id, lock.Step, "a start without a leader"); ok { // otherwise it is waking
		do()
		unlock()
	}
	if rc.queue.end(id) {
		rc.Enqueue(id)
	}
}

// exit is the awaited exit of a container.
type exit struct {
	seen   chan struct{} // closed when reason is set
	reason runtime.ExitReason
}

// exits holds the latest *exit by CTID.
type exits struct{ sync.Map }

// watched reports whether a goroutine waits for the exit of a container.
func (es *exits) watched(id int) bool {
	e, ok := es.Load(id)
	if ok {
		select {
		case <-e.(*exit).seen:
			return false
		default:
		}
	}
	return ok
}

// exitTimeout limits the wait for the exit reason of a container.
const exitTimeout = 2 * time.Second

// take returns and clears the exit reason that watchExit has recorded. It returns "" if there is none.
func (es *exits) take(ctx context.Context, id int) runtime.ExitReason {
	if e, ok := es.Load(id); ok {
		select {
		case <-e.(*exit).seen:
			es.Delete(id)
			return e.(*exit).reason
		case <-time.After(exitTimeout):
		case <-ctx.Done():
		}
	}
	return ""
}

// watchExit starts a goroutine that waits for a container to exit, unless one already does. Only a step may call it.
func (rc *Reconciler) watchExit(id int) {
	if rc.exits.watched(id) {
		return
	}
	e := &exit{seen: make(chan struct{})}
	rc.exits.Store(id, e)
	rc.Go(func(ctx context.Context) error {
		var err error
		if e.reason, err = rc.Inspector.WaitExit(ctx, id); err != nil && !errors.Is(err, context.Canceled) {
			rc.Log.Warn("failed to wait for a container to exit", "container", id, "error", err)
			_ = wait.Sleep(ctx, 10*rc.Timing.Retry) // do not spin
		}
		close(e.seen)
		if ctx.Err() == nil && rc.running.Load() { // otherwise Run enqueues it
			rc.Enqueue(id)
		}
		return nil
	})
}
