package state

import (
	"errors"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestClonesOnOtherHosts(t *testing.T) {
	task := func(id string, kind cluster.OperationKind) BeginTask {
		return BeginTask{Operation: cluster.Operation{
			ID: id, Kind: kind, Container: 101, From: "h1", Generation: 1, Task: &cluster.Task{Snapshot: "s"},
		}}
	}
	s := must(t, must(t, NewState(), threeHosts()...), create(101, "h1"),
		task("snap", cluster.OpSnapshot), EndTask{Operation: "snap"})
	begin := BeginClones{Source: 101, Snapshot: "s", Items: []NewClone{
		{Operation: "a", Name: "a", Host: "h2"}, {Operation: "b", Name: "a", Host: "h3"},
	}}
	begin.Clone.Limits = s.Container(101).Limits
	if _, _, err := s.Apply(begin); !errors.Is(err, cluster.ErrConflict) {
		t.Errorf("two clones with one name: %v", err)
	}

	begin.Items[1].Name = "b"
	s = must(t, s, begin)
	a, b := s.Operation("a").Container, s.Operation("b").Container
	if s.Container(101).Operation != "" || s.Container(a).Host != "h2" || s.Container(b).Operation != "b" {
		t.Errorf("the original is locked, or a clone is not: %+v", s.Containers())
	}
	s = must(t, s, EndTask{Operation: "a"})
	if _, _, err := s.Apply(task("drop", cluster.OpDropSnapshot)); !errors.Is(err, cluster.ErrLocked) {
		t.Errorf("the deletion of a snapshot that is being cloned: %v", err)
	}
	s = must(t, s, EndTask{Operation: "b", Error: "failed"}, task("drop", cluster.OpDropSnapshot))
	if s.Container(a).Desired != cluster.WantStopped || s.Container(b).Desired != cluster.WantDestroyed {
		t.Errorf("only the failed clone must be destroyed: %+v", s.Containers())
	}
}

func TestExpiry(t *testing.T) {
	c := create(101, "h1")
	c.Container.Expires = cluster.MomentOf(at(10))
	s := must(t, must(t, NewState(), threeHosts()...), c)
	if _, _, err := s.Apply(TrashContainer{ID: 101, At: at(9), Expired: true}); !errors.Is(err, cluster.ErrStale) {
		t.Errorf("before the expiry: %v", err)
	}
	s = must(t, s, TrashContainer{ID: 101, At: at(10), Expired: true}, RestoreContainer{ID: 101})
	if got := s.Container(101).Expires; got != "" {
		t.Errorf("the restored container expires at %s", got)
	}
}
