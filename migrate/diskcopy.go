package migrate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// Before the freeze, the source redials a broken connection and the copy continues. It dials at most maxDials times and
// doubles the delay each time.
const (
	maxDials   = 6
	firstPause = 200 * time.Millisecond
)

// copyDisks greets the target and copies the disks while the container runs.
func (m *move) copyOver(ctx context.Context) error {
	pause := firstPause
	for {
		err := m.tryCopy(ctx)
		var lost *lostError
		var there *remoteError
		// After a redial, the target may refuse only because it still holds the old connection.
		again := errors.As(err, &lost) || m.dialled > 1 && errors.As(err, &there)
		if err == nil || !again || m.dialled >= maxDials {
			return err
		}
		m.Log.Warn("migration connection failed, reconnecting", "operation", m.op.ID, "container", m.op.Container, "error", err)
		m.hangUp()
		if m.s != nil {
			m.s, m.sent = nil, m.s.n
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(pause):
		}
		pause *= 2
	}
}

func (m *move) tryCopy(ctx context.Context) error {
	if err := m.Hook.at(PointSourceHello, m.op.ID); err != nil {
		return err
	}
	if m.s == nil { // the connection broke
		if err := m.dial(ctx); err != nil {
			return err
		}
	}
	if err := m.hello(); err != nil {
		return err
	}
	m.clock.lap("hello")
	if err := m.Hook.at(PointSourceCopy, m.op.ID); err != nil {
		return err
	}
	if err := m.sendSaved(ctx); err != nil {
		return err
	}
	if err := m.copyWhileRunning(ctx); err != nil {
		return err
	}
	m.clock.lap("copy")
	return nil
}

func (m *move) dial(ctx context.Context) error {
	m.dialled++
	conn, err := m.Dial(ctx, m.op.To)
	if err != nil {
		return &lostError{"failed to reach host " + m.op.To, err}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.conn, m.s = conn, newStream(conn)
	m.s.n, m.s.sent = m.sent, m.shown.sent
	m.hurry()
	if ctx.Err() != nil {
		conn.Close()
	}
	return nil
}

// Unthrottler is a rate-limited connection whose limit can be lifted.
type Hurrier interface{ Hurry() }

// unthrottle lifts the rate limit during the downtime. A container that was not running has no downtime.
func (m *move) hurry() {
	if c, is := m.conn.(Hurrier); is && m.running && !m.frozen.IsZero() {
		c.Hurry()
	}
}

// disconnect closes the connection, if there is one.
func (m *move) hangUp() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.conn != nil {
		m.conn.Close()
	}
}

// hello announces the operation and receives the checksums of the blocks that the target already has.
func (m *move) hello() (err error) {
	msg := helloMsg{Version: Version, Operation: m.op.ID}
	if m.Offer != nil {
		offer, err := m.Offer(m.spec.ID, m.live)
		offer.PostCopy = m.postCopy
		if err != nil {
			return err
		}
		msg.Offer, m.need = &offer, offer.Need
	}
	m.closeDisks() // left open by a broken connection
	// Read creates a missing disk, so it must follow Describe, which refuses a container that has lost one.
	if m.disks, err = m.Copy.Read(m.spec, m.op.Volumes); err != nil {
		return err
	}
	msg.Disks = m.disks.Sizes()
	m.shown.stage(0, "checking %s", m.op.To)
	if err := m.s.send(msgHello, msg); err != nil {
		return err
	}
	ready, err := m.ready()
	if err != nil {
		return err
	}
	m.sameDevices = ready.KeepsIdentity
	in := &bulkReader{s: m.s}
	count := &counter{r: in}
	if err := m.disks.Learn(count); err != nil {
		return err
	}
	m.s.n += count.n
	return in.drain()
}

func (m *move) closeDisks() {
	if m.disks == nil {
		return
	}
	if err := m.disks.Close(); err != nil {
		m.Log.Warn("failed to close the disks of a container", "container", m.spec.ID, "error", err)
	}
	m.disks = nil
}

// waitReady waits until the target is ready to receive the disks.
func (m *move) ready() (ready readyMsg, err error) {
	for {
		k, body, err := m.s.receive()
		if err != nil {
			return ready, err
		}
		var fetch fetchMsg
		if k != msgFetch {
			return ready, m.s.is(k, body, msgReady, &ready, m.op.To)
		}
		if err := m.s.is(k, body, msgFetch, &fetch, m.op.To); err != nil {
			return ready, err
		}
		m.shown.stage(0, "fetching the template on %s, %s", m.op.To, cluster.Bytes(fetch.Size))
	}
}

// pass sends what has changed on the disks since the previous pass. In the last one the container is frozen.
func (m *move) pass(ctx context.Context, last bool) (int64, error) {
	if err := m.s.send(msgPass, passMsg{last}); err != nil {
		return 0, err
	}
	w := bulkWriter{m.s}
	n, err := m.disks.Send(ctx, w, last)
	if err != nil {
		return 0, fmt.Errorf("failed to copy the disks of container %d: %w", m.spec.ID, err)
	}
	if err := w.Close(); err != nil || last {
		return n, err
	}
	return n, m.s.expect(msgPassDone, nil, m.op.To)
}

func (m *move) copyWhileRunning(ctx context.Context) error {
	if m.op.Mode == cluster.ModeOffline { // stop the container before the copy
		if err := m.freeze(ctx); err != nil {
			return err
		}
	}
	for i := range maxPasses {
		of := int64(0) // the size of later passes is unknown
		if i == 0 {
			of = m.need.Disk - m.need.Saved
		}
		m.shown.stage(of, "copying the layer%s", nth("pass", i))
		if n, err := m.pass(ctx, false); err != nil || n < smallDelta {
			return err
		}
	}
	return nil
}

// catchUp sends what a live container has written while its memory was copied, so that little is left for the downtime.
func (m *move) catchUp(ctx context.Context) error {
	for i := 0; m.live && i < maxPasses; i++ {
		if n, err := m.pass(ctx, false); err != nil || n < smallDelta {
			return err
		}
	}
	return nil
}

// leave removes the committed container from this host. It caches the layer if possible, because the container may
// return.
func (m *move) leave(ctx context.Context) {
	m.closeDisks()
	memory := m.kept
	m.kept = nil // the cache owns it now
	kept, err := m.Shelf.park(ctx, m.spec.ID, m.op.Volumes, memory)
	if !kept {
		err = errors.Join(err, m.Host.Destroy(ctx, m.spec.ID))
	}
	if err != nil {
		m.Log.Error("failed to remove the source's copy", "container", m.spec.ID, "error", err)
	}
}

// loadCached takes the container's layer and memory from the cache, and decides which device numbers it gets.
func (a *arrival) welcome(hello helloMsg) (err error) {
	if hello.Offer != nil && hello.Offer.Live {
		a.spec.Identity = hello.Offer.Need.Identity.ForMigration(runtime.KernelID())
	}
	if a.kept, err = a.Shelf.unpark(a.spec.ID); !cluster.Alive(a.op.Mode) { // its space was counted as free
		dropKept(a.kept)
		a.kept = nil
	}
	return err
}

// sendReady tells the source to start, and which blocks it can skip.
func (a *arrival) sendReady(ctx context.Context) error {
	if err := a.s.send(msgReady, readyMsg{KeepsIdentity: a.spec.Identity != nil}); err != nil {
		return err
	}
	w := bulkWriter{a.s}
	if err := a.disks.Checksums(ctx, w); err != nil {
		return fmt.Errorf("failed to read the disks of container %d: %w", a.spec.ID, err)
	}
	return w.Close()
}

func (a *arrival) closeDisks() {
	if a.disks == nil {
		return
	}
	if err := a.disks.Close(); err != nil {
		a.Log.Warn("failed to close the disks of a container", "container", a.spec.ID, "error", err)
	}
	a.disks = nil
}

// pass applies one pass of the source.
func (a *arrival) pass(ctx context.Context, body []byte) error {
	var msg passMsg
	if err := json.Unmarshal(body, &msg); err != nil {
		return fmt.Errorf("failed to decode a message from %s: %w", a.peer, err)
	}
	if a.copied { // the disks may be mounted
		return fmt.Errorf("host %s sent unexpected message %d", a.peer, msgPass)
	}
	point := PointTargetCopy
	if msg.Last {
		point = PointTargetDelta
		a.clock.lap("copy")
	}
	if err := a.Hook.at(point, a.op.ID); err != nil {
		return err
	}
	in := &bulkReader{s: a.s}
	n, err := a.disks.Receive(ctx, in)
	if err == nil {
		err = in.drain()
	}
	if err == nil && !msg.Last && a.prepared() { // leaves little to sync during the downtime
		err = a.sync()
	}
	if err != nil {
		return fmt.Errorf("failed to receive the disks of container %d: %w", a.spec.ID, err)
	}
	if !msg.Last {
		return a.s.send(msgPassDone, doneMsg{n})
	}
	a.copied = true
	if err := a.disks.Release(); err != nil {
		return err
	}
	if a.prepared() { // otherwise takeOver syncs the disks
		a.root = begin(func() error { _, err := a.Host.Root(ctx, a.spec); return err })
		a.synced = begin(a.sync)
	}
	return nil
}
