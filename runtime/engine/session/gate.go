package session

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

// gateTimeout bounds how long a freeze waits for session operations in progress.
const gateTimeout = 5 * time.Second

// gates holds the gate of each container, by CTID.
type gates struct {
	mu sync.Mutex
	by map[int]*gate
}

// of returns a container's gate.
func (g *gates) of(id int) *gate {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.by == nil {
		g.by = map[int]*gate{}
	}
	if g.by[id] == nil {
		g.by[id] = &gate{
			changed: make(chan struct{}), files: map[*os.File]bool{}, attached: map[string]bool{},
			detachedSince: map[string]time.Time{},
		}
	}
	return g.by[id]
}

// leave is called when a container no longer runs here. If its gate was closed, the container may resume elsewhere from
// a checkpoint, so its sessions get runtime.ErrMoved.
func (g *gates) leave(id int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if gate := g.by[id]; gate != nil && gate.leave() {
		delete(g.by, id)
	}
}

// gate pauses the sessions of a container during a checkpoint. Otherwise data that is read from or written to a pipe at
// that time would be duplicated or lost.
type gate struct {
	mu            sync.Mutex
	closed        bool
	left          bool
	active        int
	changed       chan struct{}     // closed at every change
	files         map[*os.File]bool // their reads and writes are interrupted when the gate closes
	attached      map[string]bool   // sessions that have a client on this host
	detachedSince map[string]time.Time
	emptyAt       int64 // CPU time at which there were no sessions; none can appear until it changes
}

// enter waits until the gate is open. The caller must call exit when done. It returns runtime.ErrMoved if the container
// has left.
func (g *gate) enter(ctx context.Context) error {
	for {
		g.mu.Lock()
		if g.left {
			g.mu.Unlock()
			return runtime.ErrMoved
		}
		if !g.closed {
			g.active++
			g.mu.Unlock()
			return nil
		}
		changed := g.changed
		g.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (g *gate) exit() { g.change(func() { g.active-- }) }

// change calls do under the lock and wakes all waiters.
func (g *gate) change(do func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	do()
	close(g.changed)
	g.changed = make(chan struct{})
}

// close blocks new operations and waits for those in progress.
func (g *gate) close(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, gateTimeout)
	defer cancel()
	g.change(func() {
		g.closed = true
		for f := range g.files {
			_ = f.SetDeadline(time.Unix(1, 0)) // the file may have just been closed
		}
	})
	for {
		g.mu.Lock()
		inside := g.active
		changed := g.changed
		g.mu.Unlock()
		if inside == 0 {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("an exec session that is starting or exiting made no progress: %w", ctx.Err())
		}
	}
}

func (g *gate) open() {
	g.change(func() {
		g.closed = false
		for f := range g.files {
			_ = f.SetDeadline(time.Time{})
		}
	})
}

func (g *gate) isClosed() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.closed
}

func (g *gate) leave() (was bool) {
	g.change(func() { g.left = g.closed })
	return g.left
}

// claim marks a session as attached. It returns false if the session already has a client.
func (g *gate) claim(session string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.attached[session] {
		return false
	}
	g.attached[session] = true
	return true
}

// guard registers files whose reads and writes are interrupted when the gate closes.
func (g *gate) guard(files []*os.File) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, f := range files {
		g.files[f] = true
	}
}

// yield undoes claim and guard.
func (g *gate) yield(session string, files ...*os.File) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.attached, session)
	for _, f := range files {
		delete(g.files, f)
	}
}
