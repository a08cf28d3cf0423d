// Package lock has one lock for each container of this host, and knows who holds it and why. It keeps the reconciler,
// migrations, syncs and requests from working on a container at once. It does not call the runtime.
//
// The one rule for callers: hold the lock while you use the runtime on a container. Fencing is the only exception.
package lock

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Mode is a way to hold the lock. The methods that ask about holders accept a union of modes.
type Mode uint8

// Queued, Step, Migration and Import have one holder each. Root and Disks have many, and can be revoked.
const (
	// Queued is held while the reconciler has work for a container, also between its steps.
	Queued Mode = 1 << iota
	// Step is held for one transition, by the holder of Queued or for a sleep or a wake.
	// Share and Quiesce wait for it.
	Step
	// Migration is held while this host works on a migration, even if its record has ended. A step that finds it leaves
	// the container alone.
	Migration
	// Import is held, together with Root, while a container receives its first files.
	Import
	// Root keeps the root file system and the processes in place. It is revoked before a start, a stop or a migration.
	Root
	// Disks keeps the disk images in place. It outlasts a stop, a snapshot and the copy of a migration, and is revoked
	// before the images are resized, replaced or deleted.
	Disks
)

// Table holds the locks of a host. All exported fields must be set. It is safe for concurrent use.
type Table struct {
	Host  string
	State func() *state.State // returns the replica
	Log   *slog.Logger

	shuttingDown atomic.Bool

	mu      sync.Mutex // never held during other work, because fencing needs it
	holders map[int][]*holder

	volumes        sync.Mutex // taken before mu
	started, ended int        // counts of the migrations with volumes
}

type holder struct {
	mode     Mode
	why      string
	revoke   context.CancelFunc // nil if it cannot be revoked
	released chan struct{}
}

// Try takes the lock in a mode that has one holder, unless it is held in that mode. It does not wait. Why is a noun
// phrase, such as "a shutdown". Call unlock exactly once.
func (t *Table) Try(id int, mode Mode, why string) (unlock func(), ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.find(id, mode) != nil {
		return nil, false
	}
	return t.add(id, &holder{mode: mode, why: why}), true
}

// Acquire is like Try, but waits for the holder.
func (t *Table) Acquire(ctx context.Context, id int, mode Mode, why string) (unlock func(), _ error) {
	for {
		if unlock, ok := t.Try(id, mode, why); ok {
			return unlock, nil
		}
		if err := await(ctx, id, t.current(id, mode)); err != nil {
			return nil, err
		}
	}
}

// Share takes the lock in the mode Root or Disks, once no step runs. It refuses a container that is not on this host or
// has an operation, and one whose template is no longer that of c. A revocation cancels the returned context. Call
// unlock exactly once.
func (t *Table) Share(ctx context.Context, c *cluster.Container, mode Mode, why string) (
	_ context.Context, unlock func(), _ error,
) {
	t.mu.Lock()
	for step := t.find(c.ID, Step); step != nil; step = t.find(c.ID, Step) {
		t.mu.Unlock()
		if err := await(ctx, c.ID, step); err != nil {
			return nil, nil, err
		}
		t.mu.Lock()
	}
	defer t.mu.Unlock()
	now := t.State().Container(c.ID) // under mu, so that a revocation after a change of the record finds this holder
	available := now != nil && now.Host == t.Host && now.Operation == ""
	delaysShutdown := available && mode == Root && t.ShuttingDown()
	if !available || delaysShutdown {
		return nil, nil, api.Errorf(api.CodeConflict, "try again in a moment",
			"%s is being migrated or is busy with another operation", c.Ref())
	}
	if now.Digest != c.Digest { // the caller would mount the new layer over the old template
		return nil, nil, api.Errorf(api.CodeConflict, "try again", "%s got another template during the request",
			c.Ref())
	}
	ctx, cancel := context.WithCancel(ctx)
	return ctx, t.add(c.ID, &holder{mode: mode, why: why, revoke: cancel}), nil
}

// Revoke cancels the current holders in the modes Root, Disks or both, and waits until they have unlocked.
func (t *Table) Revoke(ctx context.Context, id int, modes Mode) error {
	holders := t.current(id, modes)
	for _, h := range holders {
		h.revoke()
		t.Log.Debug("revoked the lock of a container", "container", id, "holder", h.why)
	}
	return await(ctx, id, holders)
}

// Quiesce waits for the current step and then revokes Root. A caller that holds Migration may then use the runtime.
func (t *Table) Quiesce(ctx context.Context, id int) error {
	if err := t.Await(ctx, id, Step); err != nil {
		return err
	}
	return t.Revoke(ctx, id, Root)
}

// Await waits until the current holders in any of the modes have unlocked.
func (t *Table) Await(ctx context.Context, id int, modes Mode) error {
	return await(ctx, id, t.current(id, modes))
}

// Held reports whether the lock is held in any of the modes.
func (t *Table) Held(id int, modes Mode) bool { return t.current(id, modes) != nil }

// ShutDown refuses Root from now on.
func (t *Table) ShutDown() { t.shuttingDown.Store(true) }

// ShuttingDown reports whether ShutDown was called. A step must then do nothing.
func (t *Table) ShuttingDown() bool { return t.shuttingDown.Load() }

// Migrate is Try for the mode Migration. One migration at a time holds it, so that an earlier one cannot thaw what a
// later one has frozen.
func (t *Table) Migrate(op *cluster.Operation) (unlock func(), ok bool) {
	t.volumes.Lock()
	defer t.volumes.Unlock()
	release, ok := t.Try(op.Container, Migration, "migration "+op.ID)
	if !ok || len(op.Volumes) == 0 {
		return release, ok
	}
	t.started++
	return func() {
		t.volumes.Lock()
		defer t.volumes.Unlock()
		t.ended++
		release()
	}, true
}

// WatchVolumes returns a function that calls do only if no migration with volumes has held a lock since WatchVolumes
// was called, and reports whether it did. Migrate waits while do runs.
func (t *Table) WatchVolumes() func(do func()) bool {
	t.volumes.Lock()
	defer t.volumes.Unlock()
	ended := t.ended
	return func(do func()) bool {
		t.volumes.Lock()
		defer t.volumes.Unlock()
		if t.started != ended {
			return false
		}
		do()
		return true
	}
}

func (t *Table) current(id int, modes Mode) []*holder {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.find(id, modes)
}

// find needs mu.
func (t *Table) find(id int, modes Mode) (found []*holder) {
	for _, h := range t.holders[id] {
		if h.mode&modes != 0 {
			found = append(found, h)
		}
	}
	return found
}

// add needs mu.
func (t *Table) add(id int, h *holder) (unlock func()) {
	if t.holders == nil {
		t.holders = map[int][]*holder{}
	}
	h.released = make(chan struct{})
	t.holders[id] = append(t.holders[id], h)
	return func() {
		if h.revoke != nil {
			h.revoke()
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		t.holders[id] = slices.DeleteFunc(t.holders[id], func(o *holder) bool { return o == h })
		if len(t.holders[id]) == 0 {
			delete(t.holders, id)
		}
		close(h.released)
	}
}

func await(ctx context.Context, id int, holders []*holder) error {
	for _, h := range holders {
		select {
		case <-h.released:
		case <-ctx.Done():
			return fmt.Errorf("container %d is locked for %s: %w", id, h.why, ctx.Err())
		}
	}
	return nil
}
