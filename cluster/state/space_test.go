package state

import (
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// withQuota returns a cluster in which acme/web (101) runs with 1G of memory and a layer of 10G, under a disk quota.
func withQuota(t *testing.T, disk int64) *State {
	web := createIn("acme", 101, "web", func(c *cluster.Container) { c.Desired = cluster.WantRunning })
	return must(t, NewState(), append(threeHosts(), addTarget(), addProject("acme", cluster.Quota{Disk: disk}), web,
		ReportData{ID: 101, Created: at(3), Host: "h1"}, reportOf(cluster.Running))...)
}

func reportOf(state cluster.ContainerState) ReportContainer {
	return ReportContainer{ID: 101, Host: "h1", Generation: 1, State: state}
}

func diskLimits(disk, files int64) SetContainer {
	return SetContainer{
		ID: 101, Values: cluster.ValuesOf(cluster.Limits{
			RAM: gib, MilliCPU: 1000, CPUUnits: 1024, Disk: disk, Files: files,
		}),
	}
}

func wantDisk(t *testing.T, what string, s *State, quota, host int64) {
	t.Helper()
	if got, reserved := s.Usage("acme").Disk, s.Container(101).Need().Disk; got != quota || reserved != host {
		t.Errorf("%s: the quota counts %d and the host %d, want %d and %d", what, got, reserved, quota, host)
	}
}

func TestInodeTablesCount(t *testing.T) {
	s := withQuota(t, 11*gib)
	const usual = 10 * gib / 8192
	wantDisk(t, "the usual number", must(t, s, diskLimits(10*gib, usual)), 10*gib, 10*gib)
	wantDisk(t, "4Mi more", must(t, s, diskLimits(10*gib, usual+4<<20)), 11*gib, 11*gib)
	refuses(t, s, diskLimits(10*gib, usual+5<<20), cluster.ErrQuota)
	refuses(t, s, diskLimits(16<<20, 1_000_000), cluster.ErrInvalid)
	refuses(t, s, diskLimits(0, 1<<40), cluster.ErrInvalid)
}

func TestLayerCountsUntilItHasShrunk(t *testing.T) {
	booted := func(space int64) Command { r := reportOf(cluster.Running); r.LayerSpace = space; return r }
	s := must(t, withQuota(t, 15*gib), diskLimits(gib, 0))
	wantDisk(t, "before the restart", s, 10*gib, 10*gib)
	refuses(t, s, createIn("acme", 102, "db"), cluster.ErrQuota)
	clone := taskOn(101, cluster.OpClone, cluster.Task{})
	clone.Clone = cluster.Container{
		Spec:   cluster.Spec{Name: "copy", Limits: s.Container(101).Limits},
		Status: cluster.Status{Desired: cluster.WantStopped, Created: at(4)},
	}
	refuses(t, s, clone, cluster.ErrQuota)
	wantDisk(t, "after a boot that could not shrink it", must(t, s, booted(0)), 10*gib, 10*gib)
	wantDisk(t, "after a boot that began earlier", must(t, s, booted(10*gib)), 10*gib, 10*gib)
	wantDisk(t, "after the restart", must(t, s, booted(gib)), gib, gib)
	s = must(t, s, taskOn(101, cluster.OpSnapshot, cluster.Task{Snapshot: "large"}),
		EndTask{Operation: "task", Bytes: 5, At: at(5)}, booted(gib))
	wantDisk(t, "with a snapshot of the large layer", s, 10*gib+5, 10*gib)
}

func TestSuspendedMemoryCounts(t *testing.T) {
	suspend, saved := SetDesired{ID: 101, Desired: cluster.WantSuspended}, reportOf(cluster.Suspended)
	refuses(t, withQuota(t, 10*gib), suspend, cluster.ErrQuota)
	s := must(t, withQuota(t, 14*gib), suspend)
	wantDisk(t, "while it is suspending", s, 11*gib, 10*gib)
	if got := s.MaxSavedMemory(s.Container(101)); got != 4*gib {
		t.Errorf("its memory may take %d bytes", got)
	}
	saved.SavedMemory = 3 * gib
	s = must(t, s, saved)
	wantDisk(t, "in the trash", must(t, s, TrashContainer{ID: 101, At: at(5)}), 13*gib, 10*gib)
	s = must(t, s, SetDesired{ID: 101, Desired: cluster.WantRunning}, reportOf(cluster.Starting),
		reportOf(cluster.Failed))
	wantDisk(t, "after a failed resume", s, 13*gib, 10*gib)
	wantDisk(t, "after a resume", must(t, s, reportOf(cluster.Running)), 10*gib, 10*gib)
	saved.Halted = true // its host shuts down
	wantDisk(t, "above the quota", must(t, withQuota(t, 10*gib), saved), 13*gib, 10*gib)
}

func TestCopiesOfBackupsStayWithinTheQuota(t *testing.T) {
	s := must(t, withQuota(t, 15*gib), beginBackup("first"), EndTask{Operation: "first", At: at(11)},
		SetDesired{ID: 101, Desired: cluster.WantDestroyed}, RemoveContainer{ID: 101, Host: "h1", Generation: 1},
		createIn("acme", 102, "db"))
	second := beginBackup("second").(BeginBackup)
	second.Operation.Container, second.Operation.Generation = 102, s.Container(102).Generation
	refuses(t, s, second, cluster.ErrLocked)
	must(t, s, EndBackup{Operation: "first", ID: "abc", At: at(12)}, second)
}

func TestTemplateCountsAsItIsStored(t *testing.T) {
	small := cluster.Template{Name: "own", Project: "acme", Digest: digest("b"), Size: 1 << 20, Unpacked: gib}
	refuses(t, withQuota(t, 10*gib+2<<20), PutTemplate{small}, cluster.ErrQuota)
	old := must(t, withQuota(t, 12*gib), PutTemplate{small})
	small.Digest = digest("c")
	if got := must(t, old, PutTemplate{small}).DigestsRemovedSince(old); len(got) != 1 || got[0] != digest("b") {
		t.Errorf("a replacement removes %v", got)
	}
}
