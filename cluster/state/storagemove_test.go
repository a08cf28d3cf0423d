package state

import (
	"bytes"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// beforeStorageMove returns a state in which container 101 on h1 has a layer of 10 GiB and a volume of 2 GiB. The hosts
// have the storage pool "fast" with the given capacities.
func beforeStorageMove(t *testing.T, capacities map[string]int64) *State {
	add := AddStoragePool{
		Pool:  cluster.StoragePool{Name: "fast", ID: "1", Kind: cluster.StorageDir, Source: "/mnt/fast"},
		Hosts: map[string]cluster.HostStorage{},
	}
	for host, capacity := range capacities {
		add.Hosts[host] = cluster.HostStorage{Capacity: capacity}
	}
	db := create(101, "h1")
	db.Container.Limits.Disk = 10 * gib
	db.Container.Mounts = []cluster.Mount{{Volume: "data", Path: "/srv"}}
	return must(t, must(t, NewState(), threeHosts()...), add,
		AddVolume{cluster.Volume{Name: "data", Source: "data.1", Size: 2 * gib}}, db)
}

// moveToStorage begins the move "m" of container 101 from h1.
func moveToStorage(s *State, to, storage string) Command {
	migration := begin("m", 101, "h1", to, s.Container(101).Generation)
	migration.Operation.Storage = storage
	if to != "h1" {
		return migration
	}
	migration.Operation.Kind = cluster.OpMoveStorage
	migration.Operation.Task = &cluster.Task{}
	return BeginTask{Operation: migration.Operation}
}

func TestStorageMoveReservesAndSwitches(t *testing.T) {
	type space struct{ local, fast int64 } // GiB
	for name, c := range map[string]struct {
		to            string
		end           []Command
		during, after [2]space // on h1 and h2
		storage       string
	}{
		"on its host": {"h1", []Command{EndTask{Operation: "m"}}, [2]space{{12, 12}}, [2]space{{0, 12}}, "fast"},
		"failed": {
			"h1", []Command{EndTask{Operation: "m", Error: "no"}}, [2]space{{12, 12}}, [2]space{{12, 0}}, "",
		},
		"to another host": {
			"h2",
			[]Command{CommitMigration{"m"}, FinishMigration{Operation: "m"}},
			[2]space{{12, 0}, {0, 12}},
			[2]space{{}, {0, 12}},
			"fast",
		},
		"aborted": {"h2", []Command{AbortMigration{Operation: "m"}}, [2]space{{12, 0}, {0, 12}}, [2]space{{12, 0}}, ""},
	} {
		wantReserved := func(s *State, want [2]space) {
			t.Helper()
			restored, err := ReadState(bytes.NewBufferString(dump(t, s)))
			if err != nil {
				t.Fatal(err)
			}
			for i, host := range []string{"h1", "h2"} {
				r := s.Reserved(host)
				got := space{r.Disk / gib, r.Pools.In("fast") / gib}
				if got != want[i] || r != restored.Reserved(host) {
					t.Errorf("%s: %s reserves %v, want %v", name, host, got, want[i])
				}
			}
		}
		s := beforeStorageMove(t, map[string]int64{"h1": 20 * gib, "h2": 20 * gib})
		s = must(t, s, moveToStorage(s, c.to, "fast"))
		wantReserved(s, c.during)
		s = must(t, s, c.end...)
		wantReserved(s, c.after)
		ct := s.Container(101)
		got := [3]string{ct.Storage, ct.Mounts[0].Storage, s.VolumeBySource("data.1").Storage}
		if got != [3]string{c.storage, c.storage, c.storage} {
			t.Errorf("%s: the layer, the mount and the volume are in %q", name, got)
		}
	}
}

func TestStorageMoveIsRefused(t *testing.T) {
	s := beforeStorageMove(t, map[string]int64{"h1": 11 * gib, "h2": 11 * gib})
	refuses(t, s, moveToStorage(s, "h1", "local"), cluster.ErrConflict)
	refuses(t, s, moveToStorage(s, "h1", "other"), cluster.ErrNotFound)
	for _, host := range []string{"h1", "h2", "h3"} {
		refuses(t, s, moveToStorage(s, host, "fast"), cluster.ErrNoFit)
	}
	rules := &cluster.ProjectRules{AllowedStorage: []string{"local"}}
	s = must(t, s, SetQuota{Project: cluster.DefaultProject, Rules: rules})
	refuses(t, s, moveToStorage(s, "h1", "fast"), cluster.ErrQuota)
}

func TestStandbyFollowsIntoAnotherStoragePool(t *testing.T) {
	protected := func(standby string) *State {
		s := beforeStorageMove(t, map[string]int64{"h1": 20 * gib, "h2": 20 * gib})
		ct := *s.Container(101)
		ct.RPOMS = 1000
		s.putContainer(&ct)
		ready := ct
		ready.HA = cluster.HA{Standby: standby, Serial: 1, Ready: true}
		s.putContainer(&ready)
		return s
	}
	s := protected("h3")
	refuses(t, s, moveToStorage(s, "h1", "fast"), cluster.ErrNoFit)

	s = protected("h2")
	s = must(t, s, moveToStorage(s, "h1", "fast"))
	if !s.Container(101).HA.Ready || s.Reserved("h2").Pools.In("fast") != 12*gib {
		t.Errorf("during the move, the standby is %+v and reserves %+v", s.Container(101).HA, s.Reserved("h2"))
	}
	s = must(t, s, EndTask{Operation: "m"})
	if ha := s.Container(101).HA; ha.Ready || ha.Standby != "h2" {
		t.Errorf("before a sync into the new storage pool, the standby is %+v", ha)
	}
}

// Only the preflight of a running container can tell whether a database is open in the volume.
func TestSuspendedContainerKeepsTheKindOfItsVolumes(t *testing.T) {
	s := must(t, beforeStorageMove(t, map[string]int64{"h1": 20 * gib}), AddStoragePool{
		Pool:  cluster.StoragePool{Name: "lvm", ID: "2", Kind: cluster.StorageLVM, Source: "vg0"},
		Hosts: map[string]cluster.HostStorage{"h1": {Capacity: 20 * gib}},
	})
	c := *s.Container(101)
	if err := s.CheckStorageMove(&c, "h1", "lvm"); err != nil {
		t.Errorf("without saved memory: %v", err)
	}
	c.State = cluster.Suspended
	if err := s.CheckStorageMove(&c, "h1", "fast"); err != nil {
		t.Errorf("to a directory: %v", err)
	}
	if s.CheckStorageMove(&c, "h1", "lvm") == nil {
		t.Error("the move to LVM was accepted")
	}
}
