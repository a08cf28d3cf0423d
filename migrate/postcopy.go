package migrate

import (
	"context"
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate/memory"
)

// Answerer answers questions for pages of a copy that was frozen and handed over; memory.Answerer implements it.
type Answerer interface {
	Answer(question []byte) ([]byte, error)
}

// Lacking is the memory of a copy that runs without most of it; memory.Lazy implements it.
type Lacking interface {
	// Take takes an answer of the source, Lose is told that no more will come. Nobody who waits for memory goes on then.
	Take(answer []byte) error
	Lose(err error)
	// Again asks once more what has no answer.
	Again()
	// Err returns why it cannot become complete, nil if it can.
	Err() error
	// Rest returns nil when all of the memory is there; from then on the copy is like any other.
	Rest(ctx context.Context) error
	// Close lets go of the processes, which must have ended unless Rest has returned nil.
	Close() error
}

// Bringer is ready to bring memory to a copy that lacks it.
type Bringer interface {
	// Begin waits in an images folder for such processes, asks for their memory and brings it; what has not changed is in the store.
	// Fail is called once if it cannot go on; the processes must end before anything else is done.
	Begin(images string, store PageStore, ask func(question []byte), fail func(error)) (Lacking, error)
	// Release is for a copy that did not come (idempotent).
	Release() error
}

// roundsDir is where the target keeps, in the images folder, the memory that came before the freeze.
const roundsDir = "rounds"

// servePages begins to answer the target's questions for memory, which come at any time from the restore on.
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
	s.split(msgWant, take, func(error) { m.hangUp() }) // the target must not wait for an answer that never comes
	return nil
}

func answer(s *stream, answers Answerer, question []byte) error {
	pages, err := answers.Answer(question)
	if err != nil {
		return err
	}
	return s.post(msgPages, pages)
}

// untilComplete returns when the target has all of the memory of the copy that stands still here, or never will.
func (m *move) untilComplete(ctx context.Context) error {
	if !m.postCopy {
		return nil
	}
	m.shown.stage(0, "on %s, the rest of the memory follows", m.op.To)
	err := m.s.expect(msgWhole, nil, m.op.To)
	if err != nil {
		m.Log.Warn("the target is asked over a new connection whether it lacks memory", "container", m.spec.ID, "error", err)
		m.hangUp()
		for range m.s.aside { // until nobody answers over it any more
		}
		m.lend(ctx, m.op, m.answers)
	}
	m.clock.lap("memory later")
	return err
}

// postCopy says that most of the memory comes when the copy runs.
func (a *arrival) postCopy() bool { return a.op.Mode == cluster.ModePostCopy }

// restoreLazily restores the copy without most of its memory, which is looked after from the first of its processes on.
func (a *arrival) restoreLazily(ctx context.Context) (err error) {
	id := a.spec.ID
	a.ending = make(chan struct{}, 1)
	a.lacking, err = a.bringer.Begin(a.images, a.pages, a.ask, func(lost error) {
		a.Log.Error("a copy that lacks memory is ended", "container", id, "error", lost)
		if err := a.end(ctx, false); err != nil {
			a.Log.Error("end a copy that lacks memory", "container", id, "error", err)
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

// bringRest brings what the running copy lacks, and tells the source that it is not needed any more.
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
	_ = a.s.send(msgWhole, struct{}{}) // a source that has gone, or has come again, asks
	return nil
}

func (a *arrival) untilWhole(ctx context.Context) error {
	began := time.Now()
	err := a.lacking.Rest(ctx)
	if a.expectNoMore(); err != nil {
		return err
	}
	a.complete = true
	a.Log.Info("all of the memory is here", "container", a.spec.ID, "after", time.Since(began))
	return nil
}

// salvage brings the rest of the memory after a step has failed behind the commit: the source still has it, and a copy that is
// whole is recovered as in any live move.
func (a *arrival) salvage(ctx context.Context) error {
	if a.lacking == nil || !a.committed || a.complete || a.lacking.Err() != nil {
		return nil
	}
	return a.untilWhole(ctx)
}

// abandon ends a copy that will not get its memory, before anything else is done.
func (a *arrival) abandon(ctx context.Context, why error) error {
	if a.lacking == nil || a.complete {
		return nil
	}
	a.expectNoMore()
	a.lacking.Lose(why)
	if err := a.end(ctx, true); err != nil {
		return fmt.Errorf("end a copy that lacks memory: %w", err)
	}
	return nil
}

// end ends a copy that will not get its memory. The last one to do so says that: what runs afterwards was started from disk, and a
// loss that is noticed late must not end it.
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

// letGo ends what looks after the memory, at the very end. A copy that lacks memory and could not be ended waits for it for ever,
// until this agent ends, and its guard ends the copy.
func (a *arrival) letGo() {
	if a.lacking == nil && a.bringer != nil {
		if err := a.bringer.Release(); err != nil {
			a.Log.Warn("what was to look after the memory of a copy does not end", "container", a.spec.ID, "error", err)
		}
	}
	if a.lacking == nil || !a.complete && !a.dead {
		return
	}
	if err := a.lacking.Close(); err != nil {
		a.Log.Warn("what looked after the memory of a copy does not end", "container", a.spec.ID, "error", err)
	}
}
