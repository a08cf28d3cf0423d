package memory

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Lazy fetches memory for processes that already run (post-copy). CRIU restores them without their anonymous memory and
// passes a userfaultfd for each. Lazy requests a page at once when a process touches it, and all other pages
// afterwards. Pages that are unchanged since the rounds come from the Store.
//
// Once the descriptors are closed, missing pages read as zeros. The processes must therefore have exited before Close,
// unless FetchAll has returned nil. A Guard enforces this if this process dies.
type Lazy struct {
	LazyNeeds
	images *os.Root
	listen *lazySocket
	data   []byte // buffer for one reply

	mu      sync.Mutex
	change  *sync.Cond
	lacks   map[Space]missing // for processes that CRIU has not passed yet
	procs   []*lazyProcess
	rest    []stretch // queue of background requests
	resting bool      // background fetching has started
	handed  bool      // CRIU has passed all processes
	whole   bool      // all pages are present
	urgent  []Want
	asked   map[Want]bool // unanswered urgent requests
	open    []Want        // unanswered requests
	twice   []Want        // repeated requests, which may get a second reply
	limit   int           // number of processes at which sweep runs
	closed  bool
	failed  error
	silence *time.Timer // runs while a request is unanswered
	taking  sync.Mutex  // serializes replies, which may come from two connections
}

// LazyConfig configures a Lazy.
type LazyNeeds struct {
	Store *Store // pages from the rounds
	Guard Guard
	Ask   func(question []byte) // sends a request, best effort; pass the reply to Deliver
	Fail  func(error)           // called once on failure; must kill the processes
	// Timeout is how long the source may take to answer any open request.
	Patience time.Duration
}

// Guard holds duplicates of the descriptors, and kills the processes if this process dies before Release.
type Guard interface {
	Hold(fd int) error
	Release() error
	// Lost is closed when the guard exits.
	Lost() <-chan struct{}
}

// pageRange is a range of pages of one process.
type stretch struct {
	space   Space
	page, n uint64
}

// lazyProcess is a process with incomplete memory.
type lazyProcess struct {
	*uffd
	space Space
	lacks missing
	child bool // forked after the restore
}

// An urgent request waits behind the open background requests, so maxOpen is small.
const (
	maxOpen   = 3
	readAhead = 8 // pages requested per fault
	busyTime  = 100 * time.Microsecond
)

// StartLazy starts to listen for a restore from the images directory.
func Begin(images string, needs LazyNeeds) (l *Lazy, err error) {
	l = &Lazy{LazyNeeds: needs, lacks: map[Space]missing{}, asked: map[Want]bool{}, limit: 64, data: make([]byte, maxWant*PageSize)}
	l.change = sync.NewCond(&l.mu)
	l.silence = time.AfterFunc(l.Patience, func() { l.Lose(fmt.Errorf("the source has sent no pages for %s", l.Patience)) })
	l.silence.Stop()
	if l.images, err = os.OpenRoot(images); err != nil {
		return nil, fmt.Errorf("failed to start post-copy: %w", err)
	}
	if err = l.plan(); err == nil {
		err = l.images.WriteFile(unfilledName, nil, 0o600)
	}
	if err == nil {
		l.listen, err = listenLazy(l.images)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("failed to start post-copy: %w", err), l.images.Close())
	}
	go l.asking()
	go l.accept()
	go func() {
		<-l.Guard.Lost()
		l.Lose(errors.New("the memory guard has exited"))
	}()
	return l, nil
}

// accept receives the processes from CRIU.
func (l *Lazy) accept() {
	err := l.listen.take(func(pid, fd int) error {
		if err := l.Guard.Hold(fd); err != nil {
			return errors.Join(err, unix.Close(fd))
		}
		u, err := newUffd(fd)
		if err != nil {
			return err
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.closed {
			return u.close()
		}
		space := ProcessSpace(pid)
		l.add(&lazyProcess{uffd: u, space: space, lacks: l.lacks[space]})
		delete(l.lacks, space)
		return nil
	})
	if err != nil {
		l.Lose(fmt.Errorf("failed to receive processes from criu: %w", err))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.handed = true
	l.change.Broadcast()
}

// add starts to handle the events of a process. The caller holds l.mu.
func (l *Lazy) add(p *lazyProcess) {
	l.procs = append(l.procs, p)
	go func() {
		err := p.events(func() func() { l.mu.Lock(); return l.mu.Unlock }, func(e event) error { return l.happened(p, e) })
		if err != nil {
			l.Lose(fmt.Errorf("failed to handle userfaultfd events: %w", err))
		}
	}()
}

// handleEvent handles one userfaultfd event. The caller holds l.mu.
func (l *Lazy) happened(p *lazyProcess, e event) error {
	if l.closed {
		if e.kind == eventFork {
			return unix.Close(e.child)
		}
		return nil
	}
	switch e.kind {
	case eventFault:
		l.touched(p, e.address/PageSize)
	case eventFork:
		if err := l.Guard.Hold(e.child); err != nil {
			return err // the descriptor stays open, so that the child blocks
		}
		u, err := newUffd(e.child)
		if err != nil {
			return err
		}
		l.sweep()
		l.add(&lazyProcess{uffd: u, space: p.space, lacks: slices.Clone(p.lacks), child: true})
	case eventRemap:
		p.lacks.move(e.from/PageSize, e.to/PageSize, e.length/PageSize)
	case eventRemove, eventUnmap:
		p.lacks.take(e.start/PageSize, e.end/PageSize)
	}
	return nil
}

// sweep drops processes that have exited, because a container may fork very often. The caller holds l.mu.
func (l *Lazy) sweep() {
	if len(l.procs) < l.limit {
		return
	}
	l.procs = slices.DeleteFunc(l.procs, func(p *lazyProcess) bool {
		if !ended(p.fd) {
			return false
		}
		go p.close() // close waits for the event reader, which waits for l.mu
		return true
	})
	l.limit = 2*len(l.procs) + 64
}

// handleFault requests a page that a process waits for. A page that it never had is filled with zeros. The caller holds
// l.mu.
func (l *Lazy) touched(p *lazyProcess, page uint64) {
	if g, lacks := p.lacks.find(page); lacks {
		w := Want{p.space, g.origin, uint32(min(g.n, readAhead))}
		if !l.asked[w] {
			l.asked[w] = true
			l.urgent = append(l.urgent, w)
			l.change.Broadcast()
		}
		return
	}
	switch err := p.zero(page * PageSize); {
	case errors.Is(err, unix.EEXIST):
		_ = p.wake(page * PageSize)
	case errors.Is(err, errBusy): // the mappings are changing; retry after that event
		time.AfterFunc(busyTime, func() {
			l.mu.Lock()
			defer l.mu.Unlock()
			if !l.closed {
				l.touched(p, page)
			}
		})
	}
}

// sendRequests sends requests, urgent ones first.
func (l *Lazy) asking() {
	for {
		l.mu.Lock()
		w, ok := l.next()
		for !ok && !l.over() {
			l.change.Wait()
			w, ok = l.next()
		}
		if l.over() {
			l.mu.Unlock()
			return
		}
		if l.open = append(l.open, w); len(l.open) == 1 {
			l.silence.Reset(l.Patience)
		}
		l.mu.Unlock()
		l.Ask(w.Encode())
	}
}

// Resend repeats all unanswered requests after a reconnection. They may be answered twice.
func (l *Lazy) Again() {
	l.mu.Lock()
	open := slices.Clone(l.open)
	l.twice = append(l.twice, open...)
	l.mu.Unlock()
	for _, w := range open {
		l.Ask(w.Encode())
	}
}

// done reports whether fetching has ended. The caller holds l.mu.
func (l *Lazy) over() bool { return l.closed || l.whole || l.failed != nil }

// next dequeues the next request. The caller holds l.mu.
func (l *Lazy) next() (w Want, ok bool) {
	if len(l.urgent) > 0 {
		w, l.urgent = l.urgent[0], l.urgent[1:]
		return w, true
	}
	for l.resting && l.handed && len(l.rest) > 0 && len(l.open) < maxOpen {
		r := &l.rest[0]
		w = Want{r.space, r.page, uint32(min(maxWant, r.n))}
		if r.page, r.n = r.page+uint64(w.N), r.n-uint64(w.N); r.n == 0 {
			l.rest = l.rest[1:]
		}
		if l.lacked(w) {
			return w, true
		}
		if len(l.rest) == 0 {
			l.change.Broadcast()
		}
	}
	return Want{}, false
}

// needed reports whether any process lacks a page of w. The caller holds l.mu.
func (l *Lazy) lacked(w Want) bool {
	return slices.ContainsFunc(l.procs, func(p *lazyProcess) bool {
		return p.space == w.Space && len(p.lacks.of(w.Page, w.Page+uint64(w.N))) > 0
	})
}

// Err returns why fetching has failed, or nil.
func (l *Lazy) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failed
}

// Abort reports that no more pages will arrive. Processes that wait for a page stay blocked.
func (l *Lazy) Lose(err error) {
	l.mu.Lock()
	first := !l.over()
	if first {
		l.failed = err
		l.change.Broadcast()
	}
	l.mu.Unlock()
	if first {
		l.Fail(err)
	}
}

// FetchAll requests all remaining pages. It returns nil once the memory is complete and no longer depends on the
// source.
func (l *Lazy) Rest(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() { l.Lose(ctx.Err()) })
	defer stop()
	err := l.complete()
	if err == nil {
		if err = filled(l.images); err == nil {
			return l.Close()
		}
		l.mu.Lock()
		l.whole = false
		l.mu.Unlock()
	}
	l.Lose(err)
	return fmt.Errorf("failed to fetch the remaining memory: %w", err)
}

// complete waits until nothing is missing.
func (l *Lazy) complete() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.resting = true
	l.change.Broadcast()
	for !l.over() && (!l.handed || len(l.rest)+len(l.urgent)+len(l.open) > 0) {
		l.change.Wait()
	}
	if l.over() {
		return l.failed
	}
	if len(l.lacks) > 0 {
		return fmt.Errorf("%w: criu did not pass %d processes", ErrProtocol, len(l.lacks))
	}
	for _, p := range l.procs {
		if len(p.lacks) > 0 {
			return fmt.Errorf("%w: %d page runs of space %#x are missing", ErrProtocol, len(p.lacks), uint64(p.space))
		}
	}
	l.whole = true
	return nil
}

// Close releases the processes. They must have exited or have all of their memory.
func (l *Lazy) Close() error {
	l.mu.Lock()
	was := l.closed
	l.closed = true
	l.silence.Stop()
	l.change.Broadcast()
	l.mu.Unlock()
	if was {
		return nil
	}
	err := errors.Join(l.listen.close(), l.Guard.Release(), l.images.Close())
	for _, p := range l.procs { // procs no longer changes; an event reader may still wait for l.mu
		err = errors.Join(err, p.close())
	}
	return err
}
