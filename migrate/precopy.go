package migrate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"path/filepath"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/migrate/estimate"
	"github.com/vzcluster/vzcluster/migrate/memory"
	"github.com/vzcluster/vzcluster/runtime"
)

// Memory reads the memory of running processes for one migration. memory.Reader implements it. Without it, memory is
// sent only as checkpoint files.
type Memory interface {
	Round(ctx context.Context, pids []int, visit memory.Visit) error
	// Serve acts as the page server of a dumping CRIU and sends its pages as the last pass.
	Serve(criu io.ReadWriter, send *memory.Sender) error
	// Close ends the tracking of writes. It is too slow for the downtime.
	Close()
}

// PageStore receives the passes of a memory.Sender on the target. memory.Store implements it.
type PageStore interface {
	// StageIn makes the store also write to a stage. Staged returns how many bytes the restore can take from there.
	StageIn(stage runtime.Stage)
	Staged() (int64, error)
	Receive(in io.Reader, last bool) error
	Close() error
}

// Pre-copy rounds repeat until one sends less than smallRest or stops shrinking.
const (
	maxMemoryRounds = 5
	smallRest       = 2 << 20 // bytes
)

// isLastRound takes the bytes that a round and the one before it have sent.
func isLastRound(sent, before int64) bool { return sent < smallRest || sent > before/4*3 }

// precopy holds the state and the measurements of the memory rounds.
type precopy struct {
	Memory
	send      *memory.Sender
	measured  estimate.Memory
	dirtyRate float64 // bytes written per second during the second-to-last round

	sendMu   sync.Mutex    // keeps the last memory pass and the last disk pass from interleaving
	serving  chan struct{} // closed when CRIU has begun to dump the processes
	lastPass chan error    // result of the last pass
}

// copyMemory sends the memory in rounds while the container runs.
func (m *outgoing) copyMemory(ctx context.Context) error { return m.memoryRounds(ctx, 0) }

// memoryRounds sends rounds from the one with the number first. Round 0 has all pages.
func (m *outgoing) memoryRounds(ctx context.Context, first int) error {
	if m.precopy == nil {
		return nil
	}
	before := int64(math.MaxInt64)
	tookBefore := time.Duration(0)
	for i := first; i < maxMemoryRounds; i++ {
		started := time.Now()
		paused := m.throttledTime()
		sentBefore := m.s.Sent()
		total := int64(0)
		if i == 0 {
			total = m.need.RAM
		}
		m.progress.stage(total, "copying the memory%s", nth("round", i))
		if err := m.memoryRound(ctx); err != nil {
			return fmt.Errorf("failed to copy the memory of container %d: %w", m.spec.ID, err)
		}
		s := m.precopy.send.Stats()
		if tookBefore > 0 {
			m.precopy.dirtyRate = float64(s.Bytes) / tookBefore.Seconds()
		}
		tookBefore = time.Since(started)
		round := estimate.Round{
			Read: int64(s.Pages) * memory.PageSize, Sent: s.Bytes, Took: tookBefore - (m.throttledTime() - paused),
			Saved: max(0, s.Bytes-(m.s.Sent()-sentBefore)),
		}
		m.precopy.measured.Last = round
		if i == 0 {
			m.precopy.measured.First = round
			continue
		}
		if isLastRound(s.Bytes, before) {
			break
		}
		before = s.Bytes
	}
	return nil
}

// throttledTime returns how long the rate limit has delayed the connection. The limit does not apply during the
// downtime.
func (m *outgoing) throttledTime() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c, ok := m.conn.(interface{ Paused() time.Duration }); ok {
		return c.Paused()
	}
	return 0
}

func (m *outgoing) memoryRound(ctx context.Context) error {
	pids, err := m.Host.PIDs(m.spec.ID)
	if err != nil {
		return err
	}
	if err := m.s.Send(msgMemory, passMsg{}); err != nil {
		return err
	}
	w := m.s.BulkWriter()
	m.precopy.send.Begin(w, false)
	err = m.precopy.Round(ctx, pids, func(space memory.Space, first uint64, data []byte) error {
		if m.postCopy && space.Shared() {
			return nil // post-copy leaves shared memory in the checkpoint
		}
		return m.precopy.send.Pages(space, first, data, 0)
	})
	if err != nil {
		return err
	}
	if err := w.Close(); err != nil {
		return err
	}
	if err := m.Hook.at(FailpointSourceRound, m.op.ID); err != nil {
		return err
	}
	var done roundDoneMsg
	err = m.s.Expect(msgPassDone, &done, m.op.To)
	m.precopy.measured.Staged = done.Staged
	return err
}

// pages returns the page server for the dump. If it is nil, CRIU writes pages to files.
func (m *outgoing) pages() *runtime.Pages {
	if m.precopy == nil {
		return nil
	}
	serve := func(criu io.ReadWriter) error {
		w := &lastPassWriter{m: m}
		m.precopy.send.Begin(w, true)
		err := m.precopy.Serve(criu, m.precopy.send)
		err = errors.Join(err, w.close(err))
		m.precopy.lastPass <- err
		return err
	}
	return &runtime.Pages{Serve: serve}
}

// lastPassWriter sends the last memory pass. The first Write starts the pass, after waiting for a disk pass in
// progress.
type lastPassWriter struct {
	m       *outgoing
	started bool
}

func (l *lastPassWriter) Write(p []byte) (int, error) {
	if !l.started {
		l.started = true
		close(l.m.precopy.serving)
		l.m.precopy.sendMu.Lock()
		if err := l.m.s.Send(msgMemory, passMsg{Last: true}); err != nil {
			return 0, err
		}
	}
	return l.m.s.BulkWriter().Write(p)
}

// close ends the pass. It leaves a failed pass unterminated, so that the target cannot take it for complete.
func (l *lastPassWriter) close(failed error) error {
	if !l.started {
		return nil
	}
	defer l.m.precopy.sendMu.Unlock()
	if failed != nil {
		return nil
	}
	return l.m.s.BulkWriter().Close()
}

func (a *incoming) closePages() {
	if a.pages != nil {
		_ = a.pages.Close()
	}
}

// receiveMemory receives one memory pass.
func (a *incoming) receiveMemory(body []byte, limit *budget) error {
	var msg passMsg
	if err := json.Unmarshal(body, &msg); err != nil {
		return fmt.Errorf("failed to decode a message from %s: %w", a.peer, err)
	}
	if err := a.Hook.at(FailpointTargetMemory, a.op.ID); err != nil {
		return err
	}
	if a.Memory == nil || !a.prepared() {
		return fmt.Errorf("host %s sent memory before %s was prepared for it", a.peer, a.Name)
	}
	if a.pages == nil {
		if err := a.openPages(limit); err != nil {
			return err
		}
	}
	in := a.s.BulkReader()
	if err := a.pages.Receive(in, msg.Last); err != nil {
		return fmt.Errorf("failed to receive the memory of container %d: %w", a.spec.ID, err)
	}
	if err := in.Drain(); err != nil {
		return err
	}
	if msg.Last {
		a.clock.lap("memory")
		if bytes, err := a.pages.Staged(); err != nil {
			a.Log.Warn("failed to stage memory, so the downtime will be longer", "container", a.spec.ID, "error", err)
		} else {
			a.Log.Debug("staged memory", "container", a.spec.ID, "bytes", bytes)
		}
		return a.Hook.at(FailpointTargetStaged, a.op.ID)
	}
	staged, _ := a.pages.Staged() // the last pass reports a failure
	return a.s.Send(msgPassDone, roundDoneMsg{Staged: staged})
}

// lastPass sends the last disk pass, concurrently with the dump.
func (m *outgoing) lastPass(ctx context.Context) error {
	if m.precopy != nil {
		m.precopy.sendMu.Lock()
		defer m.precopy.sendMu.Unlock()
	}
	if !m.live {
		m.progress.stage(0, "copying the rest of the layer")
	}
	_, err := m.pass(ctx, true)
	return err
}

// openPages opens the page store for pre-copied memory.
func (a *incoming) openPages(limit *budget) error {
	dir := a.images
	if a.postCopy() { // the checkpoint has its own pages files
		dir = filepath.Join(a.images, roundsDir)
		if err := a.Disk.MkdirAll(dir, 0o700); err != nil {
			return fmt.Errorf("failed to create the directory for pre-copied memory: %w", err)
		}
	}
	pages, err := a.Memory(dir, limit.charge)
	if err != nil { // pages may be a non-nil interface that holds nil
		return fmt.Errorf("failed to open the page store of container %d: %w", a.spec.ID, err)
	}
	a.pages = pages
	if a.stage != nil {
		pages.StageIn(a.stage)
	}
	return nil
}
