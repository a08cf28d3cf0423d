package state

import (
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestNothingBeginsOnARestartingHost(t *testing.T) {
	before, _ := withWeb(t)
	migration := begin("m", 101, "h1", "h2", 1)
	snapshot := BeginTask{Operation: cluster.Operation{
		ID: "s", Kind: cluster.OpSnapshot, Container: 101, From: "h1", Generation: 1,
		Task: &cluster.Task{Snapshot: "one"},
	}}
	s := must(t, before, ReportRestart{"h1", true})
	unchanged(t, s, ReportRestart{"h1", true})
	for _, c := range []Command{migration, snapshot, beginBackup("b")} {
		refuses(t, s, c, cluster.ErrLocked)
		must(t, s, ReportRestart{Host: "h1"}, c)
		must(t, before, ReportRestart{"h3", true}, c)
	}
	refuses(t, must(t, before, ReportRestart{"h2", true}), migration, cluster.ErrLocked)
	must(t, before, migration, ReportRestart{"h2", true}, CommitMigration{"m"}, FinishMigration{Operation: "m"})
}

func TestLevelDoesNotRiseWhileAHostMayGoBack(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	for _, h := range s.Hosts() {
		s = must(t, s, UpdateHost{Name: h.Name, Level: 2})
	}
	refuses(t, must(t, s, ReportRestart{"h2", true}), RaiseLevel{2}, cluster.ErrLocked)
	must(t, s, RaiseLevel{2})
}
