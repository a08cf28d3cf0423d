// Package converge keeps the kernel equal to the value of package desired. A request changes the inputs and applies the
// parts that depend on them. The loop applies the parts that another program has changed, with the same steps. Each
// part has its own lock, and the loop takes it only after it has seen a difference.
//
// The one rule for callers: change a kernel object only by changing the inputs, or the loop will undo it.
package converge

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/fence"
	"github.com/vzcluster/vzcluster/runtime/network/filter"
	"github.com/vzcluster/vzcluster/runtime/network/host/desired"
	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/wireguard"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Hooks does the work that package object has no values for.
type Hooks struct {
	// CompareUplink returns a difference if the uplink has addresses, which belong on the bridge.
	CompareUplink func(uplink, bridge string) ([]drift.Difference, error)
	// CreateTap creates and serves a stand-in.
	CreateTap func(name string) error
	// MayConnect must succeed before the loop connects a container.
	MayConnect func() error
	// Reconnected configures the NICs that the loop has made anew, and announces the container's addresses.
	Reconnected func(id int, c desired.Container, plugged bool) error
	// Compared is called for each container with a firewall that the loop has compared. It must not block.
	Compared func(id int)
}

// Kernel holds the writers of the objects that package rtnl does not cover.
type Kernel struct {
	Rules    *filter.Rules
	Steering *filter.Steering
	Fence    *fence.Fence
	Gate     *fence.Gate
	Drops    *fence.Drops
	Tunnel   *wireguard.Tunnel
	Hooks
}

// Host holds the inputs of the desired state. It is safe for concurrent use.
type Host struct {
	kernel  Kernel
	records records
	log     *slog.Logger
	locks   wait.Locks[desired.ID] // by lockKey
	pending pending
	tables  atomic.Pointer[filter.Host] // the last that were written; nil after a failure

	inputs    atomic.Pointer[desired.Inputs] // without Facts
	mu        sync.Mutex                     // held while inputs and their records change; guards requested
	requested map[desired.ID]int             // the requests that have yet to apply each part
}

// New returns a host with the records that earlier agents have left in dir since the boot. It changes nothing before
// Attach. With an empty dir, it keeps no records.
func New(k Kernel, dir string, log *slog.Logger) *Host {
	h := &Host{kernel: k, records: openRecords(dir, log), log: log, requested: map[desired.ID]int{}}
	h.pending.wake = make(chan struct{}, 1)
	h.inputs.Store(h.records.load())
	return h
}

// Inputs returns the current inputs, which the caller must not change.
func (h *Host) Inputs() *desired.Inputs { return h.inputs.Load() }

// edit changes a copy of the inputs, and publishes it.
func (h *Host) edit(change func(*desired.Inputs)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	old := h.Inputs()
	in := *old
	change(&in)
	if !reflect.DeepEqual(old.Owned, in.Owned) {
		h.records.save(ownedRecord, in.Owned)
	}
	h.inputs.Store(&in)
}

// lockKey is the same for an overlay with and without encryption.
func lockKey(id desired.ID) desired.ID {
	id.Segment.Encrypted = false
	id.Segment.MTU = 0
	return id
}

func (h *Host) lock(id desired.ID) (unlock func()) { return h.locks.Lock(lockKey(id)) }

// beginRequest tells the loop that the differences in some parts are no repairs, until the result is called.
func (h *Host) beginRequest(parts []desired.ID) (done func()) {
	count := func(n int) {
		h.mu.Lock()
		defer h.mu.Unlock()
		for _, id := range parts {
			h.requested[lockKey(id)] += n
		}
		maps.DeleteFunc(h.requested, func(_ desired.ID, n int) bool { return n == 0 })
	}
	count(1)
	return func() { count(-1) }
}

func (h *Host) isRequested(id desired.ID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.requested[lockKey(id)] > 0
}

// Request changes the inputs, and applies the parts that depend on the change. It continues after a failure.
func (h *Host) Request(change func(*desired.Inputs), parts ...desired.ID) error {
	defer h.beginRequest(parts)()
	h.edit(change)
	return h.Apply(parts...)
}

// Apply makes parts as desired. It continues after a failure.
func (h *Host) Apply(parts ...desired.ID) (err error) {
	for _, id := range parts {
		unlock := h.lock(id)
		err = errors.Join(err, h.applyLocked(id, forRequest))
		unlock()
	}
	return err
}

func (h *Host) applyLocked(id desired.ID, p purpose) (err error) {
	for _, o := range h.converge(id, p) {
		if o.Err != nil {
			err = errors.Join(err, fmt.Errorf("cannot set up %s: %w", o.Object, o.Err))
		}
	}
	if err != nil && id.Kind != desired.Tables { // the loop tries again, and reports a lasting failure
		h.pending.add(func(s *scope) { s.include(id) })
	}
	return err
}

// SetRoutes applies the routes of the cluster.
func (h *Host) SetRoutes(r runtime.Routes) error {
	old := h.Inputs()
	next := *old
	next.Routes = &r
	parts := slices.DeleteFunc(next.Shared(), func(id desired.ID) bool { return id.Kind == desired.MainBridge })
	for id, c := range old.Containers {
		if c.Diverted && old.IsRemote(id) { // its stand-in may get the frames now
			parts = append(parts, desired.ID{Kind: desired.Ports, Container: id})
		}
	}
	defer h.beginRequest(parts)()
	h.edit(func(in *desired.Inputs) { in.Routes = &r })

	// A migrated container misses frames until the overlays follow it, so they also come first.
	for _, id := range parts {
		if id.Kind == desired.RemoteNICs && !reflect.DeepEqual(remoteNICs(old, id), remoteNICs(&next, id)) {
			_ = h.Apply(id) // an overlay that is not complete yet gets its entries in their turn
		}
	}
	defer h.removeLeftovers()
	err := h.kernel.Steering.SetRoutes(r)
	return errors.Join(err, h.Apply(parts...))
}

func remoteNICs(in *desired.Inputs, id desired.ID) []runtime.RemoteNIC {
	if in.Routes == nil {
		return nil
	}
	return in.Routes.Overlays[id.Segment.VNI]
}

// Resume writes the shared rules, and takes over those of the containers that earlier agents have recorded.
func (h *Host) Resume() error {
	if err := h.Apply(desired.ID{Kind: desired.Tables}); err != nil {
		return err
	}
	for id := range h.Inputs().Containers {
		c := h.Lock(id)
		if !c.Unknown {
			err := errors.Join(h.kernel.Rules.ResumePorts(id, c.NICs), h.kernel.Steering.SetPresent(id, c.NICs))
			if err != nil { // the loop reports a lasting failure
				h.log.Warn("failed to restore the rules of a container", "container", id, "error", err)
			}
		}
		c.Unlock()
	}
	return nil
}

// SetRaised adds floating addresses to their interfaces, or removes them. An address that is raised already is left to
// the loop, so that its loss is reported.
func (h *Host) SetRaised(addresses []netip.Addr, raised bool) error {
	isLowered := func(a netip.Addr) bool { return !h.Inputs().Raised[a] }
	if raised && !slices.ContainsFunc(addresses, isLowered) {
		return nil
	}
	id := desired.ID{Kind: desired.Floating}
	defer h.lock(id)()
	h.edit(func(in *desired.Inputs) {
		in.Raised = maps.Collect(maps.All(in.Raised))
		for _, a := range addresses {
			in.Raised[a] = raised
		}
	})
	if raised {
		return h.applyLocked(id, forRequest)
	}
	return h.applyLocked(id, forDisconnection)
}

// Translates reports whether the shared rules cover a floating address.
func (h *Host) Translates(a netip.Addr) bool {
	written := h.tables.Load()
	return written != nil && written.FloatingLANs[a] != ""
}
