package converge

import (
	"context"
	"reflect"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/desired"
	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/rtnl"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

const (
	settleTime   = 200 * time.Millisecond // after an event, for the other changes of the same command
	restTime     = 500 * time.Millisecond // between two rounds, which limits the cost of a fight
	pollInterval = 4 * time.Second        // for the objects that have no events, and for failed repairs
	fullInterval = 4 * time.Minute        // for anything else that has sent no event
)

// scope says which parts a round compares.
type scope struct {
	all, shared bool
	containers  map[int]bool
	repaired    []drift.Outcome // before the round, which only reports them
}

func (s *scope) include(id desired.ID) {
	if id.Kind != desired.Ports {
		s.shared = true
		return
	}
	if s.containers == nil {
		s.containers = map[int]bool{}
	}
	s.containers[id.Container] = true
}

// pending collects the scope of the next round.
type pending struct {
	wake chan struct{} // never closed

	mu    sync.Mutex
	scope scope
}

func (p *pending) add(widen func(*scope)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	widen(&p.scope)
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

func (p *pending) take() scope {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-p.wake:
	default:
	}
	taken := p.scope
	p.scope = scope{}
	return taken
}

// notice widens the scope by an event. The agent's own changes are mostly to ports, and cost one small comparison.
func (p *pending) notice(e rtnl.Event) {
	p.add(func(s *scope) {
		s.all = s.all || e.Lost
		if id, isContainer := naming.ContainerOf(e.Link); isContainer {
			s.include(desired.ID{Kind: desired.Ports, Container: id})
		} else {
			s.shared = true
		}
	})
}

// Run implements runtime.NetworkReconciler.
func (h *Host) Run(ctx context.Context, report func(runtime.NetworkReport)) error {
	view, err := rtnl.Open()
	if err != nil {
		return err
	}
	defer view.Close()
	tasks, ctx := errgroup.WithContext(ctx)
	tasks.Go(func() error { return rtnl.Watch(ctx, h.pending.notice) })
	tasks.Go(func() error { // each round compares the rules
		return h.kernel.Rules.Watch(ctx, func() { h.pending.add(func(*scope) {}) })
	})
	l := loop{repairer: repairer{host: h, view: view}, report: report}
	h.pending.add(func(s *scope) { s.all = true })
	l.run(ctx)
	return tasks.Wait()
}

// loop decides when to compare, and what to report.
type loop struct {
	repairer
	report   func(runtime.NetworkReport)
	tracker  drift.Tracker
	reported *runtime.NetworkReport // the last one
}

func (l *loop) run(ctx context.Context) {
	pending := &l.host.pending
	poll := time.NewTimer(wait.Aligned(pollInterval))
	defer poll.Stop()
	full := time.NewTicker(fullInterval)
	defer full.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-full.C:
			pending.add(func(s *scope) { s.all = true })
		case <-poll.C:
			poll.Reset(wait.Aligned(pollInterval))
			hasFaults := l.reported != nil && len(l.reported.Faults) > 0 // they may have expired
			hasFailures := len(l.failed) > 0 || l.detoured
			if changed := l.changedSilently(); changed || hasFaults || hasFailures {
				pending.add(func(s *scope) { s.shared = s.shared || changed })
			}
		case <-pending.wake:
			if l.reported == nil || wait.Sleep(ctx, settleTime) == nil {
				l.publish(l.round(pending.take()))
				_ = wait.Sleep(ctx, restTime) // the next select sees the end
			}
		}
	}
}

func (l *loop) publish(outcomes []drift.Outcome) {
	report := l.tracker.Update(time.Now(), outcomes)
	sameFaults := l.reported != nil && reflect.DeepEqual(l.reported.Faults, report.Faults)
	if !sameFaults || len(report.Repairs) > 0 {
		l.reported = &report
		l.report(report)
	}
}
