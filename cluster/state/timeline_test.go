package state

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func logged(t *testing.T, s *State, commands ...Command) *State {
	t.Helper()
	for _, c := range commands {
		var err error
		if s, _, err = s.ApplyAt(c, at(10)); err != nil {
			t.Fatalf("%+v: %v", c, err)
		}
	}
	return s
}

func typesAfter(s *State, id uint64, project string) (types []cluster.EventType) {
	events, _ := s.Timeline().After(id, project)
	for _, e := range events {
		types = append(types, e.Type)
	}
	return types
}

// recorded adds n events, in as many batches as that takes.
func recorded(t *testing.T, s *State, n int, e cluster.TimelineEvent) *State {
	t.Helper()
	for batch := range slices.Chunk(slices.Repeat([]cluster.TimelineEvent{e}, n), MaxEventBatch) {
		s = logged(t, s, RecordEvents{Host: "h1", Run: "r", Batch: s.timeline.hosts["h1"].Batch + 1, Events: batch})
	}
	return s
}

func TestTimelineFollowsTheState(t *testing.T) {
	start := logged(t, NewState(), threeHosts()...)
	s := logged(t, start, create(101, "h1"))
	generation := s.Container(101).Generation
	down, batch := ReportCondition{Host: "h3", Condition: cluster.TypeHostDown},
		RecordEvents{Host: "h1", Run: "r", Batch: 1, Events: []cluster.TimelineEvent{{Type: cluster.TypeLimitHit}}}
	s = logged(t, s,
		ReportContainer{ID: 101, Host: "h1", Generation: generation, State: cluster.Running},
		begin("m", 101, "h1", "h2", generation), CommitMigration{"m"}, FinishMigration{Operation: "m", At: at(2)},
		down, down, batch, batch,
		SetDesired{ID: 101, Desired: cluster.WantDestroyed}, RemoveContainer{101, "h2", generation + 1})
	want := []cluster.EventType{
		cluster.TypeContainerCreated, cluster.TypeContainerStarted, cluster.TypeMigrationStarted,
		cluster.TypeMigrationDone, cluster.TypeHostDown, cluster.TypeLimitHit, cluster.TypeContainerDestroyed,
	}
	if got := typesAfter(s, start.Timeline().LastID(), ""); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if got := typesAfter(start, start.Timeline().LastID(), ""); got != nil {
		t.Errorf("the earlier state has got %v", got)
	}
	restored, err := ReadState(strings.NewReader(dump(t, s)))
	if err != nil {
		t.Fatal(err)
	}
	more := []Command{down, batch, create(102, "h1")}
	if got, want := dump(t, logged(t, restored, more...)), dump(t, logged(t, s, more...)); got != want {
		t.Errorf("a replica that started from a snapshot has\n%s\nwant\n%s", got, want)
	}
}

func TestTimelineBudgets(t *testing.T) {
	s := logged(t, NewState(), threeHosts()...)
	others := []cluster.TimelineEvent{
		{Type: cluster.TypeContainerFailed, Project: "a", Container: 102},
		{Type: cluster.TypeMigrationDone, Project: "a", Container: 101},
		{Type: cluster.TypeRequestChange, Project: "a", User: "ann", Confined: true, Request: "POST /"},
		{Type: cluster.TypeRequestRefused, Project: "b", User: "bob", Confined: true, Request: "POST /"},
		{Type: cluster.TypeRequestRefused, User: "eve", Request: "POST /"},
	}
	for _, e := range others {
		e.Message = "keep"
		s = recorded(t, s, 1, e)
	}
	before := s.Timeline().LastID()
	s = recorded(t, s, 4100, cluster.TimelineEvent{Type: cluster.TypeContainerFailed, Project: "a", Container: 101})
	s = recorded(t, s, 1100,
		cluster.TimelineEvent{
			Type: cluster.TypeRequestRefused, Project: "a", User: "ann", Confined: true, Request: "POST /",
		})
	s = recorded(t, s, 1100,
		cluster.TimelineEvent{Type: cluster.TypeRequestRefused, Request: "GET /", Message: strings.Repeat("x", 1000)})
	events, dropped := s.Timeline().After(0, "")
	if flood := len(typesAfter(s, before, "")); flood != 200+500+250 || dropped <= before {
		t.Errorf("%d events of the floods are kept, and the last dropped one is %d", flood, dropped)
	}
	if kept := slices.DeleteFunc(events,
		func(e *cluster.TimelineEvent) bool { return e.Message != "keep" }); len(kept) != len(others) {
		t.Errorf("%d of %d other events are kept", len(kept), len(others))
	}
	if _, dropped := s.Timeline().After(0, "b"); dropped != 0 {
		t.Error("project b is told of the losses of others")
	}

	long := strings.Repeat("x", cluster.MaxEventText)
	for i := range 130 {
		name := fmt.Sprint("p", i)
		s = recorded(t, logged(t, s, AddProject{cluster.Project{Name: name}}), 100,
			cluster.TimelineEvent{Type: cluster.TypeTaskDone, Project: name, Message: long, Detail: long})
	}
	if s.timeline.units > maxTimelineUnits || len(typesAfter(s, 0, "p0")) < 90 || typesAfter(s, 0, "a") != nil {
		t.Errorf("a full timeline has %d units, and %d events of p0; those of projects that do not exist must go first",
			s.timeline.units, len(typesAfter(s, 0, "p0")))
	}
}

func TestNewProjectInheritsNoEvents(t *testing.T) {
	old := cluster.TimelineEvent{Time: at(2), Type: cluster.TypeLimitHit, Project: "acme"}
	s := logged(t, NewState(), append(threeHosts(), AddProject{cluster.Project{Name: "acme", Created: at(1)}})...)
	s = logged(t, recorded(t, s, 1, old), DropProject{"acme"},
		AddProject{cluster.Project{Name: "acme", Created: at(3)}})
	s = recorded(t, s, 1, old) // it was delayed on its host
	if own, all := typesAfter(s, 0, "acme"), typesAfter(s, 0, ""); own != nil ||
		!slices.Equal(all[len(all)-2:], []cluster.EventType{cluster.TypeLimitHit, cluster.TypeLimitHit}) {
		t.Errorf("the project has %v, and the cluster %v", own, all)
	}
}
