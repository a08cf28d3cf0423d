package snapshots

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// fixture is a cluster with the containers 101 and 102 on one host, and the schedule "s" that runs every hour.
type fixture struct {
	t           *testing.T
	s           *state.State
	alive, dead bool
}

func hour(n int) time.Time { return time.Date(2026, 1, 1, n, 0, 0, 0, time.UTC) }

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, s: state.NewState(), alive: true}
	create := state.CreateContainer{Container: cluster.Container{
		Spec:   cluster.Spec{Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}},
		Status: cluster.Status{Host: "host1"},
	}}
	f.apply(state.InitCluster{
		Settings: cluster.Settings{
			ID: "c", Pool: "10.77.0.0/16", PoolFirst: "10.77.1.1", PoolLast: "10.77.1.9", CACert: []byte("c"),
			CAKey: []byte("k"), GossipKey: make([]byte, 32),
		},
		Host: cluster.Host{
			Name: "host1", Address: "192.0.2.1:7443", Gossip: "192.0.2.1:7946", Key: "1", State: cluster.HostActive,
			Capacity: cluster.Resources{MilliCPU: 1000, RAM: 1 << 30, Disk: 1 << 30},
		},
	}, state.PutTemplate{Template: cluster.Template{Name: "tiny", Digest: "sha256:" + strings.Repeat("a", 64)}},
		create, create, state.AddSnapshotSchedule{Schedule: cluster.Schedule{
			Name: "s", EveryMS: time.Hour.Milliseconds(), Keep: cluster.Retention{Last: 1}, Created: hour(0),
		}})
	return f
}

func (f *fixture) apply(commands ...state.Command) {
	f.t.Helper()
	for _, c := range commands {
		var err error
		if f.s, _, err = f.s.Apply(c); err != nil {
			f.t.Fatalf("%T: %v", c, err)
		}
	}
}

// run does all that is due, ends each task at once, and checks the tasks and the error of the schedule.
func (f *fixture) run(now time.Time, tasks, failure string) {
	f.t.Helper()
	next := func() []state.Command {
		commands, tasks := due(f.s, now, true,
			func(string) bool { return f.alive }, func(string) bool { return f.dead })
		for _, op := range tasks {
			commands = append(commands, state.BeginTask{Operation: op})
		}
		return commands
	}
	var got []string
	for commands := next(); len(commands) > 0; commands = next() {
		f.apply(commands...)
		if begin, ok := commands[len(commands)-1].(state.BeginTask); ok {
			if len(next()) > 0 {
				f.t.Fatal("the host would run two tasks at a time")
			}
			op := begin.Operation
			got = append(got, fmt.Sprint(op.Kind, " ", op.Container))
			f.apply(state.EndTask{Operation: op.ID, At: now})
		}
	}
	if p := f.s.SnapshotSchedules()[0]; strings.Join(got, ", ") != tasks || p.Status.Error != failure {
		f.t.Errorf("at %v the tasks are %q and the error is %q; want %q and %q", now, got, p.Status.Error, tasks,
			failure)
	}
}

func TestRuns(t *testing.T) {
	f := newFixture(t)
	f.run(hour(0), "snapshot 101, snapshot 102", "")
	f.run(hour(1).Add(-time.Second), "", "")
	f.run(hour(3), "snapshot 101, drop-snapshot 101, snapshot 102, drop-snapshot 102", "")

	f.alive = false
	f.run(hour(4), "", "")
	f.dead = true
	f.run(hour(4), "", "ct102 (102): its host host1 is down")
}

func TestLockedAndDestroyedContainers(t *testing.T) {
	f := newFixture(t)
	f.apply(state.BeginTask{Operation: cluster.Operation{
		ID: "user", Kind: cluster.OpReinstall, Container: 101, From: "host1", Generation: 1, Task: &cluster.Task{},
	}})
	f.run(hour(0), "snapshot 102", "")
	f.apply(state.EndTask{Operation: "user"})
	f.run(hour(0), "snapshot 101", "")

	f.apply(state.BeginSnapshotRun{Name: "s", At: hour(1)}, state.TrashContainer{ID: 101, At: hour(1)})
	f.run(hour(1), "snapshot 102, drop-snapshot 102", "")
	if p := f.s.SnapshotSchedules()[0]; !p.Status.Succeeded.Equal(hour(1)) {
		t.Errorf("the run has not succeeded: %+v", p)
	}
}

func TestStuckTaskHoldsUpOnlyItsContainer(t *testing.T) {
	f := newFixture(t)
	tasksAt := func(now time.Time) []cluster.Operation {
		commands, tasks := due(f.s, now, true, func(string) bool { return true }, func(string) bool { return false })
		f.apply(commands...)
		return tasks
	}
	tasksAt(hour(1))
	stuck := tasksAt(hour(1))[0]
	f.apply(state.BeginTask{Operation: stuck})
	if tasks := tasksAt(hour(1).Add(time.Second)); len(tasks) != 0 {
		t.Errorf("two tasks run at once: %+v", tasks)
	}
	if tasks := tasksAt(hour(1).Add(taskTurn)); len(tasks) != 1 || tasks[0].Container == stuck.Container {
		t.Errorf("after the turn of the stuck task, these begin: %+v", tasks)
	}
}

func TestClonedSnapshotHoldsUpOnlyItsDeletion(t *testing.T) {
	f := newFixture(t)
	f.run(hour(0), "snapshot 101, snapshot 102", "")
	f.apply(state.BeginCloneJob{Operation: cluster.Operation{
		ID: "clones", Kind: cluster.OpClones, Container: 101, From: "host1", Generation: 1,
		Task: &cluster.Task{Snapshot: f.s.Container(101).Snapshots[0].Name},
	}})
	f.run(hour(1), "snapshot 101, snapshot 102, drop-snapshot 102", "")
	f.apply(state.EndCloneJob{Operation: "clones", At: hour(1)})
	f.run(hour(1), "drop-snapshot 101", "")
}
