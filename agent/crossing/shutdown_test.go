package crossing_test

import (
	"context"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// shutDownDuring holds an activity at a step, shuts the owner down, and boots it again. The activity may fail.
func shutDownDuring(s *subject, first activity, step string) {
	release, result := s.hold(first, step)
	shutDown := s.start(activity{run: func(ctx context.Context, s *subject) error {
		_, err := s.owner.Shutdown(ctx, api.ShutdownRequest{How: "suspend"})
		return err
	}})
	agenttest.WaitUntil(s.t, "the shutdown has begun", s.owner.Node().Reconciler.Locks.ShuttingDown)
	release() // some steps cannot be interrupted
	agenttest.Must(s.t, <-shutDown)
	if s.owner.Engine.Runs(s.id) {
		s.t.Error("the container still runs after the shutdown")
	}
	s.owner.PowerOff()
	s.owner.Start()
	<-result
}

func TestShutdownDuringEveryOperation(t *testing.T) {
	forEachStep(t, 2, func(t *testing.T, st *stage, first activity, step string) {
		s := st.newSubject(t)
		shutDownDuring(s, first, step)
		if kind := first.sample.Kind; kind != cluster.OpSwitch && kind != cluster.OpReinstall {
			agenttest.WaitUntil(t, "the operation has ended", func() bool { return s.record().Operation == "" })
			s.wantResumed()
		}
		s.settle()
	})
}

func TestShutdownDuringASuspend(t *testing.T) {
	t.Parallel()
	s := newStage(t, 2).newSubject(t)
	shutDownDuring(s, action("suspend"), "suspend")
	s.wantResumed()
	s.settle()
}

func TestShutdownDuringATaskWithoutAQuorum(t *testing.T) {
	t.Parallel()
	s := newStage(t, 2).newSubject(t)
	s.hold(activity{run: takeSnapshot}, "freeze")
	s.leader.Stop()
	ctx, cancel := context.WithTimeout(t.Context(), 2*agenttest.WaitTimeout)
	defer cancel()
	_, err := s.owner.Shutdown(ctx, api.ShutdownRequest{How: "suspend"})
	agenttest.Must(t, err)
	if memory, _ := s.owner.Engine.Suspension(s.id); memory == "" {
		t.Error("the container was not suspended")
	}
}
