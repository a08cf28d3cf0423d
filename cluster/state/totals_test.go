package state

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestTotalsCountEachMigrationOnce(t *testing.T) {
	s := logged(t, NewState(), append(threeHosts(), create(101, "h1"))...)
	migrate := func(id, to string, end ...Command) {
		c := s.Container(101)
		s = logged(t, s, begin(id, 101, c.Host, to, c.Generation))
		for _, command := range end {
			s = logged(t, s, command, command) // hosts repeat their reports
		}
	}
	finish := func(id, to string, r cluster.MoveResult) {
		migrate(id, to, CommitMigration{id}, FinishMigration{Operation: id, Result: r})
	}
	migrate("a", "h2", AbortMigration{Operation: "a"})
	migrate("b", "h2", AbortMigration{Operation: "b", Refused: true})
	finish("c", "h2", cluster.MoveResult{DowntimeMS: 100})
	finish("d", "h3", cluster.MoveResult{Restarted: true})
	finish("e", "h2", cluster.MoveResult{DowntimeMS: 60_001})
	s = logged(t, s, ReportCondition{Host: "h2", Condition: cluster.TypeHostDown})
	s, err := ReadState(strings.NewReader(dump(t, s)))
	if err != nil {
		t.Fatal(err)
	}
	for host, want := range map[string]cluster.MigrationTotals{
		"h1": {},
		"h2": {Done: 2, Refused: 1, Failed: 1, Downtimes: [12]uint64{1: 1, 11: 1}, DowntimeMS: 60_101},
		"h3": {Restarted: 1},
	} {
		if got := s.Timeline().Totals(host); got != (cluster.Totals{Migrations: [4]cluster.MigrationTotals{want}}) {
			t.Errorf("%s: got %+v, want %+v", host, got, want)
		}
	}
}
