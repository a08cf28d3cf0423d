package lease

import (
	"context"
	"errors"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	protocol "github.com/vzcluster/vzcluster/cluster/lease"
	"github.com/vzcluster/vzcluster/runtime"
)

// restoreFences notes which containers have lost their fence, and resumes the leases of those that have it again.
func (r *Enforcer) restoreFences() {
	lost := r.Fencer.Restore()
	s := r.Store.State()
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, cause := range lost {
		_, held := r.holder.Lease(id)
		if held && r.unfenced[id] == nil && dependsOnFence(s.Container(id)) {
			r.unfenced[id] = cause
			r.notify()
		}
	}
	for id := range r.unfenced {
		if lost[id] != nil {
			continue
		}
		l, _ := r.holder.Lease(id)
		if c := s.Container(id); c != nil && l.Withdrawn && !l.Superseded {
			r.tasks.Go(func() { r.Record(c.NewEvent(cluster.TypeNetworkRestored, "has its fence again", "")) })
		}
		delete(r.unfenced, id)
		r.holder.Resume(id)
		r.notify()
		r.wake.Ring()
	}
}

// dependsOnFence reports whether a second copy can start while this host is up. With a writable shared mount, the host
// is switched off first, which an expired lease would cause.
func dependsOnFence(c *cluster.Container) bool { return c != nil && c.HA.Ready && !c.WritesShared() }

// stop disconnects and freezes a container. If it has lost its fence, its lease is renewed until both have succeeded.
func (r *Enforcer) stop(ctx context.Context, l protocol.Lease, status runtime.Status) error {
	r.mu.Lock()
	unfenced := r.unfenced[l.ID]
	r.interrupted[l.ID] = true
	r.mu.Unlock()
	if unfenced != nil && !l.Withdrawn {
		cutErr := r.disconnect(l.ID)
		// A container also counts as paused after a freeze that has failed.
		if err := errors.Join(cutErr, r.Fencer.Pause(ctx, l.ID)); err != nil {
			return err
		}
		r.withdraw(ctx, l.ID, unfenced)
		return nil
	}
	if !status.Running {
		return nil
	}
	err := r.disconnect(l.ID)
	if status.Paused {
		return err
	}
	r.Log.Warn("fenced a container, because its lease has expired", "container", l.ID, "standby", l.Standby, "forced",
		l.Yielding)
	return errors.Join(err, r.Fencer.Pause(ctx, l.ID))
}

// withdraw sends a last sync of a container that is disconnected and frozen, and then lets the standby take over.
func (r *Enforcer) withdraw(ctx context.Context, id int, cause error) {
	r.Log.Error("disconnected and froze a container, because its fence cannot be restored", "container", id,
		"error", cause)
	if c := r.Store.State().Container(id); c != nil {
		r.Record(c.NewEvent(cluster.TypeNetworkLost,
			"was disconnected and frozen, because its host cannot restore its fence", cause.Error()))
	}
	ctx, cancel := context.WithTimeout(ctx, lastSyncTimeout)
	defer cancel()
	if _, err := r.SyncNow(ctx, id); err != nil { // the standby decides by its lag
		r.Log.Error("failed to send the last sync of a container without a fence", "container", id, "error", err)
	}
	r.apply(func(h *protocol.Holder, _ time.Duration) {
		if r.unfenced[id] != nil && r.cutOff[id] {
			h.Withdraw(id)
		}
	})
}

// disconnect cuts a container off, unless it may run by now. Only settle calls it and reconnect, so they never overlap.
func (r *Renewer) disconnect(id int) error {
	r.mu.Lock()
	l, held := r.holder.Lease(id)
	if !held || !r.mustStop(l) || r.cutOff[id] {
		r.mu.Unlock()
		return nil
	}
	r.cutOff[id] = false
	r.mu.Unlock()
	if err := r.Fencer.Disconnect(id); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cutOff[id] = true
	r.notify()
	return nil
}

// reconnect also undoes the disconnection by an earlier agent.
func (r *Renewer) reconnect(id int) error {
	r.mu.Lock()
	_, cutOff := r.cutOff[id]
	if cutOff {
		r.cutOff[id] = false
	}
	r.mu.Unlock()
	if err := r.Fencer.Reconnect(id); err != nil || !cutOff {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.cutOff, id)
	r.notify()
	return nil
}
