// Package pace makes the bulk work of an agent take turns while its lease renewals are late. Go has no priorities for
// goroutines, so each step of a renewal waits for all that are busy. At other times, work gives
// way only to urgent work.
//
// The one rule for callers: take a turn for a small piece of work, and never while a container is frozen for it.
package pace

import (
	"context"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// Pacer has one queue for each kind of work, so that no kind stops another.
type Pacer struct {
	Starts    *Queue
	Copies    *Queue // of disk images, for syncs and backups
	Transfers *Queue // of templates, archives and files

	until  atomic.Pointer[time.Time]
	urgent atomic.Int32
}

// New returns a Pacer whose queues make nothing wait yet.
func New() *Pacer {
	p := &Pacer{}
	queue := func(longest time.Duration) *Queue { return &Queue{p, longest, make(chan struct{}, 1)} }
	p.Starts = queue(2 * time.Second)
	p.Copies = queue(250 * time.Millisecond)
	p.Transfers = queue(250 * time.Millisecond)
	return p
}

// Slow makes work take turns for the next d. It reports whether work did not take turns before.
func (p *Pacer) Slow(d time.Duration) (began bool) {
	until := time.Now().Add(d)
	return !future(p.until.Swap(&until))
}

func future(t *time.Time) bool { return t != nil && time.Now().Before(*t) }

// Queue gives turns in the order of the requests. It is safe for concurrent use.
type Queue struct {
	pacer   *Pacer
	longest time.Duration // a turn ends by itself, so work that waits for a peer, a disk or a lock stops no other
	taken   chan struct{}
}

// Turn returns when the caller may do a piece of work, or when ctx is done. Done ends the turn, and is idempotent.
func (q *Queue) Turn(ctx context.Context) (done func()) {
	if !future(q.pacer.until.Load()) {
		return func() {}
	}
	select {
	case q.taken <- struct{}{}:
	case <-ctx.Done():
		return func() {}
	}
	end := sync.OnceFunc(func() { <-q.taken })
	timer := time.AfterFunc(q.longest, end)
	return func() {
		timer.Stop()
		end()
	}
}

// Urgent is Turn for work that must not wait, and that others give way to with Yield. Call done exactly once.
func (q *Queue) Urgent() (done func()) {
	q.pacer.urgent.Add(1)
	return func() { q.pacer.urgent.Add(-1) }
}

// Yield waits for at most a second while urgent work of any queue runs, also if no renewal is late. The programs that
// such work starts have a lower priority than the agent.
func (q *Queue) Yield(ctx context.Context) {
	for i := 0; i < 10 && q.pacer.urgent.Load() > 0 && ctx.Err() == nil; i++ {
		time.Sleep(100 * time.Millisecond)
	}
}

// Reader returns a reader whose caller has a turn between two reads, which is when it works on the data.
func (q *Queue) Reader(ctx context.Context, r io.Reader) io.Reader {
	return reader{&stream{queue: q, ctx: ctx}, r}
}

// Handler returns a handler that has a turn between the reads of its request and the writes of its response.
func (q *Queue) Handler(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		s := &stream{queue: q, ctx: r.Context()}
		defer s.replaceTurn(nil)
		paced := *r
		paced.Body = struct {
			io.Reader
			io.Closer
		}{reader{s, r.Body}, r.Body}
		h(response{s, w}, &paced)
	}
}

// stream holds a turn except while it waits for its peer.
type stream struct {
	queue *Queue
	ctx   context.Context
	done  atomic.Pointer[func()] // a decompressor may read in a goroutine of its own
}

func (s *stream) transfer(call func([]byte) (int, error), p []byte) (int, error) {
	s.replaceTurn(nil)
	n, err := call(p)
	if err == nil {
		s.replaceTurn(new(s.queue.Turn(s.ctx)))
	}
	return n, err
}

func (s *stream) replaceTurn(done *func()) {
	if old := s.done.Swap(done); old != nil {
		(*old)()
	}
}

type reader struct {
	*stream
	from io.Reader
}

func (r reader) Read(p []byte) (int, error) { return r.transfer(r.from.Read, p) }

type response struct {
	*stream
	http.ResponseWriter
}

func (r response) Write(p []byte) (int, error) { return r.transfer(r.ResponseWriter.Write, p) }

// Unwrap serves http.ResponseController.
func (r response) Unwrap() http.ResponseWriter { return r.ResponseWriter }
