package session

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

// gateTime is how long what exec is doing right now may take when a container is about to be frozen.
const gateTime = 5 * time.Second

// gates are those of this host's containers, by CTID.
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
		g.by[id] = &gate{changed: make(chan struct{}), files: map[*os.File]bool{}, attached: map[string]bool{}, userless: map[string]time.Time{}}
	}
	return g.by[id]
}

// leave ends the gate of a container that has ended here. If it was shut the container may go on elsewhere, from what was
// written down: its sessions are told so.
func (g *gates) leave(id int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if gate := g.by[id]; gate != nil && gate.leave() {
		delete(g.by, id)
	}
}

// gate keeps the sessions of a container from doing anything while it is written down: what is read from a pipe or
// written to it then would happen twice, or not at all.
type gate struct {
	mu       sync.Mutex
	shut     bool
	left     bool
	inside   int
	changed  chan struct{}     // closed at every change
	files    map[*os.File]bool // whose reads and writes are cut short when it shuts
	attached map[string]bool   // sessions that somebody here takes care of
	userless map[string]time.Time
	alone    int64 // CPU time at which the container had no sessions; it has none until it computes again
}

// enter returns when something may be done, until exit; runtime.ErrMoved when it must be done elsewhere.
func (g *gate) enter(ctx context.Context) error {
	for {
		g.mu.Lock()
		if g.left {
			g.mu.Unlock()
			return runtime.ErrMoved
		}
		if !g.shut {
			g.inside++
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

func (g *gate) exit() { g.change(func() { g.inside-- }) }

// change does something and tells those who wait.
func (g *gate) change(do func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	do()
	close(g.changed)
	g.changed = make(chan struct{})
}

// close lets nobody in any more and returns when nobody is inside.
func (g *gate) close(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, gateTime)
	defer cancel()
	g.change(func() {
		g.shut = true
		for f := range g.files {
			_ = f.SetDeadline(time.Unix(1, 0)) // a file that was just closed
		}
	})
	for {
		g.mu.Lock()
		inside, changed := g.inside, g.changed
		g.mu.Unlock()
		if inside == 0 {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("a command that exec begins or ends does not get on: %w", ctx.Err())
		}
	}
}

func (g *gate) open() {
	g.change(func() {
		g.shut = false
		for f := range g.files {
			_ = f.SetDeadline(time.Time{})
		}
	})
}

func (g *gate) isShut() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.shut
}

func (g *gate) leave() (was bool) {
	g.change(func() { g.left = g.shut })
	return g.left
}

// claim notes that somebody here takes care of a session; false: another one does.
func (g *gate) claim(session string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.attached[session] {
		return false
	}
	g.attached[session] = true
	return true
}

// guard has reads and writes of files cut short when the gate shuts.
func (g *gate) guard(files []*os.File) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, f := range files {
		g.files[f] = true
	}
}

// yield is the end of claim and guard.
func (g *gate) yield(session string, files ...*os.File) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.attached, session)
	for _, f := range files {
		delete(g.files, f)
	}
}
