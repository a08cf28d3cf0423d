package compression

import (
	"encoding/binary"
	"io"
	"sync/atomic"
	"time"
	"weak"

	"github.com/klauspost/compress/zstd"
)

const (
	// maxQueued is how many blocks may wait for the link. The caller reads its next data meanwhile.
	maxQueued = 6
	// An idle link gets a block as soon as it has eagerSize bytes, so that the receiver can start its work.
	eagerSize = 32 << 10
	// Smaller blocks than minCompressed are messages, for which only the latency matters.
	minCompressed = 4 << 10
)

func newEncoder() *zstd.Encoder {
	// The options are valid. The connection has its own checksums.
	e, _ := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
		zstd.WithWindowSize(maxBlock), zstd.WithEncoderCRC(false))
	return e
}

// Writer writes a stream for a Reader. The caller, the compression and the link work concurrently, each on another
// block. After an error of the link, all later calls fail. Write and Flush are not safe for concurrent use.
type Writer struct {
	to      io.Writer
	policy  policy
	encoder weak.Pointer[zstd.Encoder]
	sent    atomic.Int64
	failed  atomic.Pointer[error]

	filling *block        // may be nil
	newest  *block        // of those that were queued
	queued  chan struct{} // has an element for each block that is not sent yet
}

// block is a part of the stream on its way to the link.
type block struct {
	buf        *buffer
	size, body int           // bytes
	packed     chan struct{} // closed when the body is final
	sent       chan struct{}
}

// NewWriter returns a Writer that takes the time that writes to link need for the speed of the link.
func NewWriter(link io.Writer) *Writer {
	first := &block{packed: make(chan struct{}), sent: make(chan struct{})}
	close(first.packed)
	close(first.sent)
	return &Writer{to: link, newest: first, queued: make(chan struct{}, maxQueued)}
}

// Write implements io.Writer. It may return before p is sent, so a later call may report the error.
func (w *Writer) Write(p []byte) (n int, err error) {
	for n < len(p) && w.err() == nil {
		if w.filling == nil {
			w.filling = &block{buf: buffers.Get().(*buffer), packed: make(chan struct{}), sent: make(chan struct{})}
		}
		b := w.filling
		copied := copy(b.buf[headerSize+b.size:headerSize+maxBlock], p[n:])
		b.size += copied
		n += copied
		linkIsIdle := len(w.queued) == 0
		if b.size == maxBlock || linkIsIdle && b.size >= eagerSize {
			go w.send(w.enqueue())
		}
	}
	return n, w.err()
}

// Flush returns when the link has taken everything that was written, or has failed. No write is in progress then.
func (w *Writer) Flush() error {
	if w.filling != nil {
		w.send(w.enqueue())
	}
	<-w.newest.sent
	return w.err()
}

// Sent returns how many bytes the link has taken so far.
func (w *Writer) Sent() int64 { return w.sent.Load() }

// Hurry tells w that somebody waits for the rest of the stream. It then no longer interrupts the compression to measure
// the link. Set linkChanged if the speed so far says nothing about the rest, as when a rate limit has been lifted.
func (w *Writer) Hurry(linkChanged bool) { w.policy.hurry(linkChanged) }

func (w *Writer) err() error {
	if err := w.failed.Load(); err != nil {
		return *err
	}
	return nil
}

// enqueue waits while the queue is full, and ends the block that is being filled.
func (w *Writer) enqueue() (b, previous *block) {
	w.queued <- struct{}{}
	b = w.filling
	previous = w.newest
	w.newest = b
	w.filling = nil
	return b, previous
}

// send compresses and writes a block. Each of the steps follows that of the previous block.
func (w *Writer) send(b, previous *block) {
	<-previous.packed
	b.body = b.size
	if b.size >= minCompressed && w.policy.wants(time.Now()) {
		w.compress(b)
	}
	close(b.packed)

	<-previous.sent
	if w.err() == nil {
		w.write(b)
	}
	buffers.Put(b.buf)
	b.buf = nil
	<-w.queued
	close(b.sent)
}

// compress replaces the body of b if that makes it smaller.
func (w *Writer) compress(b *block) {
	encoder := reuse(&w.encoder, newEncoder)
	other := buffers.Get().(*buffer)
	began := time.Now()
	body := encoder.EncodeAll(b.buf[headerSize:][:b.size], other[headerSize:headerSize])
	took := time.Since(began)
	if len(body) < b.size {
		b.body = copy(b.buf[headerSize:], body)
	}
	buffers.Put(other)
	w.policy.compressed(b.size-b.body, took)
}

func (w *Writer) write(b *block) {
	binary.BigEndian.PutUint32(b.buf[:], uint32(b.size))
	binary.BigEndian.PutUint32(b.buf[4:], uint32(b.body))
	began := time.Now()
	n, err := w.to.Write(b.buf[:headerSize+b.body])
	w.sent.Add(int64(n))
	if err != nil {
		w.failed.Store(&err)
		return
	}
	if b.body == b.size {
		now := time.Now()
		w.policy.sentPlain(b.size, now.Sub(began), now)
	}
}
