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
	LazyConfig
	images *os.Root
	listen *lazySocket
	data   []byte // buffer for one reply

	mu         sync.Mutex
	change     *sync.Cond
	missing    map[Space]missing // for processes that CRIU has not passed yet
	procs      []*lazyProcess
	background []pageRange // queue of background requests
	fetching   bool        // background fetching has started
	accepted   bool        // CRIU has passed all processes
	isComplete bool        // all pages are present
	urgent     []PageRequest
	requested  map[PageRequest]bool // unanswered urgent requests
	open       []PageRequest        // unanswered requests
	repeated   []PageRequest        // repeated requests, which may get a second reply
	limit      int                  // number of processes at which sweep runs
	closed     bool
	failed     error
	timeout    *time.Timer // runs while a request is unanswered
	deliverMu  sync.Mutex  // serializes replies, which may come from two connections
}

// LazyConfig configures a Lazy.
type LazyConfig struct {
	Store   *Store // pages from the rounds
	Guard   LazyGuard
	Request func(request []byte) // sends a request, best effort; pass the reply to Deliver
	Fail    func(error)          // called once on failure; must kill the processes
	// Timeout is how long the source may take to answer any open request.
	Timeout time.Duration
}

// LazyGuard holds duplicates of the descriptors, and kills the processes if this process dies before Release.
type LazyGuard interface {
	Hold(fd int) error
	Release() error
	// Lost is closed when the guard exits.
	Lost() <-chan struct{}
}

// pageRange is a range of pages of one process.
type pageRange struct {
	space   Space
	page, n uint64
}

// lazyProcess is a process with incomplete memory.
type lazyProcess struct {
	*uffd
	space   Space
	missing missing
	child   bool // forked after the restore
}

// An urgent request waits behind the open background requests, so maxOpen is small.
const (
	maxOpen   = 3
	readAhead = 8 // pages requested per fault
	busyRetry = 100 * time.Microsecond
)

// StartLazy starts to listen for a restore from the images directory.
func StartLazy(images string, cfg LazyConfig) (l *Lazy, err error) {
	l = &Lazy{
		LazyConfig: cfg, missing: map[Space]missing{}, requested: map[PageRequest]bool{}, limit: 64,
		data: make([]byte, maxRequestPages*PageSize),
	}
	l.change = sync.NewCond(&l.mu)
	l.timeout = time.AfterFunc(l.Timeout,
		func() { l.Abort(fmt.Errorf("the source has sent no pages for %s", l.Timeout)) })
	l.timeout.Stop()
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
	go l.sendRequests()
	go l.accept()
	go func() {
		<-l.Guard.Lost()
		l.Abort(errors.New("the memory guard has exited"))
	}()
	return l, nil
}

// accept receives the processes from CRIU.
func (l *Lazy) accept() {
	err := l.listen.accept(func(pid, fd int) error {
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
		l.add(&lazyProcess{uffd: u, space: space, missing: l.missing[space]})
		delete(l.missing, space)
		return nil
	})
	if err != nil {
		l.Abort(fmt.Errorf("failed to receive processes from criu: %w", err))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.accepted = true
	l.change.Broadcast()
}

// add starts to handle the events of a process. The caller holds l.mu.
func (l *Lazy) add(p *lazyProcess) {
	l.procs = append(l.procs, p)
	go func() {
		err := p.events(func() func() { l.mu.Lock(); return l.mu.Unlock },
			func(e event) error { return l.handleEvent(p, e) })
		if err != nil {
			l.Abort(fmt.Errorf("failed to handle userfaultfd events: %w", err))
		}
	}()
}

// handleEvent handles one userfaultfd event. The caller holds l.mu.
func (l *Lazy) handleEvent(p *lazyProcess, e event) error {
	if l.closed {
		if e.kind == eventFork {
			return unix.Close(e.child)
		}
		return nil
	}
	switch e.kind {
	case eventFault:
		l.handleFault(p, e.address/PageSize)
	case eventFork:
		if err := l.Guard.Hold(e.child); err != nil {
			return err // the descriptor stays open, so that the child blocks
		}
		u, err := newUffd(e.child)
		if err != nil {
			return err
		}
		l.sweep()
		l.add(&lazyProcess{uffd: u, space: p.space, missing: slices.Clone(p.missing), child: true})
	case eventRemap:
		p.missing.move(e.from/PageSize, e.to/PageSize, e.length/PageSize)
	case eventRemove, eventUnmap:
		p.missing.take(e.start/PageSize, e.end/PageSize)
	}
	return nil
}

// sweep drops processes that have exited, because a container may fork very often. The caller holds l.mu.
func (l *Lazy) sweep() {
	if len(l.procs) < l.limit {
		return
	}
	l.procs = slices.DeleteFunc(l.procs, func(p *lazyProcess) bool {
		if !exited(p.fd) {
			return false
		}
		go p.close() // close waits for the event reader, which waits for l.mu
		return true
	})
	l.limit = 2*len(l.procs) + 64
}

// handleFault requests a page that a process waits for. A page that it never had is filled with zeros. The caller holds
// l.mu.
func (l *Lazy) handleFault(p *lazyProcess, page uint64) {
	if g, lacks := p.missing.find(page); lacks {
		w := PageRequest{p.space, g.origin, uint32(min(g.n, readAhead))}
		if !l.requested[w] {
			l.requested[w] = true
			l.urgent = append(l.urgent, w)
			l.change.Broadcast()
		}
		return
	}
	switch _, err := p.zero(page*PageSize, PageSize); {
	case errors.Is(err, unix.EEXIST):
		_ = p.wake(page * PageSize)
	case errors.Is(err, errBusy): // the mappings are changing; retry after that event
		time.AfterFunc(busyRetry, func() {
			l.mu.Lock()
			defer l.mu.Unlock()
			if !l.closed {
				l.handleFault(p, page)
			}
		})
	}
}

// sendRequests sends requests, urgent ones first.
func (l *Lazy) sendRequests() {
	for {
		l.mu.Lock()
		w, ok := l.next()
		for !ok && !l.done() {
			l.change.Wait()
			w, ok = l.next()
		}
		if l.done() {
			l.mu.Unlock()
			return
		}
		l.open = append(l.open, w)
		if len(l.open) == 1 {
			l.timeout.Reset(l.Timeout)
		}
		l.mu.Unlock()
		l.Request(w.Encode())
	}
}

// Resend repeats all unanswered requests after a reconnection. They may be answered twice.
func (l *Lazy) Resend() {
	l.mu.Lock()
	open := slices.Clone(l.open)
	l.repeated = append(l.repeated, open...)
	l.mu.Unlock()
	for _, w := range open {
		l.Request(w.Encode())
	}
}

// done reports whether fetching has ended. The caller holds l.mu.
func (l *Lazy) done() bool { return l.closed || l.isComplete || l.failed != nil }

// next dequeues the next request. The caller holds l.mu.
func (l *Lazy) next() (w PageRequest, ok bool) {
	if len(l.urgent) > 0 {
		w = l.urgent[0]
		l.urgent = l.urgent[1:]
		return w, true
	}
	if !l.fetching || !l.accepted {
		return PageRequest{}, false
	}

	for len(l.background) > 0 && len(l.open) < maxOpen {
		r := &l.background[0]
		w = PageRequest{r.space, r.page, uint32(min(maxRequestPages, r.n))}
		r.page += uint64(w.N)
		r.n -= uint64(w.N)
		if r.n == 0 {
			l.background = l.background[1:]
		}
		if l.needed(w) {
			return w, true
		}
		if len(l.background) == 0 {
			l.change.Broadcast()
		}
	}
	return PageRequest{}, false
}

// needed reports whether any process lacks a page of w. The caller holds l.mu.
func (l *Lazy) needed(w PageRequest) bool {
	return slices.ContainsFunc(l.procs, func(p *lazyProcess) bool {
		return p.space == w.Space && len(p.missing.of(w.Page, w.Page+uint64(w.N))) > 0
	})
}

// Err returns why fetching has failed, or nil.
func (l *Lazy) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failed
}

// Abort reports that no more pages will arrive. Processes that wait for a page stay blocked.
func (l *Lazy) Abort(err error) {
	l.mu.Lock()
	first := !l.done()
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
func (l *Lazy) FetchAll(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() { l.Abort(ctx.Err()) })
	defer stop()
	err := l.waitComplete()
	if err == nil {
		if err = markFilled(l.images); err == nil {
			return l.Close()
		}
		l.mu.Lock()
		l.isComplete = false
		l.mu.Unlock()
	}
	l.Abort(err)
	return fmt.Errorf("failed to fetch the remaining memory: %w", err)
}

// waitComplete waits until nothing is missing.
func (l *Lazy) waitComplete() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fetching = true
	l.change.Broadcast()
	for !l.done() && l.expectsPages() {
		l.change.Wait()
	}
	if l.done() {
		return l.failed
	}
	if len(l.missing) > 0 {
		return fmt.Errorf("%w: criu did not pass %d processes", ErrProtocol, len(l.missing))
	}
	for _, p := range l.procs {
		if len(p.missing) > 0 {
			return fmt.Errorf("%w: %d page runs of space %#x are missing", ErrProtocol, len(p.missing), uint64(p.space))
		}
	}
	l.isComplete = true
	return nil
}

// expectsPages reports whether CRIU may still pass processes, or a request is queued or open. The caller holds l.mu.
func (l *Lazy) expectsPages() bool {
	return !l.accepted || len(l.background)+len(l.urgent)+len(l.open) > 0
}

// Close releases the processes. They must have exited or have all of their memory.
func (l *Lazy) Close() error {
	l.mu.Lock()
	was := l.closed
	l.closed = true
	l.timeout.Stop()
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
