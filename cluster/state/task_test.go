package state

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// lifeCommands returns the commands that leave container 101 running on h1.
func lifeCommands() []Command {
	return []Command{
		create(101, "h1"),
		SetDesired{ID: 101, Desired: cluster.WantRunning},
		ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Running},
	}
}

func task(id string, kind cluster.OperationKind, t cluster.Task) BeginTask {
	return BeginTask{Operation: cluster.Operation{
		ID: id, Kind: kind, Container: 101, From: "h1", Generation: 1, Task: &t, Started: at(4),
	}}
}

func TestTaskRefusals(t *testing.T) {
	kept := append(lifeCommands(), task("s", cluster.OpSnapshot, cluster.Task{Snapshot: "one"}),
		EndTask{Operation: "s", At: at(5)})
	trash := append(lifeCommands(), TrashContainer{ID: 101, At: at(5)})
	testRefusals(t, []refused{
		{
			"no task", lifeCommands(),
			BeginTask{Operation: cluster.Operation{
				ID: "x", Kind: cluster.OpSnapshot, Container: 101, From: "h1", Generation: 1,
			}},
			cluster.ErrInvalid, "task parameters",
		},
		{
			"a migration", lifeCommands(), task("x", cluster.OpMigrate, cluster.Task{}), cluster.ErrInvalid,
			"cannot be started by this command",
		},
		{
			"not the owner", lifeCommands(),
			BeginTask{Operation: cluster.Operation{
				ID: "x", Kind: cluster.OpSnapshot, Container: 101, From: "h2", Generation: 1,
				Task: &cluster.Task{Snapshot: "a"},
			}},
			cluster.ErrStale, "belongs to host",
		},
		{
			"a bad name", lifeCommands(), task("x", cluster.OpSnapshot, cluster.Task{Snapshot: "../x"}),
			cluster.ErrInvalid, "not a valid snapshot name",
		},
		{
			"the name is taken", kept, task("x", cluster.OpSnapshot, cluster.Task{Snapshot: "one"}),
			cluster.ErrConflict, "already",
		},
		{
			"memory of a stopped one", []Command{create(101, "h1")}, task("x", cluster.OpSnapshot,
				cluster.Task{Snapshot: "m", Memory: true}), cluster.ErrConflict, "not running",
		},
		{
			"no such snapshot", kept, task("x", cluster.OpSwitch, cluster.Task{Snapshot: "two"}), cluster.ErrNotFound,
			"snapshot ls",
		},
		{
			"locked", append(lifeCommands(), task("s", cluster.OpSnapshot, cluster.Task{Snapshot: "one"})),
			task("x", cluster.OpReinstall, cluster.Task{}), cluster.ErrLocked, "a snapshot of",
		},
		{
			"stop while locked", append(lifeCommands(), task("s", cluster.OpSnapshot, cluster.Task{Snapshot: "one"})),
			SetDesired{ID: 101, Desired: cluster.WantStopped},
			cluster.ErrLocked, "operation s",
		},
		{
			"keep what is no path", lifeCommands(), task("x", cluster.OpReinstall,
				cluster.Task{Keep: []string{"/var/../etc"}}), cluster.ErrInvalid, "cannot keep",
		},
		{"a clone of that name", lifeCommands(), BeginTask{
			Operation: cluster.Operation{
				ID: "x", Kind: cluster.OpClone, Container: 101, From: "h1", Generation: 1, Task: &cluster.Task{},
			},
			Clone: cluster.Container{Spec: cluster.Spec{Name: "ct101", Limits: cluster.Limits{RAM: gib}}},
		}, cluster.ErrConflict, "is taken"},
		{
			"suspend a stopped one",
			[]Command{create(101, "h1")},
			SetDesired{ID: 101, Desired: cluster.WantSuspended},
			cluster.ErrConflict, "cannot suspend",
		},
		{
			"start from the trash", trash,
			SetDesired{ID: 101, Desired: cluster.WantRunning},
			cluster.ErrConflict,
			"trash restore 101",
		},
		{
			"set in the trash", trash,
			SetContainer{ID: 101, Labels: map[string]string{"a": "b"}},
			cluster.ErrConflict,
			"in the trash",
		},
		{
			"a task in the trash", trash, task("x", cluster.OpSnapshot, cluster.Task{Snapshot: "one"}),
			cluster.ErrConflict, "in the trash",
		},
		{
			"the old name is taken",
			slices.Concat(trash, []Command{
				CreateContainer{Container: cluster.Container{
					Spec:   cluster.Spec{Name: "ct101", Template: "deb", Limits: cluster.Limits{RAM: gib}},
					Status: cluster.Status{Host: "h2"},
				}},
			}),
			RestoreContainer{ID: 101},
			cluster.ErrConflict, "taken",
		},
		{
			"its capacity is taken",
			slices.Concat(trash, []Command{
				CreateContainer{Container: cluster.Container{
					Status: cluster.Status{Host: "h1"},
					Spec:   cluster.Spec{Template: "deb", Limits: cluster.Limits{RAM: 4 * gib}},
				}},
			}),
			RestoreContainer{ID: 101},
			cluster.ErrNoFit, "no longer has capacity",
		},
	})
}

func TestSnapshotAndSwitch(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), lifeCommands()...)
	s = must(t, s, task("s", cluster.OpSnapshot, cluster.Task{Snapshot: "one", Memory: true, Text: "before"}))
	if op := s.ActiveTask(101); op == nil || op.ID != "s" || s.ActiveMigration(101) != nil {
		t.Fatalf("in progress is %+v", op)
	}
	s = must(t, s, EndTask{Operation: "s", Bytes: 7, At: at(5)})
	unchanged(t, s, EndTask{Operation: "s", Error: "late", At: at(6)})
	c := s.Container(101)
	if len(c.Snapshots) != 1 ||
		!reflect.DeepEqual(c.Snapshots[0], cluster.Snapshot{
			Name: "one", Text: "before", Memory: true, Bytes: 7, Digest: digest("a"), Created: at(5),
			Settings: c.Snapshots[0].Settings, FormerSpace: 0,
		}) || c.Operation != "" || s.Operation("s").Status != cluster.OpDone {
		t.Fatalf("it is %+v", c)
	}
	// The template's name now refers to a new tree, but the snapshot still needs the old one.
	s = must(t, s, task("r", cluster.OpReinstall, cluster.Task{Template: "deb"}), EndTask{Operation: "r", At: at(6)})
	s = must(t, s, PutTemplate{
		cluster.Template{Name: "deb", Digest: digest("b"), Init: []string{"/sbin/init"}, Hosts: []string{"h1"}},
	})
	s = must(t, s, task("r2", cluster.OpReinstall, cluster.Task{Template: "deb"}), EndTask{Operation: "r2", At: at(6)})
	if c = s.Container(101); c.Digest != digest("b") || s.TemplateByDigest(digest("a")) == nil {
		t.Fatalf("it lies on %s, the snapshot's template is %+v", c.Digest, s.TemplateByDigest(digest("a")))
	}
	epoch := c.Epoch
	s = must(t, s, SetDesired{ID: 101, Desired: cluster.WantStopped},
		task("w", cluster.OpSwitch, cluster.Task{Snapshot: "one"}), EndTask{Operation: "w", At: at(7)})
	if c = s.Container(101); c.Digest != digest("a") || c.Desired != cluster.WantRunning ||
		c.State != cluster.Suspended || c.Epoch <= epoch {
		t.Fatalf("after the switch it is %+v", c)
	}
	s = must(t, s, task("b", cluster.OpReinstall, cluster.Task{Template: "deb"}), EndTask{Operation: "b", At: at(8)})
	s = must(t, s, task("d", cluster.OpDropSnapshot, cluster.Task{Snapshot: "one"}), EndTask{Operation: "d", At: at(8)})
	if c = s.Container(101); len(c.Snapshots) != 0 || s.TemplateByDigest(digest("a")) != nil {
		t.Errorf("it has %+v, and the template is %+v", c.Snapshots, s.TemplateByDigest(digest("a")))
	}
	s = must(t, s, task("e", cluster.OpSnapshot, cluster.Task{Snapshot: "two"}),
		EndTask{Operation: "e", Error: "the disk is full", At: at(9)})
	if op := s.Operation("e"); op.Status != cluster.OpFailed || op.Error == "" || len(s.Container(101).Snapshots) != 0 {
		t.Errorf("a failed one left %+v", s.Container(101))
	}
}

func TestClone(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), lifeCommands()...)
	begin := task("c", cluster.OpClone, cluster.Task{})
	begin.Clone = cluster.Container{
		Spec:   cluster.Spec{Name: "two", Limits: cluster.Limits{RAM: gib}},
		Status: cluster.Status{Host: "h3", Desired: cluster.WantRunning},
	}
	s, op := apply[*cluster.Operation](t, s, begin)
	two := s.Find("two")
	if two == nil || two.Host != "h1" || two.Operation != "c" || op.Task.Clone != two.ID ||
		two.UIDBase == s.Container(101).UIDBase {
		t.Fatalf("%+v makes %+v", op, two)
	}
	if s.ActiveTask(two.ID) != nil || s.ActiveTask(101) == nil {
		t.Error("the operation is to be carried out on the wrong container")
	}
	done := must(t, s, EndTask{Operation: "c", At: at(5)})
	if two := done.Find("two"); two.Operation != "" || two.Desired != cluster.WantRunning ||
		done.Container(101).Operation != "" {
		t.Errorf("it is %+v", two)
	}
	failed := must(t, s, EndTask{Operation: "c", Error: "the disk is full", At: at(5)})
	if two := failed.Find("two"); two.Operation != "" || two.Desired != cluster.WantDestroyed ||
		failed.Container(101).Desired != cluster.WantRunning {
		t.Errorf("after a failure it is %+v", two)
	}
}

func TestTrash(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), lifeCommands()...)
	s = must(t, s, TrashContainer{ID: 101, At: at(5)})
	unchanged(t, s, TrashContainer{ID: 101, At: at(6)})
	c := s.Container(101)
	if !c.InTrash() || c.Desired != cluster.WantStopped || s.Find("ct101") != nil || s.Find("101") != c {
		t.Fatalf("it is %+v", c)
	}
	if r := s.Reserved("h1"); r != (cluster.Resources{Disk: 10 * gib}) {
		t.Errorf("in the trash it reserves %+v", r)
	}
	var b strings.Builder
	if err := s.Snapshot(&b); err != nil {
		t.Fatal(err)
	}
	if again, err := ReadState(strings.NewReader(b.String())); err != nil || !again.Container(101).InTrash() ||
		again.Find("ct101") != nil {
		t.Errorf("a snapshot of the state forgets the trash: %v", err)
	}
	s = must(t, s, CreateContainer{Container: cluster.Container{
		Spec:   cluster.Spec{Name: "ct101", Template: "deb", Limits: cluster.Limits{RAM: gib}},
		Status: cluster.Status{Host: "h1"},
	}})
	s = must(t, s, RestoreContainer{ID: 101, Name: "back"})
	if c := s.Find("back"); c == nil || c.InTrash() || c.ID != 101 || s.Reserved("h1").RAM != 2*gib {
		t.Errorf("back is %+v", c)
	}
	s = must(t, s, TrashContainer{ID: 101, At: at(7)}, SetDesired{ID: 101, Desired: cluster.WantDestroyed},
		RemoveContainer{101, "h1", 1})
	if s.Container(101) != nil {
		t.Error("it cannot be deleted from the trash")
	}
}

func TestSuspendFails(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), lifeCommands()...)
	s = must(t, s, SetDesired{ID: 101, Desired: cluster.WantSuspended})
	s = must(t, s, ReportContainer{
		ID: 101, Host: "h1", Generation: 1, State: cluster.Running, Detail: "it has a BPF program open", Resumed: true,
	})
	if c := s.Container(101); c.Desired != cluster.WantRunning || c.Detail == "" {
		t.Errorf("it is %+v", c)
	}
	s = must(t, s, SetDesired{ID: 101, Desired: cluster.WantSuspended},
		ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Suspended})
	if c := s.Container(101); c.Desired != cluster.WantSuspended || c.State != cluster.Suspended {
		t.Errorf("it is %+v", c)
	}
}

func TestSuspendFailsInTheTrash(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), lifeCommands()...)
	s = must(t, s, SetDesired{ID: 101, Desired: cluster.WantSuspended}, TrashContainer{ID: 101, At: at(7)},
		ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Running, Resumed: true})
	if c := s.Container(101); c.Desired != cluster.WantStopped {
		t.Errorf("it should be %s", c.Desired)
	}
}
