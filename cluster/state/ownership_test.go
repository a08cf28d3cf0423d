package state

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// withData returns a cluster in which container 101 on h1 has a layer and data in the volume "own".
func withData(t *testing.T) *State {
	c := create(101, "h1")
	c.Container.Mounts = []cluster.Mount{{Volume: "own", Path: "/srv"}}
	s := must(t, NewState(), threeHosts()...)
	return must(t, s, AddVolume{cluster.Volume{Name: "own", Source: "own.1", Created: at(2)}}, c,
		ReportData{ID: 101, Created: at(3), Host: "h1", Volumes: []string{"own.1"}})
}

func TestDataOwnership(t *testing.T) {
	s := withData(t)
	migrating := must(t, s, begin("m", 101, "h1", "h2", 1))
	aborted := must(t, migrating, AbortMigration{Operation: "m", At: at(6)})
	migrated := must(t, migrating, CommitMigration{"m"}, FinishMigration{Operation: "m", At: at(6)})
	remove := func(s *State) *State {
		c := s.Container(101)
		return must(t, s, SetDesired{ID: 101, Desired: cluster.WantDestroyed},
			RemoveContainer{101, c.Host, c.Generation}, DropVolume{"own"})
	}
	restored, err := ReadState(strings.NewReader(dump(t, remove(migrated))))
	if err != nil {
		t.Fatal(err)
	}
	lost := must(t, s, RemoveHost{Name: "h1", Force: true, At: at(7), Lost: true})
	same := func(*cluster.Stamp) {}
	for name, c := range map[string]struct {
		s      *State
		host   string
		change func(*cluster.Stamp) // of the stamps from before the migration
		want   cluster.Disposition
	}{
		"the owner":                  {s, "h1", same, cluster.KeepData},
		"the owner without a record": {s, "h1", func(st *cluster.Stamp) { st.Cluster = "" }, cluster.KeepData},
		"the target of a migration": {
			migrating, "h2", func(st *cluster.Stamp) { st.Incoming = true }, cluster.KeepData,
		},
		"the target of an aborted one": {
			aborted, "h2", func(st *cluster.Stamp) { st.Incoming = true }, cluster.DeleteData,
		},
		"the source of a finished one": {migrated, "h1", same, cluster.AwaitProof},
		"deleted by a user":            {restored, "h1", same, cluster.DeleteData},
		"newer than what was deleted": {
			remove(s), "h2", func(st *cluster.Stamp) { st.Generation++ }, cluster.OrphanData,
		},
		"as new as the owner's": {s, "h2", same, cluster.OrphanData},
		"newer than the state":  {s, "h2", func(st *cluster.Stamp) { st.Generation++ }, cluster.OrphanData},
		"of another cluster": {
			migrated, "h1", func(st *cluster.Stamp) { st.Cluster = "c2" }, cluster.OrphanData,
		},
		"of another cluster, the owner": {s, "h1", func(st *cluster.Stamp) { st.Cluster = "c2" }, cluster.OrphanData},
		"an earlier one with the id": {
			migrated, "h1", func(st *cluster.Stamp) { st.Created = at(1) }, cluster.OrphanData,
		},
		"without a record":      {migrated, "h1", func(st *cluster.Stamp) { st.Cluster = "" }, cluster.OrphanData},
		"dropped with its host": {lost, "h1", same, cluster.OrphanData},
		"dropped, then removed": {must(t, lost, DropVolume{"own"}), "h1", same, cluster.OrphanData},
	} {
		for _, st := range []cluster.Stamp{s.ContainerStamp(s.Container(101)), s.VolumeStamp(s.Volume("own"))} {
			c.change(&st)
			if got := c.s.Judge(c.host, st); got.Disposition != c.want {
				t.Errorf("%s: %+v gets %+v, want %s", name, st, got, c.want)
			}
		}
	}
}

func TestOutdatedCopyOfLostVolumeIsNamed(t *testing.T) {
	s := withData(t)
	migrated := must(t, s, begin("m", 101, "h1", "h2", 1), CommitMigration{"m"},
		FinishMigration{Operation: "m", At: at(6)})
	lost := must(t, migrated, RemoveHost{Name: "h2", Force: true, At: at(7), Lost: true})
	for host, then := range map[string]*State{"h1": s, "h2": migrated} {
		got := lost.Judge(host, then.VolumeStamp(then.Volume("own")))
		if got.Disposition != cluster.OrphanData || strings.Contains(got.Reason, "outdated") != (host == "h1") {
			t.Errorf("the copy on %s gets %+v", host, got)
		}
	}
}

func TestAdoptOrphan(t *testing.T) {
	old := must(t, withData(t),
		SetContainer{ID: 101, Publish: []cluster.PublishedPort{{Host: 8080, Container: 80, Proto: "tcp"}}},
		SetDesired{ID: 101, Desired: cluster.WantRunning},
		BeginTask{Operation: cluster.Operation{
			ID: "s", Kind: cluster.OpSnapshot, Container: 101, From: "h1", Generation: 1,
			Task: &cluster.Task{Snapshot: "before", Memory: true},
		}},
		EndTask{Operation: "s", At: at(4)})
	was := old.Container(101)
	adopt := AdoptOrphan{
		Orphan: cluster.Orphan{
			ID: "web-1", Name: "web", Host: "h2", Suspended: true, Record: old.ContainerRecord(was),
		},
		Volumes: []cluster.Orphan{{ID: "own-1", Name: "own", Host: "h2", Record: old.VolumeRecord(old.Volume("own"))}},
		Present: []string{was.Digest}, At: at(9),
	}
	empty := must(t, must(t, NewState(), threeHosts()...), DropTemplate{Name: "deb"})

	s, got := apply[*cluster.Adoption](t, empty, adopt)
	c := got.Container
	if c.ID != was.ID || c.UIDBase != was.UIDBase || c.State != cluster.Suspended || !c.HasLayer ||
		len(got.Notes) > 0 ||
		!slices.Equal(c.Addresses, was.Addresses) || !slices.Equal(c.Ports, was.Ports) ||
		!reflect.DeepEqual(c.Snapshots, was.Snapshots) {
		t.Errorf("adopted as %+v with the notes %q", c, got.Notes)
	}
	v, deb := s.Volume("own"), s.Template("deb")
	if v.Host != "h2" || !v.HasData || !slices.Equal(deb.Hosts, []string{"h2"}) {
		t.Errorf("its volume is %+v, its template %+v", v, deb)
	}
	checkInvariants(t, s)
	if ruling := s.Judge("h1", old.ContainerStamp(was)); ruling.Disposition != cluster.OrphanData {
		t.Errorf("another copy of the orphan gets %+v", ruling)
	}
	refused := func(s *State, c AdoptOrphan, kind error, says string) {
		t.Helper()
		if _, _, err := s.Apply(c); !errors.Is(err, kind) || !strings.Contains(err.Error(), says) {
			t.Errorf("got %v, want %v that says %q", err, kind, says)
		}
	}
	refused(s, adopt, cluster.ErrConflict, "already adopted")
	noTemplate := adopt
	noTemplate.Present = nil
	refused(empty, noTemplate, cluster.ErrNotFound, "no host has the template deb")

	another := create(101, "h1")
	another.Container.Created = at(99)
	crowded := must(t, must(t, NewState(), threeHosts()...), another, SetContainer{ID: 101, Publish: was.Ports})
	refused(crowded, adopt, cluster.ErrConflict, "--discard-memory")
	adopt.DiscardMemory = true
	s, got = apply[*cluster.Adoption](t, crowded, adopt)
	c = got.Container
	if c.ID != 102 || c.State != cluster.Stopped || c.Snapshots[0].Memory || len(c.Addresses) != 1 ||
		len(got.Notes) != 3 {
		t.Errorf("adopted as %+v with the notes %q", c, got.Notes)
	}
	checkInvariants(t, s)
}

// failOver moves container 101 to a host by a failover.
func failOver(t *testing.T, s *State, to string, minute int) *State {
	t.Helper()
	rpo := int64(5000)
	s = must(t, s, SetContainer{
		ID: 101, Labels: map[string]string{"to": to}, Values: cluster.Values{"rpo": cluster.Millis(rpo)},
	})
	c := s.Container(101)
	return must(t, s, AssignStandby{ID: 101, Host: to, Serial: c.HA.Serial},
		ReportStandby{ID: 101, Host: c.Host, Generation: c.Generation, Serial: c.HA.Serial + 1, Layout: c.DiskLayout()},
		BeginFailover{ID: 101, Host: c.Host, Generation: c.Generation},
		CommitFailover{ID: 101, Host: to, Attempt: c.HA.Attempts + 1, At: at(minute)})
}

func TestOldCopySaysWhetherWritesWereLost(t *testing.T) {
	rpo := int64(5000)
	s := must(t, withData(t), SetContainer{ID: 101, Values: cluster.Values{"rpo": cluster.Millis(rpo)}})
	c := s.Container(101)
	begun := must(t, s, AssignStandby{ID: 101, Host: "h2", Serial: c.HA.Serial},
		ReportStandby{ID: 101, Host: c.Host, Generation: c.Generation, Serial: c.HA.Serial + 1, Layout: c.DiskLayout()},
		BeginFailover{ID: 101, Host: c.Host, Generation: c.Generation})
	for loss, want := range map[int64]string{0: "lost no writes", 1: "writes after the last sync"} {
		over := must(t, begun, CommitFailover{ID: 101, Host: "h2", Attempt: c.HA.Attempts + 1, LossMS: loss, At: at(5)})
		if got := over.Judge("h1", s.ContainerStamp(c)).Reason; !strings.Contains(got, want) {
			t.Errorf("with a loss of %d ms, the reason %q does not say %q", loss, got, want)
		}
	}
}

func TestCopyLeftByFailoverIsKept(t *testing.T) {
	s := withData(t)
	over := failOver(t, s, "h2", 5)
	destroyed := must(t, over, SetDesired{ID: 101, Desired: cluster.WantDestroyed}, RemoveContainer{101, "h2", 2},
		DropVolume{"own"})
	reread, err := ReadState(strings.NewReader(dump(t, destroyed)))
	if err != nil {
		t.Fatal(err)
	}
	migrated := must(t, over, begin("m", 101, "h2", "h3", 2), CommitMigration{"m"},
		FinishMigration{Operation: "m", At: at(6)})
	if was, is := over.Container(101).Detail, migrated.Container(101).Detail; was != "failed over from h1" || is != "" {
		t.Errorf("the detail is %q after the failover, and %q after the migration", was, is)
	}
	lost := must(t, over, RemoveHost{Name: "h2", Force: true, At: at(7), Lost: true})
	stamps := func(s *State) []cluster.Stamp {
		return []cluster.Stamp{s.ContainerStamp(s.Container(101)), s.VolumeStamp(s.Volume("own"))}
	}
	for name, later := range map[string]*State{
		"at once": over, "after a migration": migrated, "after its deletion": reread, "after its loss": lost,
		"after another failover":  failOver(t, over, "h3", 6),
		"after a failover back":   failOver(t, over, "h1", 6),
		"during a migration back": must(t, over, begin("m", 101, "h2", "h1", 2)),
		"after it left once more": failOver(t, failOver(t, over, "h1", 6), "h3", 7),
	} {
		for _, st := range stamps(s) {
			if got := later.Judge("h1", st); got.Disposition != cluster.OrphanData || got.FailedOver.IsZero() ||
				!strings.Contains(got.Reason, "failed over to h") {
				t.Errorf("%s: %+v gets %+v", name, st, got)
			}
			if later.Accounts(st) == (later == lost) {
				t.Errorf("%s: %+v may expire: %v", name, st, later == lost)
			}
		}
	}
	for _, st := range stamps(over) {
		if got := migrated.Judge("h2", st); got.Holder != "h3" {
			t.Errorf("the copy that a later migration left gets %+v", got)
		}
		st.Incoming = true
		if got := over.Judge("h1", st); got.Disposition != cluster.DeleteData {
			t.Errorf("the copy of an aborted migration back gets %+v", got)
		}
	}
}

func TestAdoptCopyLeftByFailover(t *testing.T) {
	old := must(t, withData(t),
		SetContainer{ID: 101, Publish: []cluster.PublishedPort{{Host: 8080, Container: 80, Proto: "tcp"}}})
	s := failOver(t, old, "h2", 5)
	volume := cluster.Orphan{
		ID: "own-1", Name: "own", Host: "h1", FailedOver: at(5), Record: old.VolumeRecord(old.Volume("own")),
	}
	later := volume
	later.ID, later.FailedOver, later.Since = "own-2", at(8), at(8)
	adopt := AdoptOrphan{
		Orphan: cluster.Orphan{
			ID: "web-1", Name: "web", Host: "h1", FailedOver: at(5), Record: old.ContainerRecord(old.Container(101)),
		},
		At: at(9), AdoptOptions: cluster.AdoptOptions{Name: "web-old"},
	}
	if _, _, err := s.Apply(adopt); !errors.Is(err, cluster.ErrNotFound) {
		t.Errorf("without its own copy of the volume: %v", err)
	}
	adopt.Volumes = []cluster.Orphan{later, volume}
	after, got := apply[*cluster.Adoption](t, s, adopt)
	checkInvariants(t, after)
	c, live := got.Container, s.Container(101)
	if c.ID == live.ID || c.MAC == live.MAC || c.Addresses[0] == live.Addresses[0] || c.Hostname == live.Hostname ||
		len(c.Ports) > 0 ||
		c.Mounts[0].Volume != "own-1" || c.Mounts[0].Source == "own.1" || c.HighlyAvailable() {
		t.Errorf("adopted as %+v", c)
	}
	if after.Container(101) != live || after.Volume("own") != s.Volume("own") {
		t.Error("the adoption changed the live container or its volume")
	}
	if _, got = apply[*cluster.Adoption](t, after,
		AdoptOrphan{Orphan: later, At: at(10)}); got.Volumes[0].Name != "own-2" {
		t.Errorf("the volume alone is adopted as %+v", got.Volumes[0])
	}
}
