package migrate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/migrate/memory"
	"github.com/vzcluster/vzcluster/runtime"
)

// simAgent is one agent process. It implements Agent and Cluster.
type simAgent struct {
	h       *simHost
	ctx     context.Context
	cancel  context.CancelFunc
	dead    bool
	stalled time.Time // it is stalled until then
	mover   *Manager
	changed chan struct{}
	asked   map[string]int

	poked chan struct{}
	locks lock.Table
}

// start starts an agent, with a replica that may be behind.
func (h *simHost) start() {
	s := h.s
	h.life++
	h.replica = s.rng.IntN(len(s.log))
	if s.chance(50) {
		h.replica = len(s.log) - 1
	}
	a := &simAgent{h: h, changed: make(chan struct{}), poked: make(chan struct{}, 1), asked: map[string]int{}}
	a.ctx, a.cancel = context.WithCancel(context.Background())
	h.agent = a
	disk, log, coordinator := agentDisk{a}, slog.New(slog.DiscardHandler), &ClusterCoordinator{Host: h.name, Cluster: a}
	source := &Source{
		Host: hostOf(simKernel{a, "source: "}), Coordinator: coordinator, Copy: simKernel{a, "source: "}, Disk: disk,
		Dir: simDir,
		Log: log, Dial: a.dial,
		Spec: func(*cluster.Container) (runtime.Spec, error) { return spec(), nil },
	}
	target := &Target{
		Name: h.name, Host: hostOf(simKernel{a, "target: "}), Coordinator: coordinator, Copy: simKernel{a, "target: "},
		MemoryComplete: simKernel{a, "target: "}.Complete, Disk: disk, Dir: simDir, Log: log,
		Spec: func(ctx context.Context, ct *cluster.Container) (runtime.Spec, error) {
			return spec(), a.Quiesce(ctx, ct.ID)
		},
	}
	source.Hook, target.Hook = a.hook, a.hook
	source.NewPageSource = func(*memory.Sender, []int) (PageSource, error) {
		return simPageSource{simKernel{a, "source: "}}, nil
	}
	target.NewPageFetcher = simKernel{a, "target: "}.lazy
	a.mover = NewManager(a, source, target)
	go func() { _ = a.mover.Run(a.ctx) }()
	go a.reconcile()
}

// die kills the agent. Its calls have no effect any more, and its connections close.
func (h *simHost) die() {
	a := h.agent
	if a == nil {
		return
	}
	s := h.s
	if h.ct != nil && h.ct.lacks { // the memory guard
		s.logf("the guard kills the copy on %s", h.name)
		h.release()
	}
	s.mu.Lock()
	a.dead, h.agent = true, nil
	var others []*event
	for _, e := range s.parked {
		if e.agent != a {
			others = append(others, e)
		} else if e.dead != nil {
			e.dead()
		}
	}
	s.parked = others
	for _, c := range h.criu {
		c.answered = c.caller != a && c.answered || c.caller == a && len(c.answer) > 0
	}
	for _, c := range s.conns {
		for _, e := range c.ends {
			if e.agent == a {
				e.closed = true
				e.changed.Broadcast()
			}
		}
	}
	s.mu.Unlock()
	a.cancel()
}

// do runs f when the scheduler picks it.
func (a *simAgent) do(what string, f func() error) error {
	done := make(chan error, 1)
	e := &event{
		key: a.h.name + ": " + what, agent: a,
		run:  func() { done <- f() },
		dead: func() { done <- errDead },
	}
	if !a.h.s.park(e) {
		return errDead
	}
	return <-done
}

type asker struct{}

// ask sends a request to the leader and waits for the reply. Either may be delayed or lost, and the agent may die in
// between.
func (a *simAgent) ask(ctx context.Context, what string, f func() (any, error)) (any, error) {
	type answer struct {
		v   any
		err error
	}
	s, got := a.h.s, make(chan answer, 1)
	who, _ := ctx.Value(asker{}).(string)
	what = who + what
	s.mu.Lock()
	a.asked[what]++
	key := fmt.Sprintf("%s.%d: %s %d", a.h.name, a.h.life, what, a.asked[what])
	dead := a.dead
	s.mu.Unlock()
	if dead {
		return nil, errDead
	}
	link := func() bool { return s.link(a.h.name, "L") }
	s.park(&event{key: key + " is asked", ready: link, run: func() {
		v, err := f()
		if err != nil {
			s.logf("it is refused: %v", err)
		}
		if s.loseNext > 0 && s.chance(50) {
			s.loseNext--
			s.logf("the answer is lost: %v", err)
			return
		}
		s.park(&event{key: key + " is answered", ready: link, agent: a, run: func() { got <- answer{v, err} }})
	}})
	select {
	case r := <-got:
		return r.v, r.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (a *simAgent) Commit(ctx context.Context, c state.Command) (any, error) {
	return a.ask(ctx, fmt.Sprintf("%T %v", c, commandOf(c)), func() (any, error) {
		s := a.h.s
		next, v, err := s.state().Apply(c)
		if next != s.state() {
			s.log = append(s.log, next)
		}
		return v, err
	})
}

// commandOf tells commands of the same type apart.
func commandOf(c state.Command) string {
	switch c := c.(type) {
	case state.CommitMigration:
		return c.Operation
	case state.AbortMigration:
		return c.Operation
	case state.FinishMigration:
		return c.Operation
	case state.ReportContainer:
		return string(c.State)
	}
	return ""
}

func (a *simAgent) Read(ctx context.Context, id int) (*cluster.Container, error) {
	v, err := a.ask(ctx, "read", func() (any, error) {
		if ct := a.h.s.state().Container(id); ct != nil {
			return ct, nil
		}
		return nil, cluster.ErrNotFound
	})
	if err != nil {
		return nil, err
	}
	return v.(*cluster.Container), nil
}

func (a *simAgent) State() *state.State { return a.h.s.log[a.h.replica] }

func (a *simAgent) Changed() <-chan struct{} { return a.changed }

func (a *simAgent) RestartDue(int) bool { return false }

func (a *simAgent) Enqueue(int) {
	select {
	case a.poked <- struct{}{}:
	default:
	}
}

func (a *simAgent) Lock(op *cluster.Operation) (func(), bool) { return a.locks.Migrate(op) }

func (a *simAgent) Quiesce(ctx context.Context, id int) error { return a.locks.Quiesce(ctx, id) }

// confirmTimeout is how long reconciliation waits for the leader.
const confirmTimeout = 10 * time.Second

// reconcile models the part of the reconciler that interacts with migrations. It removes another host's copy, starts
// this host's stopped copy, and skips a container that is being migrated.
func (a *simAgent) reconcile() {
	ctx := context.WithValue(a.ctx, asker{}, "reconcile: ")
	for a.ctx.Err() == nil {
		changed := a.changed
		unlock, _ := a.locks.Try(ctid, lock.Step, "a step")
		pause := 30 * time.Second
		once, cancel := context.WithTimeout(ctx, confirmTimeout)
		if more, err := a.reconcileOnce(once); err != nil || more {
			pause = time.Second
		}
		cancel()
		unlock()
		select {
		case <-a.ctx.Done():
		case <-changed:
		case <-a.poked:
		case <-time.After(pause):
		}
		select { // select picks at random, and the run must be deterministic
		case <-a.poked:
		default:
		}
	}
}

func (a *simAgent) reconcileOnce(ctx context.Context) (more bool, err error) {
	k := simKernel{a, "reconcile: "}
	s := a.State()
	ct, op := s.Container(ctid), s.ActiveMigration(ctid)
	st, err := k.Status(ctid)
	if err != nil {
		return false, err
	}
	moving := a.locks.Held(ctid, lock.Migration) || op != nil
	switch {
	case moving || ct.Operation != "":
		if ct.Host == a.h.name && st.Running {
			return false, a.recordApplied(ct)
		}
		return false, nil
	case ct.Host == a.h.name && a.h.applied > ct.Generation:
		return false, nil
	case ct.Host != a.h.name:
		if !st.Running && a.h.layer == nil && a.h.ct == nil {
			return false, nil
		}
		now, err := a.Read(ctx, ctid)
		if err != nil || now.Host == a.h.name || now.Operation != "" {
			return false, err
		}
		return false, k.Destroy(ctx, ctid)
	case st.Running:
		return false, a.recordApplied(ct)
	case a.h.applied == ct.Generation: // its init has exited
		if ct.State == cluster.Failed {
			return false, nil
		}
		_, err := a.report(ctx, ct, cluster.Failed)
		return false, err
	}
	now, err := a.report(ctx, ct, cluster.Starting)
	if err != nil || now == nil || now.Operation != "" || now.Host != a.h.name || now.Generation != ct.Generation {
		return true, err
	}
	if err := k.Start(ctx, spec()); err != nil {
		return false, err
	}
	if err := a.recordApplied(ct); err != nil {
		return false, err
	}
	_, err = a.report(ctx, ct, cluster.Running)
	return false, err
}

func (a *simAgent) recordApplied(ct *cluster.Container) error {
	if a.h.applied == ct.Generation {
		return nil
	}
	return a.do("reconcile: note", func() error { a.h.applied = ct.Generation; return nil })
}

func (a *simAgent) report(
	ctx context.Context, ct *cluster.Container, seen cluster.ContainerState,
) (*cluster.Container, error) {
	v, err := a.Commit(ctx, state.ReportContainer{ID: ctid, Host: a.h.name, Generation: ct.Generation, State: seen})
	if errors.Is(err, cluster.ErrStale) {
		return nil, nil
	}
	now, _ := v.(*cluster.Container)
	return now, err
}
