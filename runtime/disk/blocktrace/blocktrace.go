// Package blocktrace records which parts of a block device are written. It reads the kernel's tracepoint
// block:block_rq_complete through perf_event_open(2), and checks the result against the device's I/O counters.
// The device mapper has no requests, so for its devices the tracepoint is block:block_bio_complete.
// When events are lost or the kernel has no tracepoints, it reports that anything may have changed.
//
// The one rule for callers: create the Tracker first and read the device afterwards, so that no write is missed.
package blocktrace

import (
	"errors"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// SectorSize is the unit of the block layer, in bytes.
const SectorSize = 512

// Tracker records the writes to one block device. Its methods must not be called concurrently.
type Tracker struct {
	device  uint64
	counted int64 // sectors written according to the device's counter, at the previous call of Changes
	trace   *trace
	reason  error
	mapped  bool // it belongs to the device mapper
	again   bool // an untraced write that was counted before the previous call may have completed only later

	mu       sync.Mutex
	extents  runtime.Extents
	discards runtime.Extents
	merged   int   // length of both after they were last merged
	surplus  int64 // sectors seen in events minus sectors counted by the device
	overflow bool
}

// New starts to record the writes to a device. It fails only if the device has no I/O counters.
func New(device uint64) (*Tracker, error) {
	t, err := NewCounting(device)
	if err != nil {
		return nil, err
	}
	name := "block_rq_complete"
	if t.mapped {
		// The event of a split write covers only one part, and the counters then show the rest as missing. The
		// devices of package mapper split no writes.
		name = "block_bio_complete"
	}
	if t.trace, t.reason = startTrace(name, device, t.drain); t.reason != nil {
		return t, nil
	}
	t.again = false
	t.trace.run()
	// The counter is read again after the trace has started, so that every sector counted from now on has an event.
	if t.counted, _, err = Counters(device); err != nil {
		return nil, errors.Join(err, t.Close())
	}
	return t, nil
}

// NewCounting returns a Tracker that uses no tracepoint: it tells whether the device was written, but not where.
func NewCounting(device uint64) (t *Tracker, err error) {
	t = &Tracker{device: device, reason: errors.New("tracing is switched off")}
	t.mapped = unix.Access(Sysfs(device)+"dm", unix.F_OK) == nil
	t.again = t.mapped
	if err := EnableCounters(device); err != nil {
		return nil, err
	}
	t.counted, _, err = Counters(device)
	return t, err
}

// Untraced returns why the Tracker cannot tell where the device is written, or nil if it can.
func (t *Tracker) Untraced() error { return t.reason }

// Changes returns the writes that have completed since the previous call. If the result has All set, it has no extents.
func (t *Tracker) Changes() (runtime.Changes, error) {
	c, err := t.collect()
	// After a loss, the events that were ahead of the counter are missing too. They belong to this result, because All
	// takes a time that grows with the extents of an image, and the next call may find the container frozen.
	again := c.All && t.trace != nil
	for n := 0; again && err == nil && n < 3; n++ {
		var next runtime.Changes
		next, err = t.collect()
		c.Busy = c.Busy || next.Busy
		again = next.All
	}
	return c, err
}

// collect compares the events with the counter once.
func (t *Tracker) collect() (c runtime.Changes, err error) {
	// The order matters. The kernel emits the event of a write first, then counts it, and ends the request last.
	counted, inFlight, err := Counters(t.device)
	if err != nil {
		return c, err
	}
	written := counted - t.counted
	t.drain()
	explained := false
	if t.mapped && t.trace != nil {
		if explained, err = t.awaitEvents(written); err != nil {
			return c, err
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.surplus -= written
	missing := t.surplus < 0 && !explained
	c = runtime.Changes{Busy: inFlight > 0 || explained, All: t.overflow || missing || t.again}
	if t.mapped && t.trace == nil { // before Linux 6.3, the device mapper counts a write when it starts
		t.again = written > 0 || t.again && inFlight > 0
	}
	if c.All {
		t.surplus = 0
	} else {
		c.Extents = t.extents.Merged()
		c.Unused = t.discards.Merged()
	}
	t.counted = counted
	t.extents = nil
	t.discards = nil
	t.merged = 0
	t.overflow = false
	return c, nil
}

// eventDelay bounds the wait for the event of a write that is no longer in flight.
const eventDelay = 50 * time.Millisecond

// awaitEvents waits for the events of newly counted sectors, because the device mapper counts a write before it emits
// the event. It returns true if some are missing while writes are in flight. A later call of Changes then decides.
func (t *Tracker) awaitEvents(written int64) (pending bool, err error) {
	for deadline := time.Now().Add(eventDelay); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		_, inFlight, err := Counters(t.device)
		if err != nil {
			return false, err
		}
		t.drain()
		t.mu.Lock()
		complete := t.surplus >= written
		t.mu.Unlock()
		if complete || inFlight > 0 {
			return !complete, nil
		}
	}
	return false, nil
}

// drain moves the events from the kernel's buffers to the Tracker.
func (t *Tracker) drain() {
	if t.trace == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	complete := t.trace.read(func(sector, sectors int64, isDiscard bool) {
		e := runtime.Extent{Start: sector * SectorSize, End: (sector + sectors) * SectorSize}
		if isDiscard {
			t.discards = append(t.discards, e)
			return
		}
		t.extents = append(t.extents, e)
		t.surplus += sectors
	})
	t.overflow = t.overflow || !complete
	if len(t.extents)+len(t.discards) > 2*t.merged+4096 { // bounds the memory by the size of the device
		t.extents = t.extents.Merged()
		t.discards = t.discards.Merged()
		t.merged = len(t.extents) + len(t.discards)
	}
}

// Close stops the recording.
func (t *Tracker) Close() error {
	if t.trace != nil {
		t.trace.stop()
		t.trace = nil
	}
	return nil
}
