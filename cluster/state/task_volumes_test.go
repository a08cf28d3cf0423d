package state

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// withSnapshotOfVolume returns a state in which the stopped container 101 of project acme has the snapshot "one". That
// holds the volume "data" of 2 GiB. The container and its volume use 12 GiB of a quota of 30 GiB.
func withSnapshotOfVolume(t *testing.T) *State {
	s := must(t, must(t, NewState(), threeHosts()...), addProject("acme", cluster.Quota{Disk: 30 * gib}),
		AddVolume{cluster.Volume{Name: "data", Project: "acme", Source: "data.1", Size: 2 * gib}},
		createIn("acme", 101, "db", func(c *cluster.Container) {
			c.Rules.Pinned, c.Mounts = "h1", []cluster.Mount{{Volume: "data", Path: "/srv"}}
		}))
	return must(t, s, task("s", cluster.OpSnapshot, cluster.Task{Snapshot: "one"}), EndTask{Operation: "s", At: at(5)})
}

func diskQuotaOfAcme(bytes int64) Command {
	return SetQuota{Project: "acme", Change: cluster.QuotaChange{Disk: &bytes}}
}

func readerOf(volume string) Command {
	return createIn("acme", 110, "reader", func(c *cluster.Container) {
		c.Limits.Disk, c.Mounts = gib, []cluster.Mount{{Volume: volume, Path: "/srv", ReadOnly: true}}
	})
}

func switchTo(skip ...string) Command {
	return task("w", cluster.OpSwitch, cluster.Task{Snapshot: "one", SkipVolumes: skip})
}

func TestSwitchRefusesVolumesThatItCannotRestore(t *testing.T) {
	unbind := SetContainer{ID: 101, MountDel: []string{"/srv"}}
	mount := func(readOnly bool) Command {
		return SetContainer{ID: 101, MountAdd: []cluster.Mount{{Volume: "data", Path: "/srv", ReadOnly: readOnly}}}
	}
	again := AddVolume{cluster.Volume{Name: "data", Project: "acme", Source: "data.2", Size: gib}}
	for _, tc := range []struct {
		since []Command
		want  string
	}{
		{[]Command{readerOf("data")}, "reader (110) uses it"},
		{[]Command{unbind}, "no longer mounts it"},
		{[]Command{unbind, mount(true)}, "no longer mounts it"},
		{[]Command{unbind, DropVolume{"acme/data"}}, "it was deleted"},
		{[]Command{unbind, DropVolume{"acme/data"}, again, mount(false)}, "it was deleted"},
	} {
		s := must(t, withSnapshotOfVolume(t), tc.since...)
		_, _, err := s.Apply(switchTo())
		if !errors.Is(err, cluster.ErrConflict) || !strings.Contains(err.Error(), tc.want) ||
			!strings.HasSuffix(err.Error(), "--skip-volume data") {
			t.Errorf("got %v, want %q", err, tc.want)
		}
		must(t, s, switchTo("data"), EndTask{Operation: "w", At: at(6)})
		refuses(t, s, switchTo("data", "other"), cluster.ErrInvalid)
	}
}

func TestVolumeCannotBeMountedDuringSwitch(t *testing.T) {
	s := withSnapshotOfVolume(t)
	refuses(t, must(t, s, switchTo()), readerOf("data"), cluster.ErrLocked)
	must(t, s, switchTo("data"), readerOf("data"))
}

func TestSwitchRestoresSizeOfVolume(t *testing.T) {
	resize := func(size int64) Command { return ResizeVolume{"acme/data", size} }
	grown := must(t, withSnapshotOfVolume(t), resize(5*gib))
	for want, commands := range map[int64][]Command{
		2 * gib: {switchTo(), EndTask{Operation: "w"}},
		5 * gib: {
			switchTo("data"),
			EndTask{Operation: "w"},
			task("x", cluster.OpSwitch, cluster.Task{Snapshot: "one"}),
			EndTask{Operation: "x", Error: "no"},
		},
	} {
		s := must(t, grown, commands...)
		if v, m := s.Volume("acme/data"), s.Container(101).Mounts[0]; v.Size != want || m.Size != want ||
			s.Reserved("h1").Disk != 10*gib+want {
			t.Errorf("want a size of %d; got %+v, mounted as %+v, and %+v reserved", want, v, m, s.Reserved("h1"))
		}
	}

	shrunk := must(t, withSnapshotOfVolume(t), diskQuotaOfAcme(0), resize(gib), diskQuotaOfAcme(11*gib+1))
	refuses(t, shrunk, switchTo(), cluster.ErrQuota)
	must(t, shrunk, switchTo("data"))
}

func TestCloneGetsItsOwnVolumes(t *testing.T) {
	s := withSnapshotOfVolume(t)
	clone := func(snapshot, name string) Command {
		c := task("c", cluster.OpClone, cluster.Task{Snapshot: snapshot})
		c.Clone.Spec = cluster.Spec{
			Name: name, Limits: s.Container(101).Limits, Mounts: s.Container(101).MountsAt(snapshot),
		}
		return c
	}
	want := func(s *State, mounts string) {
		t.Helper()
		ct := s.Container(s.Operation("c").Task.Clone)
		if v := s.VolumeOf(ct, ct.Mounts[0]); fmt.Sprint(ct.Mounts) != mounts || v.Size != 2*gib || v.Host != "h1" ||
			s.Operation("c").Task.Copies["data.1"] != v.Source {
			t.Errorf("the clone has %v with %+v, want %s", ct.Mounts, v, mounts)
		}
	}
	want(must(t, s, clone("", "")), "[ct102-data:/srv]")
	want(must(t, s, clone("", strings.Repeat("x", 63))), "["+strings.Repeat("x", 61)+"-2:/srv]")
	taken := AddVolume{cluster.Volume{Name: "two-data", Project: "acme", Source: "two-data.1", Size: gib}}
	want(must(t, s, taken, clone("", "two")), "[two-data-2:/srv]")
	refuses(t, must(t, s, clone("", "two")), readerOf("two-data"), cluster.ErrLocked)
	refuses(t, must(t, s, diskQuotaOfAcme(23*gib)), clone("", "two"), cluster.ErrQuota)

	failed := must(t, s, clone("", "two"), EndTask{Operation: "c", Error: "no"})
	if len(failed.Volumes()) != 1 || len(failed.Container(102).Mounts) != 0 {
		t.Errorf("a failed clone leaves %v, and has %v", failed.Volumes(), failed.Container(102).Mounts)
	}

	// The clone of a snapshot has the volumes of that time.
	s = must(t, s, taken, SetContainer{
		ID: 101, MountDel: []string{"/srv"}, MountAdd: []cluster.Mount{{Volume: "two-data", Path: "/new"}},
	}, DropVolume{"acme/data"})
	want(must(t, s, clone("one", "past")), "[past-data:/srv]")
}

func TestSnapshotsFollowAdoptedVolumes(t *testing.T) {
	former := []cluster.Mount{{Volume: "data", Source: "data.1", Path: "/srv"}}
	ct := &cluster.Container{Snapshots: []cluster.Snapshot{{Volumes: former}}}
	ct.Mounts = []cluster.Mount{{Volume: "old", Source: "old.2", Path: "/srv"}}
	if followMounts(ct, former); ct.Snapshots[0].Volumes[0] != ct.Mounts[0] || former[0].Source != "data.1" {
		t.Errorf("the snapshot has %+v, and the orphan's record %+v", ct.Snapshots[0].Volumes, former)
	}
}

// withClone returns a state in which the clone 102 of container 101 has its own volume two-data.
func withClone(t *testing.T) *State {
	s := withSnapshotOfVolume(t)
	c := task("c", cluster.OpClone, cluster.Task{})
	c.Clone.Spec = s.Container(101).Spec
	c.Clone.Name, c.Clone.MAC, c.Clone.Expires = "two", "", cluster.MomentOf(at(8))
	c.Clone.OwnVolumes = []string{"data.1"}
	return must(t, s, c, EndTask{Operation: "c", At: at(6)})
}

func TestOwnVolumesEndWithTheirContainer(t *testing.T) {
	destroy := SetDesired{ID: 102, Desired: cluster.WantDestroyed}
	withVolumes := SetDesired{ID: 102, Desired: cluster.WantDestroyed, Volumes: true}
	trash := TrashContainer{ID: 102, At: at(9), Volumes: true}
	for name, c := range map[string]struct {
		commands []Command
		stays    bool
	}{
		"a plain destroy":   {[]Command{destroy}, true},
		"--volumes":         {[]Command{withVolumes}, false},
		"through the trash": {[]Command{trash, destroy}, false},
		"an expiry":         {[]Command{TrashContainer{ID: 102, At: at(9), Expired: true}, destroy}, false},
		"--rm":              {[]Command{SetContainer{ID: 102, Values: cluster.Values{"rm": true}}, destroy}, false},
		"an undelete":       {[]Command{trash, RestoreContainer{ID: 102}, destroy}, true},
		"another user":      {[]Command{readerOf("two-data"), withVolumes}, true},
		"an unbound volume": {[]Command{SetContainer{ID: 102, MountDel: []string{"/srv"}}, withVolumes}, true},
	} {
		s := must(t, withClone(t), c.commands...)
		if s.Volume("acme/two-data") == nil {
			t.Errorf("%s: the volume is gone before its container", name)
		}
		s = must(t, s, RemoveContainer{102, "h1", 1})
		if stays := s.Volume("acme/two-data") != nil; stays != c.stays || s.Volume("acme/data") == nil {
			t.Errorf("%s leaves %d volumes", name, len(s.Volumes()))
		}
	}
}

func TestCloneGetsACopyOfAReadOnlyVolume(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...),
		AddVolume{cluster.Volume{Name: "data", Source: "data.1", Size: gib}}, withVolume("data", "h1", true))
	as := create(0, "").Container
	as.Name, as.Mounts, as.OwnVolumes = "two", s.Container(101).Mounts, []string{"data.1"}
	beside := task("c", cluster.OpClone, cluster.Task{})
	beside.Clone = as
	ofSnapshot := task("c", cluster.OpClone, cluster.Task{Snapshot: "one"})
	ofSnapshot.Clone = as
	for name, commands := range map[string][]Command{
		"beside": {beside},
		"of a snapshot that lacks it": {
			task("s", cluster.OpSnapshot, cluster.Task{Snapshot: "one"}),
			EndTask{Operation: "s", At: at(5)},
			ofSnapshot,
		},
		"elsewhere": {
			task("s", cluster.OpSnapshot, cluster.Task{Snapshot: "one", Volumes: as.OwnVolumes}),
			EndTask{Operation: "s", At: at(5)},
			BeginClones{
				Source: 101, Snapshot: "one", Clone: as, At: at(6),
				Items: []NewClone{{Operation: "c", Name: "two", Host: "h2"}},
			},
		},
	} {
		s := must(t, s, commands...)
		clone := s.Find("two")
		isPinned := clone.Rules.Pinned+s.Container(101).Rules.Pinned != ""
		if got := fmt.Sprint(clone.Mounts); got != "[two-data:/srv:ro]" || isPinned {
			t.Errorf("%s: the clone has %s; pinned: %t", name, got, isPinned)
		}
	}
}

func TestRemovedHostKeepsTheOwnVolumesOfATrashedContainer(t *testing.T) {
	s := must(t, withClone(t), TrashContainer{ID: 102, At: at(9), Expired: true})
	own, other := s.VolumeStamp(s.Volume("acme/two-data")), s.VolumeStamp(s.Volume("acme/data"))
	s = must(t, s, RemoveHost{Name: "h1", Force: true, At: at(10)})
	if got, want := s.Judge("h1", own), s.Judge("h1", other); got.Disposition != want.Disposition {
		t.Errorf("the ruling is %+v, want %+v", got, want)
	}
}

func TestEmptyingTheTrashSparesAnUndeletedContainer(t *testing.T) {
	s := must(t, withClone(t), TrashContainer{ID: 102, At: at(9)})
	purge := SetDesired{ID: 102, Desired: cluster.WantDestroyed, IfTrashed: true}
	must(t, s, purge)
	refuses(t, must(t, s, RestoreContainer{ID: 102}), purge, cluster.ErrConflict)
}
