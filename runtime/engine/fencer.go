package engine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// Fencer enforces leases and pauses the containers whose lease has expired. Its calls may overlap with any other.
type Fencer struct {
	runtime.Disconnector
	leases  runtime.Leases
	network runtime.Ports
	oci     runtime.OCI
	freezer *sharedFreezer
}

// Lease calls runtime.Leases.Lease.
func (f *Fencer) Lease(expiry map[int]time.Duration) error { return f.leases.Lease(expiry) }

// Leases calls runtime.Leases.Leases.
func (f *Fencer) Leases() (map[int]time.Duration, error) { return f.leases.Leases() }

// Release calls runtime.Leases.Release.
func (f *Fencer) Release(id int) error { return f.leases.Release(id) }

// Pause freezes a running container until Unpause, or until its processes are killed. It is idempotent.
func (f *Fencer) Pause(ctx context.Context, id int) error {
	st, err := f.oci.Status(id)
	if err == nil && st.Running {
		err = f.freezer.pause(ctx, id)
	}
	if err != nil && !errors.Is(err, runtime.ErrNotFound) { // it may exit at any time
		return fmt.Errorf("failed to pause container %d: %w", id, err)
	}
	return nil
}

// Unpause announces the addresses of a container and ends its pause. It is idempotent.
func (f *Fencer) Unpause(ctx context.Context, s runtime.Spec) error {
	announceOwn(f.oci, f.network, s)
	if err := errors.Join(f.leases.Announce(s.ID, s.NICs), f.freezer.unpause(ctx, s.ID)); err != nil {
		return fmt.Errorf("failed to unpause container %d: %w", s.ID, err)
	}
	return nil
}

// These files in a container's directory tell the next agent who holds the freezer of a paused container.
const (
	fenceMarker     = "fenced"        // only the fence
	fenceHeldMarker = "fenced-frozen" // the fence and an operation
)

// sharedFreezer lets the fence and one operation, such as a migration, share the freezer of a container. The container
// runs only while neither holds it. The methods of runtime.Freezer act for the operation.
type sharedFreezer struct {
	runtime.Cgroups
	guests  stall.Guests
	dir     dataDir
	holders sync.Map // CTID -> *holders
}

// holders says who wants a container frozen.
type holders struct {
	sync.Mutex // held while the freezer changes, which takes long if a process waits for the disk
	fence      atomic.Bool
	operation  atomic.Bool // without fence, false may also mean that an earlier agent froze the container
}

func (f *sharedFreezer) marker(id int, name string) string {
	return filepath.Join(f.dir.container(id), name)
}

func (f *sharedFreezer) holdersOf(id int) *holders {
	known, ok := f.holders.Load(id)
	if !ok {
		h := new(holders)
		h.operation.Store(exists(f.marker(id, fenceHeldMarker)))
		h.fence.Store(h.operation.Load() || exists(f.marker(id, fenceMarker)))
		known, _ = f.holders.LoadOrStore(id, h)
	}
	return known.(*holders)
}

// lock returns the locked holders of a container.
func (f *sharedFreezer) lock(id int) *holders {
	h := f.holdersOf(id)
	h.Lock()
	return h
}

// set changes the holders. The markers change only during a pause, and in one step.
func (f *sharedFreezer) set(id int, h *holders, fence, operation bool) (err error) {
	names := map[bool]string{false: fenceMarker, true: fenceHeldMarker}
	from := f.marker(id, names[h.operation.Load()])
	to := f.marker(id, names[operation])
	switch {
	case fence && !h.fence.Load():
		err = os.WriteFile(to, nil, 0o600)
	case fence && from != to:
		err = os.Rename(from, to)
	case !fence && h.fence.Load():
		if err = os.Remove(from); errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
	}
	if err == nil {
		h.operation.Store(operation)
		h.fence.Store(fence)
	}
	return err
}

func (f *sharedFreezer) paused(id int) bool { return f.holdersOf(id).fence.Load() }

// freeze freezes the cgroup. A failed freeze thaws it, so the request is then repeated for a paused container.
func (f *sharedFreezer) freeze(ctx context.Context, id int, h *holders) error {
	err := f.Cgroups.Freeze(ctx, id)
	if err != nil && h.fence.Load() {
		return errors.Join(err, f.Cgroups.Hold(id))
	}
	return err
}

func (f *sharedFreezer) pause(ctx context.Context, id int) error {
	h := f.lock(id)
	defer h.Unlock()
	if !h.fence.Load() {
		frozen, err := f.Cgroups.Frozen(id)
		if err != nil {
			return err
		}
		if err := f.set(id, h, true, h.operation.Load() || frozen); err != nil {
			return err
		}
	}
	// CRIU may have thawed the cgroup for the processes that it traces, and must not be disturbed.
	if h.operation.Load() {
		return nil
	}
	return f.freeze(ctx, id, h)
}

func (f *sharedFreezer) unpause(ctx context.Context, id int) error {
	h := f.lock(id)
	defer h.Unlock()
	if h.fence.Load() && !h.operation.Load() {
		if err := f.Cgroups.Thaw(ctx, id); err != nil && !errors.Is(err, runtime.ErrNotFound) {
			return err
		}
	}
	return f.set(id, h, false, h.operation.Load())
}

// Freeze implements runtime.Freezer. Unlike a pause, it gives up with stall.ErrNoProgress.
func (f *sharedFreezer) Freeze(ctx context.Context, id int) error {
	h := f.lock(id)
	defer h.Unlock()
	attempt := func(ctx context.Context) error { return f.freeze(ctx, id, h) }
	if err := stall.Insist(ctx, f.guests, id, "the freeze", attempt); err != nil {
		return err
	}
	return f.set(id, h, h.fence.Load(), true)
}

// Hold implements runtime.Freezer.
func (f *sharedFreezer) Hold(id int) error {
	h := f.lock(id)
	defer h.Unlock()
	if err := f.Cgroups.Hold(id); err != nil {
		return err
	}
	return f.set(id, h, h.fence.Load(), true)
}

// Thaw implements runtime.Freezer.
func (f *sharedFreezer) Thaw(ctx context.Context, id int) error {
	return f.thawWith(id, func() error { return f.Cgroups.Thaw(ctx, id) })
}

// thawWith ends the freeze of an operation. Unless the container is paused, it calls thaw, which must thaw f.Cgroups.
func (f *sharedFreezer) thawWith(id int, thaw func() error) error {
	h := f.lock(id)
	defer h.Unlock()
	if h.fence.Load() {
		thaw = func() error { return f.Cgroups.Hold(id) } // a killed CRIU may have left it thawed
	}
	if err := thaw(); err != nil {
		return err
	}
	return f.set(id, h, h.fence.Load(), false)
}

// Frozen implements runtime.Freezer. A pause alone does not count.
func (f *sharedFreezer) Frozen(id int) (bool, error) {
	if h := f.holdersOf(id); h.fence.Load() && !h.operation.Load() {
		return false, nil
	}
	return f.Cgroups.Frozen(id)
}

// Create implements runtime.Cgroups. Nobody holds a new cgroup, whatever markers a power cut has left.
func (f *sharedFreezer) Create(id int, l runtime.Limits, uid uint32) error {
	h := f.lock(id)
	defer h.Unlock()
	if err := f.set(id, h, false, false); err != nil {
		return err
	}
	return f.Cgroups.Create(id, l, uid)
}

// Remove implements runtime.Cgroups.
func (f *sharedFreezer) Remove(id int) error {
	h := f.lock(id)
	defer h.Unlock()
	if err := f.Cgroups.Remove(id); err != nil {
		return err
	}
	return f.set(id, h, false, false)
}
