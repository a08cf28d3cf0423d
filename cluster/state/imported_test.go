package state

import (
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestIncompleteImportCannotBeUsed(t *testing.T) {
	c, start := create(101, "h1"), SetDesired{ID: 101, Desired: cluster.WantRunning}
	c.Container.Template = cluster.ImportedSystemd
	s := must(t, must(t, NewState(), threeHosts()...),
		PutTemplate{cluster.ImportedTemplate(cluster.ImportedSystemd)}, c)
	s = must(t, s, addTarget())
	snapshot := BeginTask{Operation: cluster.Operation{
		ID: "t", Kind: cluster.OpSnapshot, Container: 101, From: "h1", Generation: 1,
		Task: &cluster.Task{Snapshot: "a"},
	}}
	complete := must(t, s, ReportData{ID: 101, Created: at(3), Host: "h1"})
	for _, use := range []Command{start, beginBackup("b"), snapshot} {
		refuses(t, s, use, cluster.ErrConflict)
		must(t, complete, use)
	}
	if all := (cluster.Selector{}); len(s.Select(all)) != 0 ||
		len(complete.Select(all)) != 1 {
		t.Error("a schedule must select it only once it has its files")
	}
}
