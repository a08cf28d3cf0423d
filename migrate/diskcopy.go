package migrate

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate/wire"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/sys/compression"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Before the freeze, the source redials a broken connection and the copy continues. It dials at most maxDials times and
// doubles the delay each time.
const (
	maxDials   = 6
	firstDelay = 200 * time.Millisecond
)

// copyDisks greets the target and copies the disks while the container runs.
func (m *outgoing) copyDisks(ctx context.Context) error {
	pause := wait.Backoff{First: firstDelay, Max: firstDelay << maxDials}
	for {
		err := m.tryCopy(ctx)
		var lost *wire.ConnError
		var remote *wire.RemoteError
		// After a redial, the target may refuse only because it still holds the old connection.
		refusedRedial := m.dials > 1 && errors.As(err, &remote)
		again := errors.As(err, &lost) || refusedRedial
		if err == nil || !again || m.dials >= maxDials {
			return err
		}

		m.Log.Warn("migration connection failed, reconnecting", "operation", m.op.ID, "container", m.op.Container,
			"error", err)
		m.disconnect()
		if m.s != nil {
			m.sent += m.s.Sent()
			m.s = nil
		}
		if wait.Sleep(ctx, pause.Next()) != nil {
			return err
		}
	}
}

func (m *outgoing) tryCopy(ctx context.Context) error {
	if err := m.Hook.at(FailpointSourceHello, m.op.ID); err != nil {
		return err
	}
	// With very many descriptors, this takes longer than the target waits on a new connection.
	source, err := m.describe()
	if err != nil {
		return err
	}
	if m.s == nil { // the connection broke
		if err := m.dial(ctx); err != nil {
			return err
		}
	}
	if err := m.hello(ctx, source); err != nil {
		return err
	}
	m.clock.lap("hello")
	if m.disksLast {
		return nil
	}
	return m.sendDisks(ctx)
}

// staleMemory is the time after which the memory rounds are repeated, because the container has written since.
const staleMemory = time.Second

// copyDisksLast copies the disks after the memory, if copyDisks has left them out.
func (m *outgoing) copyDisksLast(ctx context.Context) error {
	if !m.disksLast {
		return nil
	}
	began := time.Now()
	if err := m.sendDisks(ctx); err != nil || time.Since(began) < staleMemory {
		return err
	}
	return m.memoryRounds(ctx, 1)
}

// sendDisks sends what the target lacks of the disks and snapshots.
func (m *outgoing) sendDisks(ctx context.Context) error {
	if err := m.openDisks(ctx); err != nil {
		return err
	}
	if err := m.Hook.at(FailpointSourceCopy, m.op.ID); err != nil {
		return err
	}
	if err := m.sendSnapshots(ctx); err != nil {
		return err
	}
	if err := m.copyWhileRunning(ctx); err != nil {
		return err
	}
	m.clock.lap("copy")
	return nil
}

func (m *outgoing) dial(ctx context.Context) error {
	m.dials++
	conn, err := m.Dial(ctx, m.op.To)
	if err != nil {
		return &wire.ConnError{What: "failed to reach host " + m.op.To, Err: err}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.conn = conn
	m.s = wire.New(conn)
	m.s.OnSend = m.progress.sent
	if ctx.Err() != nil {
		conn.Close()
	}
	return nil
}

// Unthrottler is a rate-limited connection whose limit can be lifted.
type Unthrottler interface{ Unthrottle() }

// minThrottled is the delay from which a rate limit counts as slower than the link.
const minThrottled = 100 * time.Millisecond

// unthrottle lifts the rate limit during the downtime, and tells the compression. A container that was not running has
// no downtime.
func (m *outgoing) unthrottle() {
	if !m.running || m.frozen.IsZero() {
		return
	}
	if c, ok := m.conn.(Unthrottler); ok {
		c.Unthrottle()
	}
	wasLimited := m.throttledTime() > minThrottled
	m.s.Hurry(wasLimited)
}

// disconnect closes the connection, if there is one.
func (m *outgoing) disconnect() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.conn != nil {
		m.conn.Close()
	}
}

// describe returns what the target must know about this host and the container, or nil without a Describe.
func (m *outgoing) describe() (*SourceInfo, error) {
	if m.Describe == nil {
		return nil, nil
	}
	offer, err := m.Describe(m.spec.ID, m.live)
	if err != nil {
		return nil, err
	}
	offer.PostCopy = m.postCopy
	m.need = offer.Need
	return &offer, nil
}

// hello announces the operation, and learns what the target has of the container.
func (m *outgoing) hello(ctx context.Context, source *SourceInfo) (err error) {
	msg := helloMsg{Level: cluster.CurrentLevel, Format: compression.Version, Operation: m.op.ID, Source: source}
	if shared, _ := m.Host.sharedDisks(m.op); shared.Layer == "" { // otherwise no host has a cached copy
		msg.Snapshots = m.Host.fingerprintSnapshots(m.Host.savedDir(m.spec.ID))
	}
	m.progress.stage(0, "checking %s", m.op.To)
	if err := m.s.Send(msgHello, msg); err != nil {
		return err
	}
	defer stall.Exempt(ctx)() // the target may fetch a template, and reports no progress
	ready, err := m.waitReady()
	if err != nil {
		return err
	}
	if err := compression.CheckPeer(m.op.From, m.op.To, ready.Format); err != nil {
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	m.s.Compress()
	m.unthrottle()
	m.sameDevices = ready.KeepsIdentity
	m.disksLast = ready.Standby && m.live
	m.keptSnapshots = ready.Snapshots
	m.needsBase = len(ready.Snapshots) < len(msg.Snapshots)
	return nil
}

// openDisks opens the disks on both hosts, and learns which blocks the target already has.
func (m *outgoing) openDisks(ctx context.Context) (err error) {
	m.closeDisks() // left open by a broken connection
	// Read creates a missing disk, so it must follow Describe, which refuses a container that has lost one.
	if m.disks, err = m.Copy.Read(m.spec, m.op.Volumes); err != nil {
		return err
	}
	if m.shared, err = m.Host.sharedDisks(m.op); err != nil {
		return err
	}
	var maps bytes.Buffer // they must be older than the target's clones
	if err := m.disks.Offer(&maps, m.needsBase); err != nil {
		return err
	}
	for _, disk := range clonedDisks(m.op, m.shared) {
		if err := m.disks.SkipHistory(disk); err != nil {
			return err
		}
	}
	if err := m.s.Send(msgDisks, disksMsg{Sizes: m.disks.Sizes(), Shared: m.shared}); err != nil {
		return err
	}
	defer stall.Exempt(ctx)() // the target may read large disks, and reports no progress
	if err := m.exchangeMaps(&maps); !errors.Is(err, blockcopy.ErrMapsWrong) {
		return err
	}

	m.Log.Warn("found an unrecorded difference in a copy of a disk; comparing all of it", "container", m.spec.ID,
		"target", m.op.To)
	if m.Mismatch != nil {
		m.Mismatch(m.op)
	}
	if err := m.disks.Offer(&maps, true); err != nil {
		return err
	}
	if err := m.s.Send(msgMaps, struct{}{}); err != nil {
		return err
	}
	return m.exchangeMaps(&maps)
}

// exchangeMaps sends an offer, and reads the target's answer.
func (m *outgoing) exchangeMaps(maps *bytes.Buffer) error {
	offer := m.s.BulkWriter()
	if _, err := maps.WriteTo(offer); err != nil {
		return err
	}
	if err := offer.Close(); err != nil {
		return err
	}
	in := m.s.BulkReader()
	count := &countingReader{r: in}
	learned := m.disks.Learn(count)
	if learned != nil && !errors.Is(learned, blockcopy.ErrMapsWrong) {
		return learned
	}
	m.sent += count.n
	if err := in.Drain(); err != nil {
		return err
	}
	return learned
}

func (m *outgoing) closeDisks() {
	if m.disks == nil {
		return
	}
	if err := m.disks.Close(); err != nil {
		m.Log.Warn("failed to close the disks of a container", "container", m.spec.ID, "error", err)
	}
	m.disks = nil
}

// waitReady waits until the target is ready to receive the disks.
func (m *outgoing) waitReady() (ready readyMsg, err error) {
	for {
		k, body, err := m.s.Receive()
		if err != nil {
			return ready, err
		}
		var fetch fetchMsg
		if k != msgFetch {
			return ready, m.s.Decode(k, body, msgReady, &ready, m.op.To)
		}
		if err := m.s.Decode(k, body, msgFetch, &fetch, m.op.To); err != nil {
			return ready, err
		}
		m.progress.stage(0, "fetching the template on %s, %s", m.op.To, cluster.Bytes(fetch.Size))
	}
}

// pass sends what has changed on the disks since the previous pass. In the last one the container is frozen.
func (m *outgoing) pass(ctx context.Context, last bool) (int64, error) {
	if err := m.s.Send(msgPass, passMsg{last}); err != nil {
		return 0, err
	}
	w := m.s.BulkWriter()
	n, err := m.disks.Send(ctx, w, last)
	if err != nil {
		return 0, fmt.Errorf("failed to copy the disks of container %d: %w", m.spec.ID, err)
	}
	if err := w.Close(); err != nil || last {
		return n, err
	}
	return n, m.s.Expect(msgPassDone, nil, m.op.To)
}

func (m *outgoing) copyWhileRunning(ctx context.Context) error {
	if m.op.Mode == cluster.ModeOffline { // stop the container before the copy
		if err := m.freeze(ctx); err != nil {
			return err
		}
	}
	for i := range maxPasses {
		total := int64(0) // the size of later passes is unknown
		if i == 0 {
			total = m.need.Disk - m.need.Saved
		}
		m.progress.stage(total, "copying the layer%s", nth("pass", i))
		if n, err := m.pass(ctx, false); err != nil || n < smallDelta {
			return err
		}
	}
	return nil
}

// catchUp sends what a live container has written while its memory was copied, so that little is left for the downtime.
func (m *outgoing) catchUp(ctx context.Context) error {
	for i := 0; m.live && i < maxPasses; i++ {
		if n, err := m.pass(ctx, false); err != nil || n < smallDelta {
			return err
		}
	}
	return nil
}

// leave removes the committed container from this host. It caches the layer if possible, because the container may
// return.
func (m *outgoing) leave(ctx context.Context) {
	m.closeDisks()
	if m.shared.Layer == "" {
		m.Host.sealSnapshots(m.Host.savedDir(m.spec.ID))
	}
	if err := remove(ctx, m.Host, m.Cache, m.spec.ID); err != nil {
		m.Log.Error("failed to remove the source's copy", "container", m.spec.ID, "error", err)
	}
}

// loadCached takes the container's layer from the cache, and decides which device numbers it gets.
func (a *incoming) loadCached(hello helloMsg) {
	if hello.Source != nil && hello.Source.Live {
		a.spec.Identity = hello.Source.Need.Identity.ForMigration(kernel.BootID())
	}
	if a.Cache == nil {
		return
	}
	if err := a.Cache.Uncache(a.spec.ID); err != nil {
		a.Log.Warn("failed to reuse a cached copy, copying the disks in full", "container", a.spec.ID, "error", err)
	}
}

// sendReady tells the source to start, and which of its snapshots it can skip.
func (a *incoming) sendReady(offered fingerprints) error {
	unusable := func(name, _ string) bool { return a.ResendSnapshots || a.Host.isMisplaced(a.spec, name) }
	maps.DeleteFunc(offered, unusable)
	kept, err := a.Host.keepSealedSnapshots(a.Host.savedDir(a.spec.ID), offered)
	if err != nil {
		return fmt.Errorf("failed to remove the outdated snapshots of container %d: %w", a.spec.ID, err)
	}
	a.snapshotsChecked = true
	ready := readyMsg{
		Format: compression.Version, KeepsIdentity: a.spec.Identity != nil, Snapshots: kept, Standby: a.isStandby,
	}
	if err := a.s.Send(msgReady, ready); err != nil {
		return err
	}
	a.s.Decompress()
	return nil
}

// openDisks opens the disks, and tells the source which blocks it can skip.
func (a *incoming) openDisks(ctx context.Context, body []byte) (err error) {
	var msg disksMsg
	if err := json.Unmarshal(body, &msg); err != nil {
		return fmt.Errorf("failed to decode a message from %s: %w", a.peer, err)
	}
	if a.disks != nil {
		return fmt.Errorf("host %s sent unexpected message %d", a.peer, msgDisks)
	}
	hasClones := len(msg.Shared.All()) > 0
	if hasClones {
		if a.Host.Clones == nil {
			return errors.New("this host has no shared storage pool")
		}
		if err := a.Host.Clones.Clone(ctx, a.op, msg.Shared); err != nil {
			return err
		}
	}
	if a.isStandby && !hasClones { // an abort could not give the standby copy its images back
		if a.giveBack, err = a.Borrow(ctx, a.spec.ID, a.op.Volumes); err != nil {
			return fmt.Errorf("failed to take the standby copy of container %d: %w", a.spec.ID, err)
		}
	}
	if err := a.Hook.at(FailpointTargetDisks, a.op.ID); err != nil {
		return err
	}
	if a.disks, err = a.Copy.Write(a.spec, a.op.Volumes, msg.Sizes); err != nil {
		return err
	}
	if a.giveBack != nil {
		if err := a.disks.AllowUndo(a.Dir); err != nil {
			return fmt.Errorf("failed to protect the standby copy of container %d: %w", a.spec.ID, err)
		}
	}
	if err := a.readOffer(ctx); err != nil {
		return err
	}
	for _, disk := range clonedDisks(a.op, msg.Shared) {
		if err := a.disks.AssumeOffered(disk); err != nil {
			return err
		}
	}
	if err := a.Host.announce(ctx, a.op); err != nil {
		return err
	}
	return a.sendChecksums(ctx)
}

// answerAgain repeats the exchange of maps.
func (a *incoming) answerAgain(ctx context.Context) error {
	if a.disks == nil || a.torn { // a pass has begun
		return fmt.Errorf("host %s sent unexpected message %d", a.peer, msgMaps)
	}
	if err := a.readOffer(ctx); err != nil {
		return err
	}
	return a.sendChecksums(ctx)
}

func (a *incoming) readOffer(ctx context.Context) error {
	offer := a.s.BulkReader()
	if err := a.disks.Consider(ctx, offer); err != nil {
		return err
	}
	return offer.Drain()
}

func (a *incoming) sendChecksums(ctx context.Context) error {
	w := a.s.BulkWriter()
	if err := a.disks.Checksums(ctx, w); err != nil {
		return fmt.Errorf("failed to read the disks of container %d: %w", a.spec.ID, err)
	}
	return w.Close()
}

// repairBorrowed gives a borrowed standby copy the state of one instant again, after a failure: that of the last pass
// if it is complete, and otherwise that of the last sync. The source may be lost, and then this is the only copy.
func (a *incoming) repairBorrowed(syncErr error) {
	if a.giveBack == nil || !a.torn {
		return
	}
	err := syncErr
	if !a.copied {
		err = a.disks.Undo()
	} else if err == nil {
		err = a.sync()
	}
	if a.torn = err != nil; a.torn {
		a.Log.Warn("failed to restore a standby copy; it needs a new sync", "container", a.spec.ID, "error", err)
	}
}

func (a *incoming) closeDisks() {
	if a.disks == nil {
		return
	}
	if err := a.disks.Close(); err != nil {
		a.Log.Warn("failed to close the disks of a container", "container", a.spec.ID, "error", err)
	}
	a.disks = nil
}

// receivePass applies one pass of the source.
func (a *incoming) receivePass(ctx context.Context, body []byte) error {
	var msg passMsg
	if err := json.Unmarshal(body, &msg); err != nil {
		return fmt.Errorf("failed to decode a message from %s: %w", a.peer, err)
	}
	if a.disks == nil || a.copied { // the disks may be mounted
		return fmt.Errorf("host %s sent unexpected message %d", a.peer, msgPass)
	}
	point := FailpointTargetCopy
	if msg.Last {
		point = FailpointTargetDelta
		a.clock.lap("copy")
	}
	if err := a.Hook.at(point, a.op.ID); err != nil {
		return err
	}
	a.torn = true
	in := a.s.BulkReader()
	_, err := a.disks.Receive(ctx, in)
	if err == nil {
		err = in.Drain()
	}
	// This leaves little to sync during the downtime.
	syncEarly := a.prepared() || a.op.Mode == cluster.ModeNearLive
	if err == nil && !msg.Last && syncEarly {
		err = a.sync()
	}
	if err != nil {
		return fmt.Errorf("failed to receive the disks of container %d: %w", a.spec.ID, err)
	}
	if !msg.Last {
		return a.s.Send(msgPassDone, struct{}{})
	}
	a.copied = true
	if err := a.disks.Release(); err != nil {
		return err
	}
	if a.prepared() { // otherwise takeOver syncs the disks
		a.root.Go(func() error { _, err := a.Host.Root(ctx, a.spec); return err })
		a.synced.Go(a.sync)
	}
	return nil
}

// countingReader counts the bytes read.
type countingReader struct {
	r io.Reader
	n int64
}

func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.n += int64(n)
	return n, err
}
