package migrate

import (
	"context"
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate/memory"
)

// PageSource replies to page requests from the memory of the source's frozen copy. memory.PageSource implements it.
type Answerer interface {
	Answer(question []byte) ([]byte, error)
}

// LazyMemory is the memory of a copy that runs before all of its pages have arrived. memory.Lazy implements it.
type Lacking interface {
	// Deliver applies a reply of the source. Abort reports that no more replies will come; processes that wait for a
	// page stay blocked.
	Take(answer []byte) error
	Lose(err error)
	// Resend repeats all unanswered requests.
	Again()
	// Err returns why the memory cannot be completed, or nil.
	Err() error
	// FetchAll fetches the remaining pages. After it returns nil, the copy no longer depends on the source.
	Rest(ctx context.Context) error
	// Close releases the processes. They must have exited, unless FetchAll has returned nil.
	Close() error
}

// PageFetcher fetches the memory of a post-copy migration.
type Bringer interface {
	// Begin listens in the images directory for restored processes and fetches their pages with request. Unchanged
	// pages come from store. Begin calls fail once if fetching cannot continue; the caller must then kill the processes
	// before anything else.
	Begin(images string, store PageStore, ask func(question []byte), fail func(error)) (Lacking, error)
	// Release frees a PageFetcher whose copy was never restored. It is idempotent.
	Release() error
}

// roundsDir is the subdirectory of the images in which a post-copy target stores the pre-copy rounds.
const roundsDir = "rounds"

// startPostCopy starts to serve page requests, which can arrive at any time once the restore has started.
func (m *move) servePages() error {
	if !m.postCopy {
		return nil
	}
	pids, err := m.Host.PIDs(m.spec.ID)
	if err != nil {
		return err
	}
	send := memory.NewSender()
	if m.rounds != nil {
		send = m.rounds.send
	}
	answers, err := m.Answers(send, pids)
	if err != nil {
		return err
	}
	m.answers = answers
	s := m.s
	take := func(question []byte) error { return answer(s, answers, question) }
	s.split(msgWant, take, func(error) { m.hangUp() }) // the target must not wait for a reply that never comes
	return nil
}

func answer(s *stream, answers Answerer, question []byte) error {
	pages, err := answers.Answer(question)
	if err != nil {
		return err
	}
	return s.post(msgPages, pages)
}

// waitPostCopy waits until the target has all memory or can no longer get it.
func (m *move) untilComplete(ctx context.Context) error {
	if !m.postCopy {
		return nil
	}
	m.shown.stage(0, "running on %s, sending the remaining memory", m.op.To)
	err := m.s.expect(msgWhole, nil, m.op.To)
	if err != nil {
		m.Log.Warn("post-copy connection failed, reconnecting", "container", m.spec.ID, "error", err)
		m.hangUp()
		for range m.s.aside { // until the old connection has stopped serving pages
		}
		m.lend(ctx, m.op, m.answers)
	}
	m.clock.lap("post-copy")
	return err
}

// postCopy reports whether most of the memory arrives after the commit.
func (a *arrival) postCopy() bool { return a.op.Mode == cluster.ModePostCopy }

// restoreLazily restores the copy without most of its memory, and handles its page faults from the first process on.
func (a *arrival) restoreLazily(ctx context.Context) (err error) {
	id := a.spec.ID
	a.ending = make(chan struct{}, 1)
	a.lacking, err = a.bringer.Begin(a.images, a.pages, a.ask, func(lost error) {
		a.Log.Error("post-copy failed, killing the container", "container", id, "error", lost)
		if err := a.end(ctx, false); err != nil {
			a.Log.Error("failed to kill a container with incomplete memory", "container", id, "error", err)
		}
	})
	if err != nil {
		return err
	}
	a.source.Store(a.s)
	a.s.split(msgPages, a.lacking.Take, a.parted)
	a.expectAgain()
	return a.Host.RestoreLazily(ctx, a.spec, a.images)
}

// finishPostCopy fetches the remaining pages and tells the source that the memory is complete.
func (a *arrival) bringRest(ctx context.Context) error {
	if a.lacking == nil {
		return nil
	}
	if err := a.Hook.at(PointTargetLacking, a.op.ID); err != nil {
		return err
	}
	if err := a.untilWhole(ctx); err != nil {
		return err
	}
	if err := a.Hook.at(PointTargetWhole, a.op.ID); err != nil {
		return err
	}
	_ = a.s.send(msgWhole, struct{}{}) // a source that misses this reconnects and asks
	return nil
}

func (a *arrival) untilWhole(ctx context.Context) error {
	began := time.Now()
	err := a.lacking.Rest(ctx)
	if a.expectNoMore(); err != nil {
		return err
	}
	a.complete = true
	a.Log.Info("post-copy completed", "container", a.spec.ID, "after", time.Since(began))
	return nil
}

// salvage fetches the remaining pages after a step has failed after the commit. The source still has them, and a
// complete copy can be recovered as in any live migration.
func (a *arrival) salvage(ctx context.Context) error {
	if a.lacking == nil || !a.committed || a.complete || a.lacking.Err() != nil {
		return nil
	}
	return a.untilWhole(ctx)
}

// abandon kills a copy whose memory will never be complete. It must run before any other cleanup.
func (a *arrival) abandon(ctx context.Context, why error) error {
	if a.lacking == nil || a.complete {
		return nil
	}
	a.expectNoMore()
	a.lacking.Lose(why)
	if err := a.end(ctx, true); err != nil {
		return fmt.Errorf("failed to kill a container with incomplete memory: %w", err)
	}
	return nil
}

// kill kills a copy whose memory will never be complete. After a successful call with last set it does nothing, so that
// a late failure cannot kill a container that was since started from disk.
func (a *arrival) end(ctx context.Context, last bool) error {
	a.ending <- struct{}{}
	defer func() { <-a.ending }()
	if a.dead {
		return nil
	}
	err := a.Host.Kill(context.WithoutCancel(ctx), a.spec.ID)
	a.dead = last && err == nil
	return err
}

// closePostCopy releases the page fetcher. If an incomplete copy could not be killed, the fetcher stays open: the copy
// blocks until this agent exits and the guard kills it.
func (a *arrival) letGo() {
	if a.lacking == nil && a.bringer != nil {
		if err := a.bringer.Release(); err != nil {
			a.Log.Warn("failed to release the page fetcher", "container", a.spec.ID, "error", err)
		}
	}
	if a.lacking == nil || !a.complete && !a.dead {
		return
	}
	if err := a.lacking.Close(); err != nil {
		a.Log.Warn("failed to close the page fetcher", "container", a.spec.ID, "error", err)
	}
}
