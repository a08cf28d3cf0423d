package agenttest

import (
	"context"
	"maps"
	"net/netip"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
)

// fakeFence is the fence of a Engine, and is guarded by its mutex.
type fakeFence struct {
	engine       *Engine
	expiry       map[int]time.Duration
	disconnected map[int]bool
	faults       FenceFaults
}

// FenceFaults says what is wrong with all fences of a host.
type FenceFaults struct {
	Open                       bool  // they drop nothing
	Restore, Disconnect, Pause error // the results of these calls
}

// BreakFences replaces the faults of the fences.
func (e *Engine) BreakFences(faults FenceFaults) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.fence.faults = faults
}

func (f *fakeFence) Restore() map[int]error {
	f.engine.mu.Lock()
	defer f.engine.mu.Unlock()
	lost := map[int]error{}
	if f.faults.Restore != nil {
		for id := range f.expiry {
			lost[id] = f.faults.Restore
		}
	}
	return lost
}

func (f *fakeFence) Disconnect(id int) error {
	f.engine.mu.Lock()
	defer f.engine.mu.Unlock()
	if f.faults.Disconnect == nil {
		f.disconnected[id] = true
	}
	return f.faults.Disconnect
}

func (f *fakeFence) Reconnect(id int) error {
	f.engine.mu.Lock()
	defer f.engine.mu.Unlock()
	if f.disconnected[id] && f.faults.Restore != nil {
		return f.faults.Restore
	}
	delete(f.disconnected, id)
	return nil
}

func (f *fakeFence) Lease(expiry map[int]time.Duration) error {
	f.engine.mu.Lock()
	defer f.engine.mu.Unlock()
	maps.Copy(f.expiry, expiry)
	return nil
}

func (f *fakeFence) Leases() (map[int]time.Duration, error) {
	f.engine.mu.Lock()
	defer f.engine.mu.Unlock()
	return maps.Clone(f.expiry), nil
}

func (f *fakeFence) Release(id int) error {
	f.engine.mu.Lock()
	defer f.engine.mu.Unlock()
	delete(f.expiry, id)
	delete(f.disconnected, id)
	return nil
}

func (f *fakeFence) Pause(_ context.Context, id int) error { return f.setPaused(id, true) }

func (f *fakeFence) Unpause(_ context.Context, s runtime.Spec) error { return f.setPaused(s.ID, false) }

func (f *fakeFence) setPaused(id int, paused bool) error {
	f.engine.mu.Lock()
	defer f.engine.mu.Unlock()
	if paused && f.faults.Pause != nil {
		return f.faults.Pause
	}
	if c := f.engine.cts[id]; c != nil {
		c.paused = paused
	}
	return nil
}

// fakeFloating is a host that can hold any floating address, and has no connections.
type fakeFloating struct{}

func (fakeFloating) Addresses() ([]netip.Addr, error)                  { return nil, nil }
func (fakeFloating) Probe(context.Context, netip.Addr) (string, error) { return "", nil }
func (fakeFloating) Check([]netip.Addr) error                          { return nil }
func (fakeFloating) Lease([]netip.Addr, time.Duration) error           { return nil }
func (fakeFloating) Raise([]netip.Addr) error                          { return nil }
func (fakeFloating) Lower([]netip.Addr) error                          { return nil }
func (fakeFloating) Flows([]netip.Addr, bool) ([]byte, error)          { return []byte{}, nil }
func (fakeFloating) SetFlows([]netip.Addr, []byte) error               { return nil }
func (fakeFloating) Reset([]netip.Addr) error                          { return nil }
func (fakeFloating) Nudge(int) error                                   { return nil }

// Lease returns the expiry of a container's lease, and whether it has one.
func (e *Engine) Lease(id int) (expiry time.Duration, leased bool) {
	all, _ := e.fence.Leases()
	expiry, leased = all[id]
	return expiry, leased
}

// Sends reports whether a container runs, is connected, and its fence lets its packets out.
func (e *Engine) Sends(id int) bool {
	e.mu.Lock()
	expiry, leased := e.fence.expiry[id]
	fenced := leased && kernel.BootTime() >= expiry && !e.fence.faults.Open
	disconnected := e.fence.disconnected[id]
	e.mu.Unlock()
	return e.Runs(id) && !fenced && !disconnected
}

// IfWritable calls write if a container can write to its disks: it runs, is not fenced, and its disks work. The engine
// is locked meanwhile.
func (e *Engine) IfWritable(id int, write func()) {
	e.with(id, func(c *fakeContainer) {
		expiry, leased := e.fence.expiry[id]
		fenced := leased && kernel.BootTime() >= expiry
		executes := c.running() && !c.paused
		if executes && !fenced && !e.DiskFault.ReadOnly {
			write()
		}
	})
}
