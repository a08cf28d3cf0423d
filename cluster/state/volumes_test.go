package state

import (
	"errors"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// withVolume is a new container that has a volume.
func withVolume(volume, host string, ro bool) CreateContainer {
	c := create(0, host)
	c.Container.Mounts = []cluster.Mount{{Volume: volume, Path: "/srv", ReadOnly: ro}}
	return c
}

func TestVolumes(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	data, site := AddVolume{cluster.Volume{Name: "data", Source: "/srv/data", Host: "h1"}},
		AddVolume{cluster.Volume{Name: "site", Source: "/mnt/site"}}
	s = must(t, s, data, site, data, withVolume("data", "h1", false), withVolume("site", "h2", false),
		withVolume("site", "h3", true))
	first := s.Containers()[0]
	if m := first.Mounts[0]; m.Source != "/srv/data" || m.Shared || first.Rules.Pinned != "h1" {
		t.Errorf("the first container has %+v and is pinned to %q", m, first.Rules.Pinned)
	}
	for _, r := range []struct {
		c    Command
		want error
	}{
		{withVolume("data", "h1", false), cluster.ErrConflict}, // two would write
		{withVolume("site", "h1", false), cluster.ErrConflict},
		{withVolume("data", "h2", true), cluster.ErrConflict}, // it is not there
		{withVolume("none", "h1", true), cluster.ErrNotFound},
		{DropVolume{"data"}, cluster.ErrConflict},
		{DropVolume{"none"}, cluster.ErrNotFound},
		{AddVolume{cluster.Volume{Name: "data", Source: "/srv/other", Host: "h1"}}, cluster.ErrConflict},
		// under another name two could write
		{AddVolume{cluster.Volume{Name: "same", Source: "/srv/data", Host: "h1"}}, cluster.ErrConflict},
		{AddVolume{cluster.Volume{Name: "bad", Source: "relative"}}, cluster.ErrInvalid},
		{AddVolume{cluster.Volume{Name: "bad", Source: "bad./../x"}}, cluster.ErrInvalid},
		{AddVolume{cluster.Volume{Name: "bad", Source: "/srv/x", Host: "h9"}}, cluster.ErrNotFound},
	} {
		if next, _, err := s.Apply(r.c); !errors.Is(err, r.want) || next != s {
			t.Errorf("%+v: %v, want %v and nothing changed", r.c, err, r.want)
		}
	}
	// Two containers of one batch may not both write either.
	twice := CreateContainers{
		Specs: []cluster.Container{withVolume("free", "h1", false).Container},
		Items: []NewContainer{{Host: "h1"}, {Host: "h1"}}, Parts: []int{2},
	}
	if _, out, err := must(t, s, AddVolume{cluster.Volume{Name: "free", Source: "/srv/free"}}).Apply(twice); err !=
		nil || !errors.Is(out.([]Created)[0].Err, cluster.ErrConflict) {
		t.Errorf("two containers that write to one volume: %+v, %v", out, err)
	}
	// A trashed container is not a writer, and cannot be restored while there is another writer.
	s = must(t, s, TrashContainer{ID: first.ID, At: at(5)}, withVolume("data", "h1", false))
	if next, _, err := s.Apply(RestoreContainer{ID: first.ID}); !errors.Is(err, cluster.ErrConflict) || next != s {
		t.Errorf("it came back from the trash alongside another writer: %v", err)
	}
}

// A volume's reservation counts on the host of its writer.
func TestVolumeReservesDiskSpace(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	free := s.Free("h1").Disk
	s = must(t, s, AddVolume{cluster.Volume{Name: "big", Source: "big.1", Size: free}},
		AddVolume{cluster.Volume{Name: "small", Source: "small.1", Size: gib}}, withVolume("small", "h1", false))
	ct := s.Containers()[0]
	if took := free - s.Free("h1").Disk; took != ct.Limits.Disk+gib {
		t.Errorf("it takes %d bytes of disk", took)
	}
	for _, c := range []Command{
		withVolume("big", "h1", false),
		SetContainer{ID: ct.ID, MountAdd: []cluster.Mount{{Volume: "big", Path: "/big"}}},
	} {
		if next, _, err := s.Apply(c); !errors.Is(err, cluster.ErrNoFit) || next != s {
			t.Errorf("%T takes a volume that has no capacity: %v", c, err)
		}
	}
	if _, _, err := s.Apply(AddVolume{
		cluster.Volume{Name: "directory", Source: "/srv", Host: "h1", Size: 1},
	}); !errors.Is(err, cluster.ErrInvalid) {
		t.Errorf("capacity is reserved for a directory: %v", err)
	}
}

// No other container may write until the previous writer has certainly exited.
func TestVolumeIsKeptUntilItsWriterExits(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	s = must(t, s, AddVolume{cluster.Volume{Name: "site", Source: "/mnt/site"}}, withVolume("site", "h1", false),
		create(0, "h2"))
	first, second := s.Containers()[0], s.Containers()[1]
	report := func(state cluster.ContainerState) ReportContainer {
		return ReportContainer{ID: first.ID, Host: "h1", Generation: first.Generation, State: state}
	}
	refused := func(what string, c Command) {
		t.Helper()
		if next, _, err := s.Apply(c); !errors.Is(err, cluster.ErrConflict) || next != s {
			t.Errorf("%s: %v", what, err)
		}
	}
	take := SetContainer{ID: second.ID, MountAdd: []cluster.Mount{{Volume: "site", Path: "/srv"}}}
	refused("set gives it to a second one", take)
	s = must(t, s, report(cluster.Running))
	refused("it is taken from one that runs", SetContainer{ID: first.ID, MountDel: []string{"/srv"}})
	trashed := must(t, s, TrashContainer{ID: first.ID, At: at(5)})
	// Its host may be away, and it runs there.
	for _, state := range []cluster.ContainerState{cluster.Running, cluster.Stopping, cluster.Suspended} {
		s = must(t, trashed, report(state))
		refused("in the trash, "+string(state), take)
	}
	s = must(t, s, report(cluster.Stopped), take)
	if m := s.Container(second.ID).Mounts[0]; m.Source != "/mnt/site" || !m.Shared {
		t.Errorf("set has mounted %+v", m)
	}
}

// A container may still run on a removed host. Its volume stays blocked until the container is known to have stopped.
func TestVolumeIsKeptForALostWriter(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	s = must(t, s, AddVolume{cluster.Volume{Name: "site", Source: "/mnt/site"}},
		AddVolume{cluster.Volume{Name: "free", Source: "/mnt/free"}},
		AddVolume{cluster.Volume{Name: "own", Source: "/srv", Host: "h2"}})
	on, own := withVolume("site", "h2", false), withVolume("own", "h2", false)
	on.Container.Desired, own.Container.Desired = cluster.WantRunning, cluster.WantRunning
	s = must(t, s, on, own, withVolume("free", "h2", false))
	s, kept := apply[[]*cluster.Volume](t, s, RemoveHost{Name: "h2", Force: true, At: at(5), Lost: true})
	if len(kept) != 1 || kept[0].Name != "site" ||
		kept[0].StaleWriter != (cluster.StaleWriter{Container: "ct101 (101)", Host: "h2", Key: "serial2"}) {
		t.Fatalf("kept are %+v", kept)
	}
	write := withVolume("site", "h1", false)
	for _, c := range []Command{write, DropVolume{"site"}} {
		if next, _, err := s.Apply(c); !errors.Is(err, cluster.ErrConflict) ||
			!strings.Contains(err.Error(), "ct101 (101) may still write") || next != s {
			t.Errorf("%T: %v", c, err)
		}
	}
	s = must(t, s, withVolume("free", "h1", false), withVolume("site", "h1", true),
		AddVolume{cluster.Volume{Name: "site", Source: "/mnt/site"}}, ReleaseVolumes{Key: "serial3"})
	if _, _, err := s.Apply(write); err == nil {
		t.Error("another host's end has released it")
	}
	must(t, s, ReleaseVolumes{Key: "serial2"}, write)
	must(t, s, ReleaseVolumes{Name: "site"}, write)
}

// A container that waits for capacity cannot be placed on a host where the volume's name refers to another directory.
func TestVolumeConstrainsWaitingContainer(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	s = must(t, s, AddVolume{cluster.Volume{Name: "data", Source: "/srv/data", Host: "h1"}})
	ct := withVolume("data", "", false).Container
	s = must(t, s, CreateContainers{
		Specs: []cluster.Container{ct}, Items: []NewContainer{{Name: "db", Waits: true, Why: "no capacity"}}, At: at(3),
	})
	db := s.Containers()[0]
	if _, _, err := s.Apply(SetContainer{
		ID: db.ID, Values: cluster.ValuesOf(cluster.Rules{Pinned: "h2"}),
	}); !errors.Is(err, cluster.ErrConflict) {
		t.Errorf("it is pinned to another host than its volume: %v", err)
	}
}

// A managed volume is on the host of its container, and migrates with it unless it is shared.
func TestVolumeMigrates(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	files := cluster.Volume{Name: "data", Source: "data.1"}
	s = must(t, s, AddVolume{files}, withVolume("data", "h1", false))
	db := s.Containers()[0]
	isAt := func(want string) {
		t.Helper()
		if v := s.Volume("data"); v.Host != want {
			t.Errorf("the volume is at %q, not at %s", v.Host, want)
		}
	}
	refused := func(what string, c Command, want error) {
		t.Helper()
		if next, _, err := s.Apply(c); !errors.Is(err, want) || next != s {
			t.Errorf("%s: %v", what, err)
		}
	}
	isAt("h1")
	if db.Rules.Pinned != "" || db.Mounts[0].Shared {
		t.Errorf("it is pinned to %q and has %+v", db.Rules.Pinned, db.Mounts)
	}
	if got := s.VolumesAt(db); got != "h1" {
		t.Errorf("a new container with it would be sent to %q", got)
	}
	refused("another container reads a migrating volume", withVolume("data", "h1", true), cluster.ErrConflict)

	s = must(t, s, begin("m1", db.ID, "h1", "h2", db.Generation))
	if op := s.Operation("m1"); len(op.Volumes) != 1 || op.Volumes[0] != "data.1" {
		t.Errorf("what travels is %v", op.Volumes)
	}
	for host, stray := range map[string]int{"h1": 1, "h2": 1, "h3": 2} { // data.0 is nobody's
		if got := s.StrayVolumes(host, []string{"data.0", "data.1"}); len(got) != stray {
			t.Errorf("during the migration %s need not have %v", host, got)
		}
	}
	isAt("h1")
	s = must(t, s, CommitMigration{Operation: "m1"})
	isAt("h2")
	s = must(t, s, FinishMigration{Operation: "m1", At: at(9)})
	if got := s.StrayVolumes("h1", []string{"data.1"}); len(got) != 1 {
		t.Error("its former host must keep the files")
	}
	refused("its host leaves", RemoveHost{Name: "h2"}, cluster.ErrConflict)

	// A pinned container can share the volume, and then cannot migrate.
	s = must(t, s, SetContainer{ID: db.ID, Values: cluster.ValuesOf(cluster.Rules{Pinned: "h2"})})
	refused("it is read elsewhere", withVolume("data", "h1", true), cluster.ErrConflict)
	s = must(t, s, withVolume("data", "h2", true))
	reader := s.Containers()[1]
	if reader.Rules.Pinned != "h2" {
		t.Errorf("who reads it is pinned to %q", reader.Rules.Pinned)
	}
	db = s.Container(db.ID)
	refused("it migrates away from a reader", begin("m2", db.ID, "h2", "h1", db.Generation), cluster.ErrNoFit)
	refused("it is let go from who reads", SetContainer{ID: db.ID, Values: cluster.ValuesOf(cluster.Rules{})},
		cluster.ErrConflict)
	s = must(t, s, SetContainer{ID: reader.ID, MountDel: []string{"/srv"}},
		SetContainer{ID: db.ID, Values: cluster.ValuesOf(cluster.Rules{})})

	// A trashed container migrates with its volume, and no other container gets the volume meanwhile.
	s = must(t, s, TrashContainer{ID: db.ID, At: at(5)}, begin("m3", db.ID, "h2", "h3", db.Generation))
	refused("it is taken during the migration", withVolume("data", "h2", false), cluster.ErrConflict)
	s = must(t, s, CommitMigration{Operation: "m3"}, FinishMigration{Operation: "m3", At: at(9)})
	isAt("h3")
	s = must(t, s, withVolume("data", "h3", false))
	refused("two come to write", RestoreContainer{ID: db.ID}, cluster.ErrConflict)
}

// Operations on another, trashed container do not separate a container from its volume.
func TestVolumeMigratesDespiteTrashedUsers(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	s = must(t, s, AddVolume{cluster.Volume{Name: "data", Source: "data.1"}}, withVolume("data", "h1", false))
	old := s.Containers()[0]
	s = must(t, s, TrashContainer{ID: old.ID, At: at(5)}, withVolume("data", "h1", false))
	db := s.Containers()[1]
	for name, c := range map[string][]Command{
		"migrating": {begin("old", old.ID, "h1", "h3", old.Generation)},
		"migrated":  {begin("old", old.ID, "h1", "h3", old.Generation), CommitMigration{"old"}},
		"is destroyed": {
			SetDesired{ID: old.ID, Desired: cluster.WantDestroyed},
			ReportContainer{ID: old.ID, Host: "h1", Generation: old.Generation, State: cluster.Destroying},
		},
	} {
		s := must(t, must(t, s, c...), begin("m", db.ID, "h1", "h2", db.Generation), CommitMigration{"m"})
		if v := s.Volume("data"); v.Host != "h2" {
			t.Errorf("while the old one %s, the container is on h2 and its volume on %s", name, v.Host)
		}
	}
}

// A volume that was lost with its host is never mixed with an outdated copy on another host.
func TestLostVolumeStartsEmpty(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	s = must(t, s, AddVolume{cluster.Volume{Name: "data", Source: "data.1"}}, withVolume("data", "h1", false))
	old := s.Containers()[0]
	s = must(t, s, TrashContainer{ID: old.ID, At: at(5)}, withVolume("data", "h1", false),
		begin("m", old.ID, "h1", "h2", old.Generation), CommitMigration{"m"})
	s = must(t, s, FinishMigration{Operation: "m", At: at(6)},
		RemoveHost{Name: "h1", Force: true, At: at(7), Lost: true})
	if v := s.Volume("data"); v.Host != "" || v.Source == "data.1" {
		t.Errorf("after the loss of its host it is %+v", v)
	}
	s = must(t, s, RestoreContainer{ID: old.ID})
	v, m := s.Volume("data"), s.Container(old.ID).Mounts[0]
	if v.Host != "h2" || m.Source != v.Source || len(s.StrayVolumes("h2", []string{v.Source})) > 0 {
		t.Errorf("the container that came back on h2 has %+v of %+v", m, v)
	}
}

func TestResizeVolume(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...),
		AddVolume{cluster.Volume{Name: "own", Source: "own.1", Size: 1 << 30}},
		AddVolume{cluster.Volume{Name: "other", Source: "other.1"}})
	create := withVolume("db", "h1", false)
	create.Container.Mounts[0].Volume = "own"
	s = must(t, s, create)
	before := s.Container(101).Need().Disk
	if _, _, err := s.Apply(ResizeVolume{"own", 1 << 50}); !errors.Is(err, cluster.ErrNoFit) {
		t.Errorf("a size beyond the host's capacity: %v", err)
	}
	s = must(t, s, ResizeVolume{"own", 3 << 30})
	if grown := s.Container(101).Need().Disk - before; grown != 2<<30 {
		t.Errorf("the reservation has grown by %d bytes", grown)
	}
	if own, other := s.Container(101).Mounts[0].Device, s.Volume("other").Device; own != 1 || other != 2 {
		t.Errorf("the volumes have the device indexes %d and %d", own, other)
	}
}

func TestErrorsNameTheNextStep(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	for want, c := range map[string]Command{
		"'vzcluster volume create data'": withVolume("data", "h1", false),
		"is reserved":                    addProject("pod", cluster.Quota{}),
	} {
		if _, _, err := s.Apply(c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
