package state

import (
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// refsOf returns the references that a host would have for the layer and the volume.
func refsOf(host string) cluster.DiskRefs {
	return cluster.DiskRefs{Layer: "fast/" + host + "l", Volumes: map[string]string{"data.1": "fast/" + host + "v"}}
}

func owns(host string, generation uint64) ReportDisks {
	return ReportDisks{ID: 101, Created: at(3), Host: host, Generation: generation, Refs: refsOf(host)}
}

// onSharedStorage returns a state with the stopped container 101 on h1, whose layer and volume have data.
func onSharedStorage(t *testing.T) *State {
	add := addFast("h1", "h2", "h3")
	add.Pool.Shared = true
	db := inFast(101, "h1", gib)
	db.Container.Mounts = []cluster.Mount{{Volume: "data", Path: "/srv"}}
	return must(t, must(t, NewState(), threeHosts()...), add,
		AddVolume{cluster.Volume{Name: "data", Source: "data.1", Size: gib, Storage: "fast"}}, db,
		owns("h1", 1),
		ReportData{ID: 101, Created: at(3), Host: "h1", Volumes: []string{"data.1"}},
		ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Stopped})
}

// wantDisks checks whose disks are the current ones, and whose must not be deleted.
func wantDisks(t *testing.T, s *State, current string, held ...string) {
	t.Helper()
	s, err := ReadState(strings.NewReader(dump(t, s)))
	if err != nil {
		t.Fatal(err)
	}
	if got := s.DiskRefs(s.Container(101)).All(); !slices.Equal(got, refsOf(current).All()) {
		t.Errorf("the disks are %v, want those of %s", got, current)
	}
	for _, host := range []string{"h1", "h2"} {
		for _, ref := range refsOf(host).All() {
			if _, _, err := s.Apply(ReleaseDisk{Ref: ref}); (err != nil) != slices.Contains(held, host) {
				t.Errorf("the release of %s: %v", ref, err)
			}
		}
	}
}

func TestCommitSwitchesTheDisks(t *testing.T) {
	announce := func(op string) Command {
		return ReportDisks{ID: 101, Created: at(3), Host: "h2", Operation: op, Refs: refsOf("h2")}
	}
	s := must(t, onSharedStorage(t), begin("m", 101, "h1", "h2", 1))
	refuses(t, s, CommitMigration{"m"}, cluster.ErrConflict)
	refuses(t, s, announce(""), cluster.ErrStale)
	s = must(t, s, announce("m"))
	wantDisks(t, s, "h1", "h1", "h2")

	committed := must(t, s, CommitMigration{"m"})
	wantDisks(t, committed, "h2", "h2")
	refuses(t, committed, owns("h1", 1), cluster.ErrStale)
	refuses(t, committed, owns("h2", 1), cluster.ErrStale)

	aborted := must(t, s, AbortMigration{Operation: "m"})
	wantDisks(t, aborted, "h1", "h1")
	refuses(t, aborted, announce("m"), cluster.ErrStale)
	refuses(t, must(t, aborted, begin("n", 101, "h1", "h2", 1)), CommitMigration{"n"}, cluster.ErrConflict)
}

// A takeover before the end of the task must find the disks that fit the recorded template.
func TestEndOfAReinstallationSwitchesTheDisks(t *testing.T) {
	next := owns("h1", 1)
	next.Refs = refsOf("h2")
	s := must(t, onSharedStorage(t), BeginTask{Operation: cluster.Operation{
		ID: "t", Kind: cluster.OpReinstall, Container: 101, From: "h1", Generation: 1, Started: at(4),
		Task: &cluster.Task{},
	}}, next)
	wantDisks(t, s, "h1", "h1", "h2")
	wantDisks(t, must(t, s, EndTask{Operation: "t", At: at(5)}), "h2", "h2")
	wantDisks(t, must(t, s, EndTask{Operation: "t", At: at(5), Error: "failed"}), "h1", "h1")
}

func TestDisksStayUntilTheNewOwnerHasClones(t *testing.T) {
	s := onSharedStorage(t)
	for _, taken := range []*State{failOver(t, s, "h2", 9), must(t, s, Reassign{101, "h1", 1, "h2", false, at(9)})} {
		wantDisks(t, taken, "h1", "h1")
		wantDisks(t, must(t, taken, owns("h2", 2)), "h2", "h2")
	}
}

func TestTakeoverNamesTheMemoryOfAFailedResume(t *testing.T) {
	s := must(t, onSharedStorage(t), SetDesired{ID: 101, Desired: cluster.WantRunning},
		ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Failed, SavedCPUClass: "a"})
	if lost := s.LostInTakeover(s.Container(101)); !slices.Equal(lost, []string{"its saved memory"}) {
		t.Errorf("a takeover loses %q", lost)
	}
}

func TestOnlyAStoppedContainerIsReassigned(t *testing.T) {
	s := onSharedStorage(t)
	running := must(t, s, SetDesired{ID: 101, Desired: cluster.WantRunning},
		ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Starting})
	refuses(t, running, Reassign{101, "h1", 1, "h2", false, at(9)}, cluster.ErrConflict)
	must(t, running, Reassign{101, "h1", 1, "h2", true, at(9)})

	taken := must(t, s, Reassign{101, "h1", 1, "h2", false, at(9)})
	refuses(t, taken, ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Starting}, cluster.ErrStale)

	local := must(t, s, create(102, "h1"))
	refuses(t, local, Reassign{102, "h1", local.Container(102).Generation, "h2", true, at(9)}, cluster.ErrConflict)
}

func TestNearlyFullSharedPoolTakesNoNewDisks(t *testing.T) {
	low := cluster.HostStorage{Name: "fast", Capacity: 15 * gib, Warning: "less than 5% of it is free"}
	s := must(t, onSharedStorage(t), ReportStorage{Host: "h3", ID: "1", Storage: low})
	refuses(t, s, inFast(102, "h2", gib), cluster.ErrNoFit)
	must(t, s, begin("m", 101, "h1", "h2", 1))
}
