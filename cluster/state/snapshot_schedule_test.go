package state

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

func hourly(keep cluster.Retention) AddSnapshotSchedule {
	return AddSnapshotSchedule{cluster.Schedule{Name: "s", EveryMS: 3600_000, Keep: keep, Created: at(0)}}
}

func hour(n int) time.Time { return at(0).Add(time.Duration(n) * time.Hour) }

// finished returns the commands that begin and end a task on the snapshots of a container.
func finished(id int, kind cluster.OperationKind, name, schedule, failure string, when time.Time) []Command {
	begin := taskOn(id, kind, cluster.Task{Snapshot: name, Schedule: schedule})
	begin.Operation.ID = fmt.Sprint(kind, id, name, len(failure))
	return []Command{begin, EndTask{Operation: begin.Operation.ID, Error: failure, At: when}}
}

func TestSnapshotScheduleRefusals(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	long, foreign := hourly(cluster.Retention{}), hourly(cluster.Retention{})
	long.Schedule.Name, foreign.Schedule.Selector.Project = strings.Repeat("x", 48), "none"
	refuses(t, s, long, cluster.ErrInvalid)
	refuses(t, s, foreign, cluster.ErrNotFound)
	refuses(t, s, hourly(cluster.Retention{Hourly: 48, Daily: 16}), cluster.ErrInvalid)
	refuses(t, s, DropSnapshotSchedule{"s"}, cluster.ErrNotFound)
	refuses(t, must(t, s, hourly(cluster.Retention{Last: 63})), hourly(cluster.Retention{}), cluster.ErrConflict)
}

func TestRetentionDeletesOnlyTheSchedulesSnapshots(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), create(101, "h1"), hourly(cluster.Retention{Last: 1}))
	s = must(t, s, AddSnapshotSchedule{cluster.Schedule{Name: "t", EveryMS: 1000}})
	// The clock of the last snapshot's host was behind.
	for i, schedule := range []string{"", "s", "t", "s", "", "s"} {
		s = must(t, s, finished(101, cluster.OpSnapshot, fmt.Sprint("s-", i), schedule, "", hour(i%5))...)
	}
	p := s.SnapshotSchedules()[0]
	if got := p.Expired(s.Container(101)); len(got) != 2 || got[0].Name != "s-3" || got[1].Name != "s-1" {
		t.Errorf("%+v expire", got)
	}
	refuses(t, s, finished(101, cluster.OpDropSnapshot, "s-0", "s", "", hour(5))[0], cluster.ErrStale)

	s = must(t, s, finished(101, cluster.OpDropSnapshot, "s-3", "s", "", hour(5))...)
	if p = s.SnapshotSchedules()[0]; len(p.Pruning) != 1 {
		t.Errorf("one snapshot is left to delete, but the schedule is %+v", p)
	}
	s = must(t, s, finished(101, cluster.OpDropSnapshot, "s-1", "s", "in use", hour(5))...)
	if p = s.SnapshotSchedules()[0]; len(p.Pruning) != 0 || !strings.Contains(p.Status.Error, "in use") {
		t.Errorf("after a failed deletion the schedule is %+v", p)
	}
}

func TestSnapshotRuns(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), create(101, "h1"), create(102, "h1"),
		hourly(cluster.Retention{}))
	want := func(waiting, failure string, succeeded time.Time) {
		t.Helper()
		if p := s.SnapshotSchedules()[0]; fmt.Sprint(p.Waiting) != waiting || !p.Status.Succeeded.Equal(succeeded) ||
			!strings.Contains(p.Status.Error, failure) || failure == "" && p.Status.Error != "" {
			t.Errorf("the schedule is %+v, want %s waiting and the error %q", p, waiting, failure)
		}
	}
	snapshot := func(id, n int, failure string) {
		s = must(t, s, finished(id, cluster.OpSnapshot, fmt.Sprint("s-", n), "s", failure, hour(n))...)
	}
	s = must(t, s, BeginSnapshotRun{"s", hour(0)})
	snapshot(101, 0, "")
	unchanged(t, s, BeginSnapshotRun{"s", hour(0)})
	want("[102]", "", time.Time{})

	s = must(t, s, BeginSnapshotRun{"s", hour(1)})
	want("[102 101]", "(102): its snapshot had not finished", time.Time{})
	snapshot(102, 1, "")
	snapshot(101, 1, "")
	want("[]", "", hour(1))

	s = must(t, s, BeginSnapshotRun{"s", hour(5)}, SkipScheduledSnapshot{"s", 101, "no quota", hour(5)})
	snapshot(102, 5, "")
	want("[]", "(101): no quota", hour(1))

	s = must(t, s, BeginSnapshotRun{"s", hour(6)})
	snapshot(101, 6, "no space")
	s = must(t, s, SkipScheduledSnapshot{"s", 102, "", hour(6)})
	want("[]", "no space", hour(1))
}
