package state

import (
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// movable returns a state with the projects a and b. The stopped container 101 of a has a template of a, and a volume.
func movable(t *testing.T, more ...Command) *State {
	web := createIn("a", 101, "web", func(c *cluster.Container) {
		c.Template = "own"
		c.Rules.Pinned = "h1" // so that others can mount the volume
		c.Desired = cluster.WantStopped
		c.Mounts = []cluster.Mount{{Volume: "data", Path: "/srv"}}
	})
	s := must(t, must(t, NewState(), threeHosts()...), addProject("a", cluster.Quota{}),
		addProject("b", cluster.Quota{Containers: 1}),
		PutTemplate{cluster.Template{Name: "own", Project: "a", Digest: digest("c"), Hosts: []string{"h1"}}},
		AddVolume{Volume: cluster.Volume{Name: "data", Project: "a", Source: "data.1", Size: 1 << 30}}, web)
	return must(t, s, more...)
}

func TestChangeProjectKeepsEverything(t *testing.T) {
	before := movable(t, taskOn(101, cluster.OpSnapshot, cluster.Task{Snapshot: "s"}), EndTask{Operation: "task"})
	s, now := apply[*cluster.Container](t, before, ChangeProject{ID: 101, Project: "b"})
	old := before.Container(101)
	if s.FindIn("b", "web") != now || len(old.Changes(&now.Spec)) > 0 || now.Snapshot("s") == nil {
		t.Errorf("it has become %+v", now)
	}
	if v := s.VolumeOf(now, now.Mounts[0]); v == nil || v.Source != "data.1" || s.VolumeOf(old, old.Mounts[0]) != nil {
		t.Errorf("its volume is %+v, or is still in the former project", v)
	}
	if s.TemplateOf(now, now.Digest) == nil || s.TemplateFor("b", "own") != nil {
		t.Error("it cannot use its template, or all containers of the project can")
	}
	s = must(t, s, DropTemplate{Name: "a/own"})
	if s.Usage("a") != (cluster.Usage{}) || s.Usage("b") != before.Usage("a") || s.TemplateOf(now, now.Digest) == nil {
		t.Errorf("the projects use %+v and %+v, or the template is gone", s.Usage("a"), s.Usage("b"))
	}
}

func TestChangeProjectRefusals(t *testing.T) {
	move := ChangeProject{ID: 101, Project: "b"}
	refuses(t, movable(t), ChangeProject{ID: 101, Project: "absent"}, cluster.ErrNotFound)
	refuses(t, movable(t, SetDesired{ID: 101, Desired: cluster.WantRunning}), move, cluster.ErrConflict)
	refuses(t, movable(t, createIn("b", 102, "web")), move, cluster.ErrConflict)
	refuses(t, movable(t, createIn("b", 102, "other")), move, cluster.ErrQuota)
	twin := AddVolume{Volume: cluster.Volume{Name: "data", Project: "b", Source: "data.2"}}
	refuses(t, movable(t, twin), move, cluster.ErrConflict)
	reader := createIn("a", 102, "reader", func(c *cluster.Container) {
		c.Mounts = []cluster.Mount{{Volume: "data", Path: "/srv", ReadOnly: true}}
	})
	refuses(t, movable(t, reader), move, cluster.ErrConflict)

	// It keeps no network that the project lacks.
	closed := addProject("closed", cluster.Quota{})
	closed.Project.Networks = map[string]int64{}
	refuses(t, movable(t, closed), ChangeProject{ID: 101, Project: "closed"}, cluster.ErrQuota)
}

func TestChangeProjectWithAnotherNetwork(t *testing.T) {
	s := movable(t, overlayIn("a", "inner", "10.1.0"), overlayIn("b", "inner", "10.2.0"),
		createIn("a", 102, "db", func(c *cluster.Container) {
			c.Network = "inner"
			c.Desired = cluster.WantStopped
		}))
	refuses(t, s, ChangeProject{ID: 102, Project: "b"}, cluster.ErrConflict)
	_, now := apply[*cluster.Container](t, s, ChangeProject{ID: 102, Project: "b", Network: "inner"})
	if now.Network != "b/inner" || !slices.Equal(now.Addresses, []string{"10.2.0.2/24"}) {
		t.Errorf("it has %v in %s", now.Addresses, now.Network)
	}
}

func TestEachProjectPaysForItsOwnTime(t *testing.T) {
	s := movable(t)
	for i, c := range []Command{
		addProject("c", cluster.Quota{}), // opens the books
		ChangeProject{ID: 101, Project: "b"},
		ChangeProject{ID: 101, Project: "a"},
	} {
		var err error
		if s, _, err = s.ApplyAt(c, at(10*i)); err != nil {
			t.Fatal(err)
		}
	}
	for project, want := range map[string][]int64{
		"a": {at(10).UnixMilli(), at(30).UnixMilli()},
		"b": {at(20).UnixMilli()},
	} {
		var ends []int64
		for a := range s.UsageAccounts(project, at(30)) {
			ends = append(ends, a.Settled)
		}
		if slices.Sort(ends); !slices.Equal(ends, want) {
			t.Errorf("the accounts of project %s end at %v, want %v", project, ends, want)
		}
	}
}

func TestChangeProjectKeepsPortsInAnotherNetwork(t *testing.T) {
	withNAT := overlayIn("b", "outer", "10.2.0")
	withNAT.Network.NAT = true
	withNAT.Network.Pools[0].Gateway = "10.2.0.1"
	ports := []cluster.PublishedPort{{Host: 7000, Container: 6000, Count: 4, Proto: "tcp"}}
	s := movable(t, withNAT, overlayIn("b", "inner", "10.3.0"), SetContainer{ID: 101, Publish: ports})
	refuses(t, s, ChangeProject{ID: 101, Project: "b", Network: "inner"}, cluster.ErrInvalid)
	_, now := apply[*cluster.Container](t, s, ChangeProject{ID: 101, Project: "b", Network: "outer"})
	if !slices.Equal(now.Ports, ports) {
		t.Errorf("it publishes %v", now.Ports)
	}
}

func TestChangeProjectRefusesASnapshotOfAVolumeThatStays(t *testing.T) {
	unbound := movable(t, taskOn(101, cluster.OpSnapshot, cluster.Task{Snapshot: "s"}), EndTask{Operation: "task"},
		SetContainer{ID: 101, MountDel: []string{"/srv"}})
	for _, s := range []*State{unbound, must(t, unbound, DropVolume{"a/data"})} {
		_, _, err := s.Apply(ChangeProject{ID: 101, Project: "b"})
		if err == nil || !strings.Contains(err.Error(), `snapshot "s"`) {
			t.Errorf("got %v", err)
		}
	}
}

func TestTemplateOfTheNewProjectIsNoNewerVersion(t *testing.T) {
	namesake := PutTemplate{cluster.Template{Name: "own", Project: "b", Digest: digest("d"), Hosts: []string{"h1"}}}
	s, moved := apply[*cluster.Container](t, movable(t, namesake), ChangeProject{ID: 101, Project: "b"})
	if newer := s.NewerTemplate(moved); newer != nil {
		t.Errorf("a reinstall would take %s", newer.Key())
	}
}
