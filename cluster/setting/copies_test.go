package setting

import (
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// TestEachSettingSaysWhatACopyDoesWithIt covers each field of the spec, because TestTable demands a row for each.
func TestEachSettingSaysWhatACopyDoesWithIt(t *testing.T) {
	for _, s := range Where((*Setting).ForCreate) {
		decisions := []Decision{s.Copies.Clone, s.Copies.Restore, s.Copies.Move}
		if slices.Contains(decisions, "") {
			t.Errorf("%s needs a decision for a clone, a restore and a move to a project", s.Key)
		}
		if s.Copies.Move == Reset || s.Copies.Move == Renewed {
			t.Errorf("%s cannot be %s, because state.ChangeProject keeps all settings or fails", s.Key, s.Copies.Move)
		}
		isField := new(cluster.Spec).Value(s.Key) != nil
		isDropped := slices.Contains(decisions, Reset) || slices.Contains(decisions, Renewed)
		if isDropped && !isField && s.Key != "ip" && s.Key != "ha" {
			t.Errorf("the method without needs the fields of %s", s.Key)
		}
	}
}

func configured() cluster.Spec {
	return cluster.Spec{
		Name: "web", Hostname: "www", MAC: "02:00:00:00:00:01", Addresses: []string{"10.0.0.5/24"}, DHCP: true,
		Restart: cluster.RestartAlways, OnBoot: cluster.BootYes, BootOrder: 3, RPOMS: 1000, MaxLagMS: 9000,
		Remove: true, Expires: "2030-01-31T17:00:00Z", Ports: []cluster.PublishedPort{{Host: 80, Container: 80}},
	}
}

func TestCloneKeepsHowItStarts(t *testing.T) {
	got := ForClone(configured())
	want := cluster.Spec{Restart: cluster.RestartAlways, OnBoot: cluster.BootYes, BootOrder: 3}
	if differs := want.Changes(&got); len(differs) > 0 {
		t.Errorf("the clone has %v", differs)
	}
}

func TestRestoredCopyNeitherEndsNorStartsByItself(t *testing.T) {
	saved := configured()
	got, lost := ForRestoredCopy(saved)
	want := []string{"--publish", "--onboot", "--rm", "--expires"}
	if changed := saved.Changes(&got); !slices.Equal(lost, want) || len(changed) != len(want) {
		t.Errorf("the copy loses %v and has %v, want it to lose %v", lost, changed, want)
	}
}
