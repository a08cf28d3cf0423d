package migrate

import (
	"context"
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate/memory"
	"github.com/vzcluster/vzcluster/migrate/wire"
)

// PageSource replies to page requests from the memory of the source's frozen copy. memory.PageSource implements it.
type PageSource interface {
	Reply(request []byte) ([]byte, error)
}

// LazyMemory is the memory of a copy that runs before all of its pages have arrived. memory.Lazy implements it.
type LazyMemory interface {
	// Deliver applies a reply of the source. Abort reports that no more replies will come; processes that wait for a
	// page stay blocked.
	Deliver(answer []byte) error
	Abort(err error)
	// Resend repeats all unanswered requests.
	Resend()
	// Err returns why the memory cannot be completed, or nil.
	Err() error
	// FetchAll fetches the remaining pages. After it returns nil, the copy no longer depends on the source.
	FetchAll(ctx context.Context) error
	// Close releases the processes. They must have exited, unless FetchAll has returned nil.
	Close() error
}

// PageFetcher fetches the memory of a post-copy migration.
type PageFetcher interface {
	// Begin listens in the images directory for restored processes and fetches their pages with request. Unchanged
	// pages come from store. Begin calls fail once if fetching cannot continue; the caller must then kill the processes
	// before anything else.
	Begin(images string, store PageStore, ask func(request []byte), fail func(error)) (LazyMemory, error)
	// Release frees a PageFetcher whose copy was never restored. It is idempotent.
	Release() error
}

// roundsDir is the subdirectory of the images in which a post-copy target stores the pre-copy rounds.
const roundsDir = "rounds"

// startPostCopy starts to serve page requests, which can arrive at any time once the restore has started.
func (m *outgoing) startPostCopy() error {
	if !m.postCopy {
		return nil
	}
	pids, err := m.Host.PIDs(m.spec.ID)
	if err != nil {
		return err
	}
	send := memory.NewSender()
	if m.precopy != nil {
		send = m.precopy.send
	}
	pages, err := m.NewPageSource(send, pids)
	if err != nil {
		return err
	}
	m.pageSource = pages
	s := m.s
	take := func(request []byte) error { return replyToRequest(s, pages, request) }
	// The target must not wait for a reply that never comes.
	s.Divert(msgPageRequest, take, func(error) { m.disconnect() })
	return nil
}

func replyToRequest(s *wire.Stream, pages PageSource, request []byte) error {
	reply, err := pages.Reply(request)
	if err != nil {
		return err
	}
	return s.SendRaw(msgPages, reply)
}

// waitPostCopy waits until the target has all memory or can no longer get it.
func (m *outgoing) waitPostCopy(ctx context.Context) error {
	if !m.postCopy {
		return nil
	}
	m.progress.stage(0, "running on %s, sending the remaining memory", m.op.To)
	err := m.s.Expect(msgComplete, nil, m.op.To)
	if err != nil {
		m.Log.Warn("post-copy connection failed, reconnecting", "container", m.spec.ID, "error", err)
		m.disconnect()
		m.s.WaitDiverted() // until the old connection has stopped serving pages
		m.servePages(ctx, m.op, m.pageSource)
	}
	m.clock.lap("post-copy")
	return err
}

// postCopy reports whether most of the memory arrives after the commit.
func (a *incoming) postCopy() bool { return a.op.Mode == cluster.ModePostCopy }

// restoreLazily restores the copy without most of its memory, and handles its page faults from the first process on.
func (a *incoming) restoreLazily(ctx context.Context) (err error) {
	id := a.spec.ID
	a.killLock = make(chan struct{}, 1)
	a.lazy, err = a.fetcher.Begin(a.images, a.pages, a.requestPages, func(lost error) {
		a.Log.Error("post-copy failed, killing the container", "container", id, "error", lost)
		if err := a.kill(ctx, false); err != nil {
			a.Log.Error("failed to kill a container with incomplete memory", "container", id, "error", err)
		}
	})
	if err != nil {
		return err
	}
	a.source.Store(a.s)
	a.s.Divert(msgPages, a.lazy.Deliver, a.disconnected)
	a.acceptReconnects()
	a.restoreTimes, err = a.Host.RestoreLazily(ctx, a.spec, a.images)
	return err
}

// finishPostCopy fetches the remaining pages and tells the source that the memory is complete.
func (a *incoming) finishPostCopy(ctx context.Context) error {
	if a.lazy == nil {
		return nil
	}
	if err := a.Hook.at(FailpointTargetPostCopy, a.op.ID); err != nil {
		return err
	}
	if err := a.fetchAll(ctx); err != nil {
		return err
	}
	if err := a.Hook.at(FailpointTargetComplete, a.op.ID); err != nil {
		return err
	}
	_ = a.s.Send(msgComplete, struct{}{}) // a source that misses this reconnects and asks
	return nil
}

func (a *incoming) fetchAll(ctx context.Context) error {
	started := time.Now()
	err := a.lazy.FetchAll(ctx)
	a.refuseReconnects()
	if err != nil {
		return err
	}
	a.complete = true
	a.Log.Info("post-copy completed", "container", a.spec.ID, "after", time.Since(started))
	return nil
}

// salvage fetches the remaining pages after a step has failed after the commit. The source still has them, and a
// complete copy can be recovered as in any live migration.
func (a *incoming) salvage(ctx context.Context) error {
	incomplete := a.lazy != nil && !a.complete
	if !incomplete || !a.committed || a.lazy.Err() != nil {
		return nil
	}
	return a.fetchAll(ctx)
}

// abandon kills a copy whose memory will never be complete. It must run before any other cleanup.
func (a *incoming) abandon(ctx context.Context, why error) error {
	if a.lazy == nil || a.complete {
		return nil
	}
	a.refuseReconnects()
	a.lazy.Abort(why)
	if err := a.kill(ctx, true); err != nil {
		return fmt.Errorf("failed to kill a container with incomplete memory: %w", err)
	}
	return nil
}

// kill kills a copy whose memory will never be complete. After a successful call with last set it does nothing, so that
// a late failure cannot kill a container that was since started from disk.
func (a *incoming) kill(ctx context.Context, last bool) error {
	a.killLock <- struct{}{}
	defer func() { <-a.killLock }()
	if a.dead {
		return nil
	}
	err := a.Host.Kill(context.WithoutCancel(ctx), a.spec.ID)
	a.dead = last && err == nil
	return err
}

// closePostCopy releases the page fetcher. If an incomplete copy could not be killed, the fetcher stays open: the copy
// blocks until this agent exits and the guard kills it.
func (a *incoming) closePostCopy() {
	if a.lazy == nil && a.fetcher != nil {
		if err := a.fetcher.Release(); err != nil {
			a.Log.Warn("failed to release the page fetcher", "container", a.spec.ID, "error", err)
		}
	}
	needsPages := !a.complete && !a.dead
	if a.lazy == nil || needsPages {
		return
	}
	if err := a.lazy.Close(); err != nil {
		a.Log.Warn("failed to close the page fetcher", "container", a.spec.ID, "error", err)
	}
}
