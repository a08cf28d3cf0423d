package lease

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
	protocol "github.com/vzcluster/vzcluster/cluster/lease"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
)

// lastSyncTimeout limits the sync of a forced failover, during which the container is frozen.
// A disk that has failed may not respond at all, so its sync gets only as long as a takeover from a dead host takes.
const lastSyncTimeout = time.Minute

// Enforcer drives a Renewer, fences the containers whose leases expire, and gives way to failovers. It waits for no
// container's lock. All fields must be set.
type Enforcer struct {
	*Renewer
	Locks   *lock.Table
	Applied *applied.Records
	Spec    worker.SpecFunc
	Record  func(cluster.TimelineEvent)
	// SyncNow returns when the standby has everything that a container has written, or reports that there is nothing
	// to send.
	SyncNow func(ctx context.Context, id int) (skipped bool, err error)
}

// tasks runs work in the background, so that one container delays no other.
type tasks struct {
	sync.WaitGroup
	running sync.Map
}

type taskKey struct {
	kind string
	id   int
}

// start calls do, unless a task of the same kind is running for the container.
func (t *tasks) start(kind string, id int, do func()) {
	key := taskKey{kind, id}
	if _, busy := t.running.LoadOrStore(key, true); !busy {
		t.Go(func() {
			defer t.running.Delete(key)
			do()
		})
	}
}

// enforce starts the work that the leases call for. It returns the events after which there may be more. Retry is set
// once per renewal, and limits how often a command is repeated.
func (r *Enforcer) enforce(ctx context.Context, retry bool) (changed <-chan struct{}, expires <-chan time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := kernel.BootTime()
	next := now + time.Hour
	for _, l := range r.holder.Leases() {
		if l.Expiry > now {
			next = min(next, l.Expiry)
		}
		_, cutOff := r.cutOff[l.ID]
		stopped := cutOff || r.interrupted[l.ID]
		if l.Released || r.mustStop(l) || stopped {
			r.tasks.start("fence", l.ID, func() {
				if err := r.settle(ctx, l.ID); err != nil && ctx.Err() == nil {
					r.Log.Error("failed to freeze or thaw a container for its lease", "container", l.ID, "error", err)
				}
			})
		}
		at, known := r.installed[l.ID]
		closed := known && at == 0
		if l.NeedsSync() && closed && r.cutOff[l.ID] {
			r.tasks.start("sync", l.ID, func() { r.yield(ctx, l) })
		}
	}
	if retry {
		r.tasks.start("restore", 0, r.restoreFences)
		for _, command := range r.holder.Aborts(now) {
			r.tasks.start("abort", command.ID, func() { r.abort(ctx, command) })
		}
	}
	return r.changed, time.After(next - now)
}

// settle disconnects and freezes a container whose lease has expired or whose fence is lost. It undoes both once the
// container has a fence and a lease again, or needs none.
func (r *Enforcer) settle(ctx context.Context, id int) error {
	l, held := r.lease(id)
	if wasGranted := l.Expiry != 0 || l.Yielding; wasGranted { // otherwise this would only delay a start
		_ = r.disconnect(id) // first, because the status may wait for a disk; stop reports the error
	}
	// The holder of the lock records a start, and the status shows it, so they are read in this order.
	unused := l.Superseded && !r.Locks.Held(id, lock.Queued|lock.Migration) && !r.Applied.Has(id)
	status, err := r.Inspector.Status(id)
	switch {
	case err != nil || !held:
		return err
	case l.Released:
		if err := r.remove(l, false); err != nil { // the record stays until the thaw, for the next agent
			return err
		}
		return r.thaw(ctx, l, status)
	case unused && !status.Running:
		return r.remove(l, true)
	case !r.Fenced(id):
		return r.thaw(ctx, l, status)
	}
	return r.stop(ctx, l, status)
}

// remove removes the kernel's lease, unless the container has a new one. With forget it also deletes the record.
func (r *Renewer) remove(l protocol.Lease, forget bool) error {
	r.mu.Lock()
	if now, _ := r.holder.Lease(l.ID); now != l || r.changing[l.ID] {
		r.mu.Unlock()
		return nil
	}
	r.changing[l.ID] = true
	delete(r.installed, l.ID) // a new lease is not in force before its filters are attached again
	r.mu.Unlock()
	err := r.Fencer.Release(l.ID)
	return r.update(func(h *protocol.Holder, _ time.Duration) error {
		delete(r.changing, l.ID)
		if err == nil {
			delete(r.cutOff, l.ID)
		}
		if now, _ := h.Lease(l.ID); err == nil && forget && now == l {
			h.Forget(l.ID)
			delete(r.interrupted, l.ID)
			delete(r.unfenced, l.ID)
		}
		return err
	})
}

// thaw lets a container continue. It then deletes a released lease.
func (r *Enforcer) thaw(ctx context.Context, l protocol.Lease, status runtime.Status) error {
	if err := r.reconnect(l.ID); err != nil {
		return err
	}
	if status.Running {
		c := r.Store.State().Container(l.ID)
		if c == nil {
			return fmt.Errorf("the replica does not have container %d yet", l.ID)
		}
		spec, err := r.Spec(c)
		if err == nil {
			err = r.Fencer.Unpause(ctx, spec)
		}
		if err != nil {
			return err
		}
		if status.Paused {
			r.Log.Info("thawed a fenced container", "container", l.ID)
		}
	}
	if l.Released {
		return r.remove(l, true)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.interrupted[l.ID] = r.installed[l.ID] <= kernel.BootTime()
	return nil
}

// yield sends the last sync of a failover to which this host gives way. The container is cut off.
func (r *Enforcer) yield(ctx context.Context, l protocol.Lease) {
	timeout := lastSyncTimeout
	if l.DiskFailed {
		timeout = r.Duration.Grant()
	}
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	report := func(skipped bool, err error) {
		if ctx.Err() != nil {
			return // the next agent tries again
		}
		if err != nil {
			r.Log.Error("failed to send the last sync of a failover", "container", l.ID, "standby", l.Standby,
				"error", err)
		}
		r.apply(func(h *protocol.Holder, now time.Duration) {
			if skipped {
				h.Skipped(now, l.ID, l.Attempt)
			} else {
				h.Synced(now, l.ID, l.Attempt, err == nil)
			}
		})
		r.wake.Ring()
	}
	// A disk that does not respond blocks the calls below beyond their deadline. Only the first report counts.
	defer context.AfterFunc(limited, func() { report(false, limited.Err()) })()
	skipped := false
	err := r.Fencer.Pause(limited, l.ID)
	if err == nil || l.DiskFailed { // the reconciler is killing it
		skipped, err = r.SyncNow(limited, l.ID)
	}
	r.mu.Lock()
	r.interrupted[l.ID] = true // the failover may have ended before the pause
	r.mu.Unlock()
	report(skipped, err)
}

// abort ends a failover, because this host is alive.
func (r *Enforcer) abort(ctx context.Context, command state.AbortFailover) {
	ctx, cancel := context.WithTimeout(ctx, r.Duration.Grant()/2)
	defer cancel()
	if _, err := r.Store.Commit(ctx, command); err == nil {
		r.Log.Info("aborted a failover", "container", command.ID)
		r.wake.Ring()
	}
}
