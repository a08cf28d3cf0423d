package cluster

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

// withData returns a cluster in which container 101 on h1 has a layer and data in the volume "own".
func withData(t *testing.T) *State {
	c := create(101, "h1")
	c.Container.Mounts = []Mount{{Volume: "own", Path: "/srv"}}
	s := must(t, NewState(), threeHosts()...)
	return must(t, s, AddVolume{Volume{Name: "own", Source: "own.1", Created: at(2)}}, c,
		ReportData{ID: 101, Created: at(3), Host: "h1", Volumes: []string{"own.1"}})
}

func TestDataOwnership(t *testing.T) {
	s := withData(t)
	migrating := must(t, s, begin("m", 101, "h1", "h2", 1))
	aborted := must(t, migrating, AbortMigration{Operation: "m", At: at(6)})
	migrated := must(t, migrating, CommitMigration{"m"}, FinishMigration{Operation: "m", At: at(6)})
	remove := func(s *State) *State {
		c := s.Container(101)
		return must(t, s, SetDesired{ID: 101, Desired: WantDestroyed},
			RemoveContainer{101, c.Host, c.Generation}, DropVolume{"own"})
	}
	restored, err := ReadState(strings.NewReader(dump(t, remove(migrated))))
	if err != nil {
		t.Fatal(err)
	}
	lost := must(t, s, RemoveHost{Name: "h1", Force: true, At: at(7), Lost: true})
	same := func(*Stamp) {}
	for name, c := range map[string]struct {
		s      *State
		host   string
		change func(*Stamp) // of the stamps from before the migration
		want   Disposition
	}{
		"the owner":                     {s, "h1", same, KeepData},
		"the owner without a record":    {s, "h1", func(st *Stamp) { st.Cluster = "" }, KeepData},
		"the target of a migration":     {migrating, "h2", func(st *Stamp) { st.Incoming = true }, KeepData},
		"the target of an aborted one":  {aborted, "h2", func(st *Stamp) { st.Incoming = true }, DeleteData},
		"the source of a finished one":  {migrated, "h1", same, DeleteData},
		"deleted by a user":             {restored, "h1", same, DeleteData},
		"newer than what was deleted":   {remove(s), "h2", func(st *Stamp) { st.Generation++ }, OrphanData},
		"as new as the owner's":         {s, "h2", same, OrphanData},
		"newer than the state":          {s, "h2", func(st *Stamp) { st.Generation++ }, OrphanData},
		"of another cluster":            {migrated, "h1", func(st *Stamp) { st.Cluster = "c2" }, OrphanData},
		"of another cluster, the owner": {s, "h1", func(st *Stamp) { st.Cluster = "c2" }, OrphanData},
		"an earlier one with the id":    {migrated, "h1", func(st *Stamp) { st.Created = at(1) }, OrphanData},
		"without a record":              {migrated, "h1", func(st *Stamp) { st.Cluster = "" }, OrphanData},
		"dropped with its host":         {lost, "h1", same, OrphanData},
		"dropped, then removed":         {must(t, lost, DropVolume{"own"}), "h1", same, OrphanData},
	} {
		for _, st := range []Stamp{s.ContainerStamp(s.Container(101)), s.VolumeStamp(s.Volume("own"))} {
			c.change(&st)
			if got := c.s.Judge(c.host, st); got.Disposition != c.want {
				t.Errorf("%s: %+v gets %+v, want %s", name, st, got, c.want)
			}
		}
	}
}

func TestOutdatedCopyOfLostVolumeIsNamed(t *testing.T) {
	s := withData(t)
	migrated := must(t, s, begin("m", 101, "h1", "h2", 1), CommitMigration{"m"}, FinishMigration{Operation: "m", At: at(6)})
	lost := must(t, migrated, RemoveHost{Name: "h2", Force: true, At: at(7), Lost: true})
	for host, then := range map[string]*State{"h1": s, "h2": migrated} {
		got := lost.Judge(host, then.VolumeStamp(then.Volume("own")))
		if got.Disposition != OrphanData || strings.Contains(got.Reason, "outdated") != (host == "h1") {
			t.Errorf("the copy on %s gets %+v", host, got)
		}
	}
}

func TestAdoptOrphan(t *testing.T) {
	old := must(t, withData(t),
		SetContainer{ID: 101, Publish: []PublishedPort{{Host: 8080, Container: 80, Proto: "tcp"}}},
		SetDesired{ID: 101, Desired: WantRunning},
		BeginTask{Operation: Operation{
			ID: "s", Kind: OpSnapshot, Container: 101, From: "h1", Generation: 1, Task: &Task{Snapshot: "before", Memory: true},
		}},
		EndTask{Operation: "s", At: at(4)})
	was := old.Container(101)
	adopt := AdoptOrphan{
		Orphan:  Orphan{ID: "web-1", Name: "web", Host: "h2", Suspended: true, Record: old.ContainerRecord(was)},
		Volumes: []Orphan{{ID: "own-1", Name: "own", Host: "h2", Record: old.VolumeRecord(old.Volume("own"))}},
		Present: []string{was.Digest}, At: at(9),
	}
	empty := must(t, must(t, NewState(), threeHosts()...), DropTemplate{"deb"})

	s, got := apply[*Adoption](t, empty, adopt)
	c := got.Container
	if c.ID != was.ID || c.UIDBase != was.UIDBase || c.State != Suspended || !c.HasLayer || len(got.Notes) > 0 ||
		!slices.Equal(c.Addresses, was.Addresses) || !slices.Equal(c.Ports, was.Ports) ||
		!slices.Equal(c.Snapshots, was.Snapshots) {
		t.Errorf("adopted as %+v with the notes %q", c, got.Notes)
	}
	v, deb := s.Volume("own"), s.Template("deb")
	if v.Host != "h2" || !v.HasData || !slices.Equal(deb.Hosts, []string{"h2"}) {
		t.Errorf("its volume is %+v, its template %+v", v, deb)
	}
	checkInvariants(t, s)
	if ruling := s.Judge("h1", old.ContainerStamp(was)); ruling.Disposition != OrphanData {
		t.Errorf("another copy of the orphan gets %+v", ruling)
	}
	refused := func(s *State, c AdoptOrphan, kind error, says string) {
		t.Helper()
		if _, _, err := s.Apply(c); !errors.Is(err, kind) || !strings.Contains(err.Error(), says) {
			t.Errorf("got %v, want %v that says %q", err, kind, says)
		}
	}
	refused(s, adopt, ErrConflict, "already adopted")
	noTemplate := adopt
	noTemplate.Present = nil
	refused(empty, noTemplate, ErrNotFound, "no host has the template deb")

	crowded := must(t, must(t, NewState(), threeHosts()...), create(101, "h1"), SetContainer{ID: 101, Publish: was.Ports})
	refused(crowded, adopt, ErrConflict, "--discard-memory")
	adopt.DiscardMemory = true
	s, got = apply[*Adoption](t, crowded, adopt)
	c = got.Container
	if c.ID != 102 || c.State != Stopped || c.Snapshots[0].Memory || len(c.Addresses) != 1 || len(got.Notes) != 3 {
		t.Errorf("adopted as %+v with the notes %q", c, got.Notes)
	}
	checkInvariants(t, s)
}
