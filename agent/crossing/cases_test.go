package crossing_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/migrations"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// TestCases has the meetings that need more than the table says.
func TestCases(t *testing.T) {
	t.Parallel()
	st := newStage(t, 3)
	for name, test := range map[string]func(*subject){
		"a clone expires in the queue":                      cloneExpiresInTheQueue,
		"an interrupted stop still removes":                 interruptedStopRemoves,
		"a limit is set while the container falls asleep":   limitIsSetDuringASleep,
		"a sleep outlasts its timeout":                      sleepOutlastsItsTimeout,
		"a preflight check meets a sleep":                   preflightMeetsASleep,
		"a limit is set during a suspend":                   limitIsSetDuringASuspend,
		"a hostname outlasts its request":                   hostnameOutlastsItsRequest,
		"clones delete their temporary snapshot":            clonesDeleteTheirSnapshot,
		"clones outlast their request and their leader":     clonesOutlastTheirLeader,
		"stopped clones leave nothing":                      stoppedClonesLeaveNothing,
		"a forced deletion of the original ends its clones": forcedDeletionEndsClones,
		"a refused limit is shown as pending":               refusedLimitIsPending,
		"a mount waits until the mounts can be read":        mountWaitsForTheList,
		"a mount meets a sleep":                             mountMeetsASleep,
		"a start waits for an interrupted suspend":          startWaitsForASuspend,
		"a suspend overtakes a restart":                     suspendOvertakesARestart,
		"a start outlasts a lost leader":                    startOutlastsALostLeader,
		"a follower reports a lost wake":                    followerReportsALostWake,
		"a resume overtakes an offline migration":           resumeOvertakesAMigration,
		"a drain waits for a start":                         drainWaitsForAStart,
		"a drain moves a container that has failed":         drainMovesAFailedContainer,
	} {
		passed := t.Run(name, func(t *testing.T) {
			s := st.newSubject(t)
			test(s)
			s.settle()
		})
		if !passed {
			return
		}
		st.castHosts()
	}
}

func cloneExpiresInTheQueue(s *subject) {
	release, snapshot := s.hold(activity{run: takeSnapshot}, "freeze")
	expires := time.Now().Add(2 * time.Second)
	time.AfterFunc(time.Until(expires), release)
	_, err := s.client().Clone(s.t.Context(), s.name, api.CloneRequest{Expires: cluster.MomentOf(expires)})
	agenttest.WantError(s.t, err, api.CodeTimeout, "the clone has expired")
	agenttest.Must(s.t, <-snapshot)
}

func interruptedStopRemoves(s *subject) {
	_, err := s.client().Set(s.t.Context(), s.name, api.SetRequest{"rm": true})
	agenttest.Must(s.t, err)
	request, interrupt := context.WithCancel(s.t.Context())
	release, stopped := s.hold(activity{run: func(context.Context, *subject) error { return stop(request, s) }}, "stop")
	interrupt()
	<-stopped
	release()
	agenttest.WaitUntil(s.t, "it is in the trash", func() bool { return s.record().InTrash() })
}

func sleepWithin(timeout time.Duration) activity {
	return activity{run: func(ctx context.Context, s *subject) error {
		_, err := s.client().Action(ctx, s.name, "sleep", api.ActionRequest{Wait: api.Duration(timeout)})
		return err
	}}
}

func sleepOutlastsItsTimeout(s *subject) {
	release, result := s.hold(sleepWithin(3*time.Second), "suspend")
	agenttest.WantError(s.t, <-result, api.CodeTimeout, "has not fallen asleep yet")
	release()
	agenttest.WaitUntil(s.t, "it sleeps", func() bool { return s.record().State == cluster.Sleeping })
}

// preflightMeetsASleep lets the check see the processes in the middle of their dump.
func preflightMeetsASleep(s *subject) {
	release, asleep := s.hold(sleepWithin(0), "suspend")
	scan := func() []api.Blocker {
		release()
		return []api.Blocker{{What: "is being traced"}}
	}
	s.scan.Store(&scan)
	defer s.scan.Store(nil)
	_, err := s.client().Snapshot(s.t.Context(), s.name, api.SnapshotRequest{Name: "new", Memory: true})
	release()
	agenttest.Must(s.t, errors.Join(err, <-asleep))
}

func limitIsSetDuringASleep(s *subject) {
	release, asleep := s.hold(sleepWithin(0), "suspend")
	set := s.start(activity{run: setLimit})
	agenttest.WaitUntil(s.t, "the limit is recorded", func() bool { return s.record().Limits.RAM == 2*memory })
	release()
	agenttest.Must(s.t, errors.Join(<-asleep, <-set, <-s.start(activity{run: wake})))
	if ram := s.owner.Engine.Limits(s.id).RAM; ram != 2*memory {
		s.t.Errorf("after the wake, the limit is %d", ram)
	}
}

func action(name string) activity {
	return activity{run: func(ctx context.Context, s *subject) error {
		_, err := s.client().Action(ctx, s.name, name, api.ActionRequest{})
		return err
	}}
}

func startWaitsForASuspend(s *subject) {
	release, _ := s.hold(action("suspend"), "suspend")
	_, err := s.client().Action(s.t.Context(), s.name, "start", api.ActionRequest{Wait: api.Duration(patience)})
	agenttest.WantError(s.t, err, api.CodeConflict, "has not finished the suspend")
	agenttest.WantError(s.t, migrate(s.t.Context(), s), api.CodeConflict, "is being suspended")
	started := s.start(action("start"))
	release()
	agenttest.Must(s.t, <-started)
}

// resumeOvertakesAMigration has the resume between the choice of the mode and the commit.
func resumeOvertakesAMigration(s *subject) {
	s.leader.Act(s.name, "suspend", api.ActionRequest{})
	suspended := s.record()
	s.leader.Act(s.name, "start", api.ActionRequest{})
	controller := migrations.Controller{Store: s.leader.Node().Store}
	for _, m := range []cluster.Migration{{To: s.target.Config.Name}, {To: suspended.Host, Storage: otherPool}} {
		m.Mode = cluster.ModeOffline
		_, err := controller.Begin(s.t.Context(), suspended, cluster.Operation{ID: s.newName(), Migration: m})
		if !errors.Is(err, cluster.ErrConflict) {
			s.t.Errorf("%+v would restart it: %v", m, err)
		}
	}
}

func suspendOvertakesARestart(s *subject) {
	release, _ := s.hold(action("restart"), "stop")
	suspended := s.start(action("suspend"))
	agenttest.WaitUntil(s.t, "it is requested", func() bool { return s.record().IsSuspending() })
	release()
	agenttest.Must(s.t, <-suspended)
}

func startOutlastsALostLeader(s *subject) {
	s.leader.Act(s.name, "stop", api.ActionRequest{})
	s.owner.Engine.With(func(e *agenttest.Engine) { e.StartErr = raftstore.ErrUnknownOutcome })
	_, err := s.client().Action(s.t.Context(), s.name, "start", api.ActionRequest{Wait: api.Duration(time.Second)})
	s.owner.Engine.With(func(e *agenttest.Engine) { e.StartErr = nil })
	agenttest.WantError(s.t, err, api.CodeTimeout, "continues")
}

func followerReportsALostWake(s *subject) {
	putToSleep(s)
	_, err := s.client().Set(s.t.Context(), s.name, api.SetRequest{"sleep_after": cluster.Millis(3600_000)})
	agenttest.Must(s.t, err)
	s.owner.Engine.With(func(e *agenttest.Engine) { e.ResumeErr = runtime.ResumeError{Err: errors.New("damaged")} })
	defer s.owner.Engine.With(func(e *agenttest.Engine) { e.ResumeErr = nil })
	agenttest.Must(s.t, <-s.start(activity{run: wake}))
	agenttest.WaitUntil(s.t, "it runs, and sleeps no more", func() bool {
		return s.record().State == cluster.Running && s.record().SleepAfter == 0
	})
}

func limitIsSetDuringASuspend(s *subject) {
	release, suspended := s.hold(action("suspend"), "suspend")
	set := s.start(activity{run: setLimit})
	agenttest.WaitUntil(s.t, "the limit is recorded", func() bool { return s.record().Limits.RAM == 2*memory })
	release()
	agenttest.Must(s.t, errors.Join(<-suspended, <-set))
}

// hostnameOutlastsItsRequest only commits the change, like a leader that dies afterwards.
func hostnameOutlastsItsRequest(s *subject) {
	set := state.SetContainer{ID: s.id, Values: cluster.Values{"hostname": "other"}}
	_, err := s.leader.Node().Store.Commit(s.t.Context(), set)
	agenttest.Must(s.t, err)
	agenttest.WaitUntil(s.t, "the guest has it", func() bool { return s.owner.Engine.Hostname(s.id) == "other" })
}

// refusedLimitIsPending only commits the change, like a leader that dies before it can undo that.
func refusedLimitIsPending(s *subject) {
	s.owner.Engine.With(func(e *agenttest.Engine) { e.UpdateErr = errors.New("too low") })
	set := state.SetContainer{ID: s.id, Values: cluster.Values{"ram": int64(3 * memory)}}
	_, err := s.leader.Node().Store.Commit(s.t.Context(), set)
	agenttest.Must(s.t, err)
	agenttest.WaitUntil(s.t, "it is shown", func() bool { return strings.Contains(s.record().Pending, "too low") })

	s.owner.Engine.With(func(e *agenttest.Engine) { e.UpdateErr = nil })
	agenttest.Must(s.t, <-s.start(activity{run: setLimit}))
	agenttest.WaitUntil(s.t, "nothing is pending", func() bool { return s.record().Pending == "" })
}

// mountWaitsForTheList must not fail, because an earlier try may have given the volume to the processes.
func mountWaitsForTheList(s *subject) {
	s.owner.Engine.With(func(e *agenttest.Engine) { e.MountsErr = errors.New("too many mounts") })
	agenttest.Must(s.t, <-s.start(activity{run: bind}))
}

func mountMeetsASleep(s *subject) {
	release, _ := s.hold(sleepWithin(0), "suspend")
	unbound := s.start(activity{run: unbind})
	agenttest.WaitUntil(s.t, "the task has begun", func() bool { return s.record().Operation != "" })
	release()
	agenttest.Must(s.t, <-unbound)
	if mounts := s.record().Mounts; len(mounts) > 0 || !s.owner.Engine.Runs(s.id) {
		s.t.Errorf("it is %s, with the mounts %v", s.record().State, mounts)
	}
}

// cloneTwice makes two clones of the current state, and waits for them at most for some time.
func cloneTwice(wait time.Duration) activity {
	return activity{run: func(ctx context.Context, s *subject) error {
		request := api.ClonesRequest{Count: 2, Host: s.owner.Config.Name}
		request.Clone.Wait = api.Duration(wait)
		_, err := s.client().Clones(ctx, s.name, request)
		return err
	}}
}

// wantLeft waits until there are some containers, and the original has no temporary snapshot.
func (s *subject) wantLeft(containers int) {
	s.t.Helper()
	agenttest.WaitUntil(s.t, "only complete clones are left", func() bool {
		return s.state().Count() == containers && len(s.record().Snapshots) == 2 && s.record().Operation == ""
	})
}

func clonesDeleteTheirSnapshot(s *subject) {
	agenttest.Must(s.t, <-s.start(cloneTwice(0)))
	if c := s.record(); s.state().Count() != 3 || len(c.Snapshots) != 2 || c.Operation != "" {
		s.t.Errorf("there are %d containers, and the original is %+v", s.state().Count(), c)
	}
}

func clonesOutlastTheirLeader(s *subject) {
	release, result := s.hold(cloneTwice(time.Second), "freeze")
	agenttest.WantError(s.t, <-result, api.CodeTimeout, "the operation continues")
	disturbances["the leader changes"](s, release)
	release()
	s.wantLeft(3)
}

func stoppedClonesLeaveNothing(s *subject) {
	_, result := s.hold(cloneTwice(0), "freeze")
	for _, op := range s.state().CloneJobsInProgress() {
		_, err := s.client().StopOperation(s.t.Context(), op.ID)
		agenttest.Must(s.t, err)
	}
	agenttest.WantError(s.t, <-result, api.CodeFailed, "a user stopped it")
	s.wantLeft(1)
}

func forcedDeletionEndsClones(s *subject) {
	_, result := s.hold(activity{run: cloneBase}, "copy")
	_, err := s.client().Action(s.t.Context(), s.name, "destroy", api.ActionRequest{Now: true, Force: true})
	agenttest.Must(s.t, err)
	agenttest.WantError(s.t, <-result, api.CodeFailed, "forced stop")
	agenttest.WaitUntil(s.t, "no container is left", func() bool { return s.state().Count() == 0 })
}

// report commits a state of the container, as its host would.
func (s *subject) report(now cluster.ContainerState) {
	c := s.record()
	_, err := s.leader.Node().Store.Commit(s.t.Context(),
		state.ReportContainer{ID: c.ID, Host: c.Host, Generation: c.Generation, State: now})
	agenttest.Must(s.t, err)
}

func drainWaitsForAStart(s *subject) {
	release, restarted := s.hold(action("restart"), "stop")
	s.report(cluster.Starting)
	op, err := s.client().Drain(s.t.Context(), s.owner.Config.Name, api.PlanRequest{})
	agenttest.Must(s.t, err)
	release()
	agenttest.Must(s.t, errors.Join(<-restarted, finish(s.t.Context(), s, op, nil)))
	if move := s.state().LastMove(s.id); move == nil || move.Mode != cluster.ModeLive {
		s.t.Errorf("its last migration is %+v", move)
	}
}

func drainMovesAFailedContainer(s *subject) {
	s.leader.Act(s.name, "stop", api.ActionRequest{})
	s.owner.Engine.With(func(e *agenttest.Engine) { e.StartErr = errors.New("no init") })
	defer s.owner.Engine.With(func(e *agenttest.Engine) { e.StartErr = nil })
	s.leader.WantRejected(s.name, "start", api.ActionRequest{}, api.CodeFailed, "no init")
	agenttest.Must(s.t, <-s.start(activity{run: drain}))
	if s.record().Host == s.owner.Config.Name {
		s.t.Error("it has stayed")
	}
}

// The deletion would be a task on that host, which forbids a start on another one.
func TestLeftSnapshotWaitsForItsHost(t *testing.T) {
	t.Parallel()
	s := newStage(t, 2).newSubject(t)
	c := s.record()
	s.owner.Stop()
	agenttest.WaitUntil(t, "the owner is down", func() bool { return !s.leader.Node().Peers.Alive(c.Host) })
	task := &cluster.Task{Snapshot: "left", Expires: cluster.MomentOf(time.Now())}
	op := cluster.Operation{
		ID: "left", Kind: cluster.OpSnapshot, Container: c.ID, From: c.Host, Generation: c.Generation, Task: task,
	}
	for _, command := range []state.Command{state.BeginTask{Operation: op}, state.EndTask{Operation: op.ID}} {
		_, err := s.leader.Node().Store.Commit(t.Context(), command)
		agenttest.Must(t, err)
	}
	agenttest.Must(t, s.expiryDuty().Tick(t.Context(), time.Now()))
	if id := s.record().Operation; id != "" {
		t.Errorf("operation %s has begun on a host that is down", id)
	}
	s.owner.Start()
	s.wantLeft(1)
}
