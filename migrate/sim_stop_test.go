package migrate

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// simOperator stops the migration that first reaches a failpoint.
type simOperator struct {
	at      Failpoint
	hangs   bool // the step then hangs for hangTime
	calm    bool // there are no faults, so the other host must roll back during that time
	reached bool
	stopped bool // the abort was accepted
}

const hangTime = time.Minute

// hook is the Hook of a simulated agent.
func (a *simAgent) hook(p Failpoint, operation string) error {
	s := a.h.s
	o := &s.operator
	if p != o.at {
		return nil
	}
	first := false
	_ = a.do("the operator stops it at "+string(p), func() error {
		if first = !o.reached; first {
			s.stop(operation)
		}
		return nil
	})
	if !first || !o.hangs {
		return nil
	}
	time.Sleep(hangTime)
	return a.do("the step continues", func() error {
		if o.calm && o.stopped {
			s.checkOtherHost(a.h)
		}
		return nil
	})
}

func (s *sim) stop(operation string) {
	s.operator.reached = true
	s.faulted = time.Now().Add(hangTime)
	if s.operator.hangs {
		s.apart += hangTime
	}
	committed := outcomeOf(s.state().Operation(operation)) == Committed
	next, _, err := s.state().Apply(state.AbortMigration{Operation: operation, Reason: "stopped", At: time.Now()})
	if errors.Is(err, cluster.ErrStale) != committed {
		s.violate("committed: %v; the stop returned %v", committed, err)
	}
	if err != nil {
		return
	}
	s.operator.stopped = true
	s.log = append(s.log, next)
	if s.container().Operation == operation {
		s.violate("the container is still locked after the stop")
	}
}

// checkOtherHost checks that a stop has taken effect on the host whose step does not hang.
func (s *sim) checkOtherHost(hanging *simHost) {
	other := s.hosts[1-hanging.index]
	runs := other.able() && other.open
	if other.name == s.container().Host && !runs {
		s.violate("the source has not resumed the container: %s", other.describe())
	}
	if other.name != s.container().Host && other.ct != nil {
		s.violate("the target has kept its copy: %s", other.describe())
	}
}

// An operator can stop a migration at every failpoint, also while that step hangs. The first schedule of each case has
// no faults. The others reach the failpoints of the recovery.
func TestStopAtEveryFailpoint(t *testing.T) {
	regular := len(Failpoints())
	points := append(Failpoints(), FailpointSourceMarked, FailpointSourceRollback, FailpointSourceRollForward,
		FailpointSourceRolledBack, FailpointSourceLost, FailpointSourceRestarted, FailpointSourceRecover,
		FailpointSourceSettled, FailpointTargetPostCopy, FailpointTargetComplete, FailpointTargetFinished,
		FailpointTargetDiscard, FailpointTargetDiscarded, FailpointTargetRecover, FailpointTargetSettled,
		FailpointTargetRecovered, FailpointTargetRetry)
	schedules := 2
	if testenv.Long() {
		schedules = 12
	}
	seed := testenv.Seed(t)
	for i, p := range points {
		reached := false
		for _, mode := range cluster.Modes() {
			for n := range 2 * schedules {
				seed++
				o := simOperator{at: p, hangs: n%2 == 1, calm: n < 2}
				reached = simulateStop(t, seed, mode, o) || reached
			}
		}
		needsPages := strings.HasSuffix(string(p), ".memory") || p == FailpointTargetStaged // the simulation has none
		if i < regular && !reached && !needsPages {
			t.Errorf("no schedule has reached %s", p)
		}
	}
}

func simulateStop(t *testing.T, seed uint64, mode string, o simOperator) (reached bool) {
	var s *sim
	synctest.Test(t, func(*testing.T) {
		s = newSim(seed)
		s.mode = mode
		s.operator = o
		s.sudden = false
		if o.calm {
			s.faults = nil
			s.late = 0
			s.migrations = 1
		}
		s.run()
		time.Sleep(hangTime) // a dead agent's step may still hang
	})
	if o.calm && s.operator.stopped && s.container().Host != "a" {
		s.violate("the container has moved although its migration was stopped")
	}
	if len(s.violations) > 0 {
		t.Fatalf("seed %d, %s, %+v: %v\n%s", seed, mode, o, s.violations, s.trace)
	}
	return s.operator.reached
}
