package blockcopy

import (
	"bufio"
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// Follower sends disks that are in use to one Receiver again and again. Each pass leaves the receiver with the state
// that a power failure at one instant would have left on all disks.
//
// A pass repeats until a round finds that no write has happened since the previous round. That alone makes it
// consistent. Pausing the writers only helps it to end.
type Follower struct {
	*Sender
	Pause PauseFunc
	// Salvage accepts disks that reject writes. Their cached data never becomes durable, so a pass then has only what
	// was.
	Salvage bool

	compared, toCompare atomic.Int64 // values of bytesRead at the start and at the end of a comparison
}

// PauseFunc freezes the writers of some disks, calls wait, and thaws them. It returns for how long they were frozen. It
// gives up when ctx is done, and may end the pause early by canceling the context that it passes to wait.
type PauseFunc func(ctx context.Context, wait func(context.Context)) (time.Duration, error)

// Pass describes a complete pass of a Follower.
type Pass struct {
	Flushed time.Time     // the pass contains everything that was written before, with or without fsync
	Bytes   int64         // of data
	Pause   time.Duration // the longest one
	Pauses  int
}

// spools hold what is read during a pause, so that the pause does not depend on the network.
var spools = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, 4<<20) }}

// Follow writes one pass. Writers that keep it from ending are slowed down, and more so the longer it takes in
// comparison with budget.
func (f *Follower) Follow(ctx context.Context, w io.Writer, budget time.Duration) (p Pass, err error) {
	f.sent = 0
	p.Flushed = time.Now()
	if err := f.flushOrSalvage(ctx); err != nil {
		return p, err
	}
	out := spools.Get().(*bufio.Writer)
	out.Reset(w)
	defer func() { out.Reset(nil); spools.Put(out) }()
	b := &brake{pause: f.Pause, budget: budget, progress: &f.bytesRead}
	defer func() { p.Pause, p.Pauses = b.release() }()

	var previous time.Duration
	for n := 0; ; n++ {
		start := time.Now()
		whole := false
		idle, read, err := f.round(ctx, out, func(ctx context.Context, w io.Writer, disk int, c runtime.Changes) error {
			if c.All {
				whole = true
				return f.compare(ctx, w, disk, c)
			}
			return f.sendBlocks(ctx, w, disk, c.Extents)
		})
		if err == nil && idle {
			b.release()
			p.Bytes = f.sent
			if err := f.endPass(out, true); err != nil {
				return p, err
			}
			return p, out.Flush()
		}
		if err == nil && !b.paused.Load() {
			err = out.Flush()
		}
		took := time.Since(start)
		if err == nil && whole && n == 0 { // reading everything may have taken long
			p.Flushed = time.Now()
			err = f.flushOrSalvage(ctx)
		}
		if err != nil {
			return p, err
		}
		if !read { // a write is in flight
			time.Sleep(200 * time.Microsecond)
			continue
		}
		b.round.Store(int64(took))
		b.futile.Store(whole && took > shortPause)
		converged := took < shortPause/4 || took > previous*3/4 // little is left, or the writers keep up
		if n >= 2 && converged {
			b.engage(ctx)
			ctx = WithTurns(ctx, nil)
		}
		previous = took
	}
}

// flushOrSalvage is flush, except for the errors that Salvage accepts.
func (f *Follower) flushOrSalvage(ctx context.Context) error {
	defer stall.LiftIO(ctx)()
	for _, d := range f.disks {
		err := d.Flush()
		rejected := errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EROFS) || runtime.IsNoSpace(err)
		salvageable := rejected || errors.Is(err, ErrUnflushed)
		if err != nil && !(salvageable && f.Salvage) {
			return err
		}
	}
	return nil
}

// compare sends the chunks of a disk that differ from the receiver's.
func (f *Follower) compare(ctx context.Context, w io.Writer, disk int, c runtime.Changes) error {
	start := f.bytesRead.Load()
	end := start
	_ = batches(c.Extents, chunkSize, f.disks[disk].Size(),
		func(b runtime.Extents) error { end += b.Length(); return nil })
	f.compared.Store(start)
	f.toCompare.Store(end)
	return f.sendChunks(ctx, w, disk, c)
}

// Progress returns how many bytes of a disk have been compared, and how many will be. Both are 0 unless a pass is
// reading all data of a disk. It may be called concurrently with Follow.
func (f *Follower) Progress() (done, total int64) {
	start := f.compared.Load()
	now := f.bytesRead.Load()
	end := f.toCompare.Load()
	if now >= end {
		return 0, 0
	}
	return now - start, end - start
}

// sendBlocks sends exactly the blocks that were written. Whole chunks would multiply the scattered writes of a
// database.
func (f *Follower) sendBlocks(ctx context.Context, w io.Writer, disk int, written runtime.Extents) error {
	return f.read(ctx, disk, written, alignment, func(offset int64, data []byte) error {
		for at := offset / chunkSize * chunkSize; at < offset+int64(len(data)); at += chunkSize {
			f.known[disk].swap(at, unknownSum) // a later comparison sends the chunk
		}
		h := header{kindData, disk, len(data), offset}
		if isZero(data) {
			h.kind = kindZero
			data = nil
		}
		f.sent += int64(len(data))
		return h.write(w, data)
	})
}
