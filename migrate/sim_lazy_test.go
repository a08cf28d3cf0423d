package migrate

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"
)

// simPageSource serves pages from the frozen copy.
type simPageSource struct{ simKernel }

func (a simPageSource) Reply([]byte) (answer []byte, err error) {
	err = a.do("answer a question", func(h *simHost) error {
		if h.ct == nil {
			return errors.New("the processes are gone")
		}
		answer, err = json.Marshal([]int{h.ct.lineage, h.ct.n})
		return err
	})
	return answer, err
}

// simLazyMemory is the memory of a copy in post-copy.
type simLazyMemory struct {
	simKernel
	images string
	ask    func([]byte)
	fail   func(error)

	mu       sync.Mutex
	answers  chan []byte
	failed   error
	lost     chan struct{}
	complete bool
	open     bool // a request is unanswered
}

// A copy needs simRequests requests to complete, and waits simTimeout for each reply.
const (
	simRequests = 3
	simTimeout  = time.Minute
)

func (k simKernel) lazy(int) (PageFetcher, error) { return simPageFetcher{k}, nil }

type simPageFetcher struct{ k simKernel }

func (b simPageFetcher) Begin(images string, _ PageStore, ask func([]byte), fail func(error)) (LazyMemory, error) {
	l := &simLazyMemory{
		simKernel: b.k, images: images, ask: ask, fail: fail, answers: make(chan []byte, 100),
		lost: make(chan struct{}),
	}
	return l, b.k.do("mark the memory as incomplete", func(h *simHost) error {
		h.disk.change(func(n map[string]*inode) { n[unfilled(images)] = &inode{} })
		return nil
	})
}

func (simPageFetcher) Release() error { return nil }

func (l *simLazyMemory) Deliver(answer []byte) error {
	l.answers <- answer
	return nil
}

func (l *simLazyMemory) Resend() {
	l.mu.Lock()
	open := l.open
	l.mu.Unlock()
	if open {
		l.ask(nil)
	}
}

func (l *simLazyMemory) Abort(err error) {
	l.mu.Lock()
	first := l.failed == nil && !l.complete
	if first {
		l.failed = err
		close(l.lost)
	}
	l.mu.Unlock()
	if first {
		l.fail(err)
	}
}

func (l *simLazyMemory) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failed
}

func (l *simLazyMemory) waits(open bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.open = open
}

func (l *simLazyMemory) FetchAll(ctx context.Context) error {
	for range simRequests {
		l.waits(true)
		l.ask(nil)
		var answer []byte
		select {
		case answer = <-l.answers:
			l.waits(false)
		case <-time.After(simTimeout):
			l.Abort(errTimeout)
			return errTimeout
		case <-l.lost:
			return l.Err()
		case <-ctx.Done():
			return ctx.Err()
		}
		var memory []int
		if err := json.Unmarshal(answer, &memory); err != nil {
			return err
		}
		err := l.do("bring memory", func(h *simHost) error {
			if h.ct != nil && (memory[0] != h.ct.lineage || memory[1] > h.ct.n) {
				h.s.violate("the copy on %s has %d of lineage %d, and gets memory of %v", h.name, h.ct.n,
					h.ct.lineage, memory)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	err := l.do("all of the memory is there", func(h *simHost) error {
		if h.ct != nil {
			h.ct.lacks = false
		}
		h.disk.change(func(n map[string]*inode) { delete(n, unfilled(l.images)) })
		return nil
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		err = l.failed
	}
	l.complete = err == nil
	return err
}

func (l *simLazyMemory) Close() error {
	return l.do("let go of the memory", func(h *simHost) error {
		if h.ct != nil && h.ct.lacks {
			h.ct.zeros = true
		}
		return nil
	})
}
