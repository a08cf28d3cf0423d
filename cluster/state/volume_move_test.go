package state

import (
	"errors"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// withUnusedVolume returns a state in which the cordoned host h1 has the volume data, and its project no free quota.
func withUnusedVolume(t *testing.T) *State {
	return must(t, must(t, NewState(), threeHosts()...), addProject("acme", cluster.Quota{}),
		AddVolume{cluster.Volume{Name: "data", Project: "acme", Source: "data.1", Size: gib}}, readerOf("data"),
		SetDesired{ID: 110, Desired: cluster.WantDestroyed}, RemoveContainer{110, "h1", 1},
		createIn("acme", 111, "db", func(c *cluster.Container) { c.Host = "h2" }), diskQuotaOfAcme(gib),
		SetHostState{Name: "h1", State: cluster.HostCordoned})
}

func planMoves(s *State, c Command) ([]MoveVolume, error) {
	return s.PlanVolumeMoves(func(s *State) error {
		_, _, err := s.Apply(c)
		return err
	})
}

func TestUnusedVolumeMovesToItsContainer(t *testing.T) {
	s := withUnusedVolume(t)
	mount := SetContainer{ID: 111, MountAdd: []cluster.Mount{{Volume: "data", Path: "/srv"}}}
	moves, err := planMoves(s, mount)
	if err != nil || len(moves) != 1 || s.Volume("acme/data").Host != "h1" {
		t.Fatalf("the plan is %+v: %v", moves, err)
	}
	moves[0].Operation.ID, moves[0].Operation.Started = "m", at(5)
	s, op := apply[*cluster.Operation](t, s, moves[0])
	refuses(t, s, mount, cluster.ErrConflict)

	aborted := must(t, s, AbortMigration{Operation: "m", At: at(6)}, RemoveContainer{op.Container, "h1", op.Generation})
	if v := aborted.Volume("acme/data"); v == nil || v.Host != "h1" {
		t.Errorf("after an abort the volume is %+v", v)
	}
	s = must(t, s, CommitMigration{"m"}, FinishMigration{Operation: "m", At: at(6)},
		RemoveContainer{op.Container, "h2", op.Generation + 1}, mount)
	if v := s.Volume("acme/data"); v.Host != "h2" || s.Count() != 1 || len(s.replaced) != 0 {
		t.Errorf("the volume is on %s, beside %d containers and %d templates", v.Host, s.Count(), len(s.replaced))
	}
}

func TestPlanOfVolumeMovesReportsOtherRefusals(t *testing.T) {
	mount := SetContainer{ID: 111, MountAdd: []cluster.Mount{{Volume: "data", Path: "/proc"}}}
	if _, err := planMoves(withUnusedVolume(t), mount); !errors.Is(err, cluster.ErrInvalid) {
		t.Errorf("got %v", err)
	}
}
