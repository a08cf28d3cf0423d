package state

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func addTarget() Command {
	return AddBackupTarget{cluster.BackupTarget{
		Name: "nas", URL: "/mnt/nas", Repository: "r1", Secrets: cluster.BackupSecrets{Password: "hunter2"},
	}}
}

func backupOp(id string, kind cluster.OperationKind, job cluster.BackupJob) cluster.Operation {
	return cluster.Operation{ID: id, Kind: kind, Backup: &job, Started: at(10)}
}

func beginBackup(id string) Command {
	op := backupOp(id, cluster.OpBackup, cluster.BackupJob{Target: "nas"})
	op.Container, op.From, op.Generation = 101, "h1", 1
	return BeginBackup{op}
}

// withWeb returns a cluster in which acme/web runs with a volume, a port and a second network, and its manifest. The
// project has no quota left for another container.
func withWeb(t *testing.T) (*State, cluster.Manifest) {
	web := create(101, "h1")
	c := &web.Container
	c.Name, c.Project, c.Desired, c.Limits.RAM = "web", "acme", cluster.WantRunning, 3*gib
	c.Mounts, c.Ports = []cluster.Mount{{Volume: "data", Path: "/srv"}},
		[]cluster.PublishedPort{{Host: 8080, Container: 80, Proto: "tcp"}}
	c.NICs = []cluster.NIC{{Name: "eth1", Network: "inner"}}
	s := must(t, NewState(), append(threeHosts(), addTarget(),
		AddProject{cluster.Project{Name: "acme", Quota: cluster.Quota{Containers: 1, Addresses: 2}, Created: at(1)}},
		AddNetwork{cluster.Network{
			Name: "inner", Project: "acme", Kind: cluster.NetworkOverlay,
			Pools: []cluster.AddressPool{{Prefix: "10.9.0.0/24", First: "10.9.0.2", Last: "10.9.0.9"}},
		}},
		AddVolume{cluster.Volume{Name: "data", Project: "acme", Source: "data.1", Size: gib, Created: at(2)}},
		web, ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Running})...)
	return s, *s.Backups().Manifest(&cluster.Operation{Container: 101, Backup: &cluster.BackupJob{}}, at(9))
}

func beginRestore(id string, m cluster.Manifest, o cluster.RestoreOptions) BeginRestore {
	return BeginRestore{
		Operation: backupOp(id, cluster.OpRestore, cluster.BackupJob{Target: "nas", ID: "abc"}), Manifest: m,
		Options: o, Admin: true,
	}
}

// identityOf describes what a restore in place must hand over.
func identityOf(s *State, id int) string {
	c := s.Container(id)
	text := fmt.Sprint(c.Key(), c.BareAddresses(), c.Ports, c.Desired)
	for _, m := range c.Mounts {
		text += " " + m.String()
	}
	return text
}

func addBackupSchedule(p cluster.Schedule) Command {
	return AddBackupSchedule{cluster.BackupSchedule{Schedule: p}}
}

func refuses(t *testing.T, s *State, c Command, want error) {
	t.Helper()
	if _, _, err := s.Apply(c); !errors.Is(err, want) {
		t.Errorf("%T: got %v, want %v", c, err, want)
	}
}

func TestBackupLocksOnlyDuringTheCapture(t *testing.T) {
	s, _ := withWeb(t)
	s = must(t, s, beginBackup("b"))
	refuses(t, s, begin("m", 101, "h1", "h2", 1), cluster.ErrLocked)
	s = must(t, s, EndTask{Operation: "b"})
	refuses(t, s, beginBackup("b2"), cluster.ErrLocked)
	refuses(t, s, DropBackupTarget{"nas"}, cluster.ErrConflict)
	s = must(t, s, begin("m", 101, "h1", "h2", 1), CommitMigration{"m"},
		EndBackup{Operation: "b", ID: "abc", At: at(11)})
	if c := s.Container(101); c.Operation != "m" ||
		c.Backup != (cluster.BackupStatus{ID: "abc", Target: "nas", Time: at(10)}) {
		t.Errorf("the container is locked by %q and has %+v", c.Operation, c.Backup)
	}
	again, err := ReadState(bytes.NewBufferString(dump(t, s)))
	if err != nil || dump(t, again) != dump(t, s) || again.Backups().Target("nas") == nil {
		t.Errorf("the state does not survive a snapshot: %v", err)
	}
}

func TestFailoverEndsACapture(t *testing.T) {
	s := must(t, NewState(), slices.Concat(threeHosts(), protected(), []Command{
		addTarget(),
		ReportStandby{ID: 101, Host: "h1", Generation: 1, Serial: 1, Layout: digest("a")},
		beginBackup("b"),
		BeginFailover{ID: 101, Host: "h1", Generation: 1},
		CommitFailover{ID: 101, Host: "h2", Attempt: 1, At: at(11)},
	})...)
	if c := s.Container(101); c.Host != "h2" || c.Operation != "" || !strings.Contains(c.Backup.Error, "failed over") ||
		s.Operation("b").Status != cluster.OpFailed {
		t.Errorf("the container is %+v", c)
	}
}

func TestResultOfManyBackupsIsKept(t *testing.T) {
	const count = maxEndedOperations + 5
	many := backupOp("many", cluster.OpBackupMany, cluster.BackupJob{Items: make([]cluster.BackupItem, count)})
	s := must(t, NewState(), append(threeHosts(), addTarget(), BeginBackup{many})...)
	for i := range count {
		op := backupOp(fmt.Sprint(i), cluster.OpBackup, cluster.BackupJob{Target: "nas", Item: i})
		op.Parent, op.Started = "many", at(11+i)
		s = must(t, s, BeginBackup{op}, EndBackup{Operation: op.ID, At: at(12 + i)})
	}
	if op := s.Operation("many"); op == nil || op.Status != cluster.OpDone {
		t.Errorf("the operation is %+v", op)
	}
}

func TestRestoreInPlace(t *testing.T) {
	s, m := withWeb(t)
	want := identityOf(s, 101)
	refuses(t, s, beginRestore("r", m, cluster.RestoreOptions{Host: "h1"}), cluster.ErrConflict)
	refuses(t, s, beginRestore("r", m, cluster.RestoreOptions{Host: "h2", Name: "copy"}), cluster.ErrQuota)

	// Neither the host nor the project has room for both containers.
	s = must(t, s, beginRestore("r1", m, cluster.RestoreOptions{Host: "h1", Replace: true}))
	refuses(t, s, beginRestore("r2", m, cluster.RestoreOptions{Host: "h2", Replace: true}), cluster.ErrLocked)
	s = must(t, s, EndTask{Operation: "r1", Error: "damaged", At: at(11)})
	if got := identityOf(s, 101); got != want || len(s.Volumes()) != 1 ||
		s.Container(102).Desired != cluster.WantDestroyed {
		t.Fatalf("after a failure the original is %s, with %d volumes", got, len(s.Volumes()))
	}
	s = must(t, s, RemoveContainer{102, "h1", 1},
		beginRestore("r2", m, cluster.RestoreOptions{Host: "h1", Replace: true}), EndTask{Operation: "r2"})
	if s.Container(101).InTrash() || s.ActiveTask(103) != nil {
		t.Fatal("the original is in the trash too early, or the task would run again")
	}
	finish := FinishRestore{Operation: "r2", At: at(12)}
	refuses(t, must(t, s, beginBackup("b")), finish, cluster.ErrLocked)
	s = must(t, s, finish)
	unchanged(t, s, finish)
	if c := s.Find("acme/web"); !s.Container(101).InTrash() || c.ID != 103 || c.Desired != cluster.WantStopped {
		t.Fatalf("while the original runs, web is %+v", c)
	}
	if c := must(t, s, FinishRestore{Operation: "r2", Unreachable: true}).Container(103); c.Desired !=
		cluster.WantStopped || c.Operation != "" {
		t.Errorf("with the original's host down, web is %+v", c)
	}
	s = must(t, s, ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Stopped}, finish)
	if got := identityOf(s, 103); got != want || s.Operation("r2").Status != cluster.OpDone {
		t.Errorf("got %s, want %s", got, want)
	}
	old := s.Container(101)
	if s.VolumeOf(old, old.Mounts[0]).Source != "data.1" || s.Volume("acme/data").Source == "data.1" ||
		len(old.BareAddresses()) != 0 {
		t.Errorf("the original is %+v", old)
	}
}

func TestRestoreInPlaceKeepsAVolumeOfTheHost(t *testing.T) {
	s, _ := withWeb(t)
	s = must(t, s, AddVolume{cluster.Volume{Name: "nfs", Project: "acme", Source: "/mnt/nfs"}},
		SetContainer{ID: 101, MountAdd: []cluster.Mount{{Volume: "nfs", Path: "/nfs"}}})
	m, want := *s.Backups().Manifest(&cluster.Operation{Container: 101, Backup: &cluster.BackupJob{}},
		at(9)), identityOf(s, 101)
	finish := FinishRestore{Operation: "r", At: at(12)}
	s = must(t, s, beginRestore("r", m, cluster.RestoreOptions{Host: "h2", Replace: true}),
		EndTask{Operation: "r"}, finish,
		ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Stopped}, finish)
	if got := identityOf(s, 102); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestRestoreBesideAndElsewhere(t *testing.T) {
	s, m := withWeb(t)
	want := identityOf(s, 101)
	complete := []Command{EndTask{Operation: "r"}, FinishRestore{Operation: "r", At: at(12)}}
	s = must(t, s, SetQuota{
		Project: "acme", Change: cluster.QuotaChange{Containers: new(int64(0)), Addresses: new(int64(0))},
	})
	beside := must(t, must(t, s, beginRestore("r", m, cluster.RestoreOptions{Host: "h2", Name: "copy"})), complete...)
	if got := identityOf(beside, 102); got != "acme/copy[10.77.0.11 10.9.0.3] []stopped copy-data:/srv" ||
		identityOf(beside, 101) != want {
		t.Errorf("the copy is %s", got)
	}

	destroyed := must(t, s, TrashContainer{ID: 101, At: at(9)},
		ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Stopped})
	destroyed = must(t, must(t, destroyed, beginRestore("r", m, cluster.RestoreOptions{Host: "h2"})), complete...)
	if got := identityOf(destroyed, 102); got != want {
		t.Errorf("after a destroy it is %s, want %s", got, want)
	}

	fresh := must(t, NewState(), append(threeHosts()[:5], addTarget())...)
	byUser := beginRestore("r", m, cluster.RestoreOptions{Host: "h2"})
	byUser.Admin = false
	refuses(t, fresh, byUser, cluster.ErrNotFound)
	fresh = must(t, must(t, fresh, beginRestore("r", m, cluster.RestoreOptions{Host: "h2"}),
		AddTemplateCopy{digest("a"), "h2"}), complete...)
	if got := identityOf(fresh, 101); got != want || fresh.Template("deb") == nil ||
		!fresh.Project("acme").Created.Equal(at(1)) {
		t.Errorf("in a new cluster it is %s, want %s", got, want)
	}
}

func TestRestoreRefusesBadManifests(t *testing.T) {
	for name, damage := range map[string]func(*cluster.Manifest){
		"no container":     func(m *cluster.Manifest) { m.Container = nil },
		"no template":      func(m *cluster.Manifest) { m.Template = nil },
		"a path as digest": func(m *cluster.Manifest) { m.Template.Digest, m.Container.Digest = "../x", "../x" },
		"a path as volume": func(m *cluster.Manifest) { m.Volumes[0].Name = "../x" },
		"no volume":        func(m *cluster.Manifest) { m.Volumes = nil },
		"a bad name":       func(m *cluster.Manifest) { m.Container.Name = "a/b" },
		"a bad script": func(m *cluster.Manifest) {
			m.Container.Scripts = cluster.Scripts{"never": {Text: "true"}}
		},
		"a negative limit": func(m *cluster.Manifest) { m.Container.Limits.Disk = -1 },
	} {
		t.Run(name, func(t *testing.T) {
			s, m := withWeb(t)
			damage(&m)
			refuses(t, s, beginRestore("r", m, cluster.RestoreOptions{Host: "h2", Replace: true}), cluster.ErrInvalid)
		})
	}
}

func TestClusterRestore(t *testing.T) {
	s, _ := withWeb(t)
	s = must(t, s, AddUser{cluster.User{Name: "ann", Role: cluster.RoleAdmin, Project: "acme"}},
		AddAPIToken{cluster.APIToken{ID: "t", User: "ann", Hash: "h", Created: at(1), Expires: at(99)}},
		AddVolume{cluster.Volume{Name: "empty", Source: "empty.1"}}, SetPolicy{cluster.Policy{RAMPercent: 150}},
		addBackupSchedule(cluster.Schedule{Name: "nightly", EveryMS: 86400_000, Created: at(1)}),
		AddSnapshotSchedule{cluster.Schedule{Name: "hourly", EveryMS: 3600_000, Created: at(1)}})
	m := s.Backups().Manifest(&cluster.Operation{Backup: &cluster.BackupJob{}}, at(9))
	if text := fmt.Sprint(*m, *m.Cluster); strings.Contains(text, "hunter2") {
		t.Errorf("the manifest has the password of a target: %s", text)
	}
	restore := func(id string) Command {
		return BeginClusterRestore{backupOp(id, cluster.OpRestoreCluster, cluster.BackupJob{}), *m}
	}
	fresh := must(t, NewState(), append(threeHosts()[:5], addTarget())...)
	refuses(t, must(t, fresh, AddProject{cluster.Project{Name: "acme", Created: at(8)}}), restore("c"),
		cluster.ErrConflict)
	fresh = must(t, fresh, restore("c"), restore("again"))
	if fresh.Credential("t").User.Project != "acme" || fresh.Network("acme/inner") == nil ||
		fresh.Volume("empty") == nil || fresh.Policy() != s.Policy() ||
		!reflect.DeepEqual(fresh.Project("acme"), s.Project("acme")) ||
		!fresh.Backups().Schedule("nightly").Next().After(at(10)) ||
		len(fresh.SnapshotSchedules()) != 1 ||
		!fresh.Operation("again").Final() {
		t.Errorf("the restored state is %s", dump(t, fresh))
	}
}

func TestOperationsTakeTurnsOnATarget(t *testing.T) {
	s, _ := withWeb(t)
	job := cluster.BackupJob{Target: "nas"}
	s = must(t, s, beginBackup("first"), BeginBackup{backupOp("second", cluster.OpBackup, job)},
		BeginBackup{backupOp("prune", cluster.OpPrune, job)}, BeginBackup{backupOp("late", cluster.OpBackup, job)})
	for _, want := range []string{"first second", "second", "prune", "late"} {
		var got []string
		for _, op := range s.Backups().Active() {
			if s.Backups().HasTurn(op) {
				got = append(got, op.ID)
			}
		}
		if strings.Join(got, " ") != want {
			t.Fatalf("it is the turn of %v, want %s", got, want)
		}
		s = must(t, s, EndBackup{Operation: got[0]})
	}
}

func TestScheduleReportsFailures(t *testing.T) {
	s, _ := withWeb(t)
	s = must(t, s, addBackupSchedule(cluster.Schedule{Name: "often", EveryMS: 60_000, Created: at(10)}))
	unchanged(t, s, ReportOverdue{"often", at(12)})
	run := func(id, failure string) []Command {
		return []Command{
			BeginBackup{backupOp(id, cluster.OpBackupMany,
				cluster.BackupJob{Schedule: "often", Items: []cluster.BackupItem{{Name: "acme/web", Container: 101}}})},
			SkipBackupItem{Operation: id, Error: failure, At: at(14)},
		}
	}
	last := s.Timeline().LastID()
	for _, c := range append(run("a", "full"), ReportOverdue{"often", at(13)}, ReportOverdue{"often", at(14)}) {
		var err error
		if s, _, err = s.ApplyAt(c, at(14)); err != nil {
			t.Fatal(err)
		}
	}
	var types []cluster.EventType
	events, _ := s.Timeline().After(last, "")
	for _, e := range events {
		types = append(types, e.Type)
	}
	if st := s.Backups().Schedule("often").Status; !slices.Equal(types,
		[]cluster.EventType{cluster.TypeBackupFailed, cluster.TypeBackupFailed, cluster.TypeBackupOverdue}) ||
		!st.Overdue || !strings.Contains(st.Error, "acme/web: full") || s.Container(101).Backup.Error != "full" {
		t.Errorf("got the events %v and the status %+v", types, st)
	}
	if st := must(t, s, run("b", "")...).Backups().Schedule("often").Status; st.Overdue || st.Error != "" ||
		!st.PruneDue {
		t.Errorf("after a successful run the status is %+v", st)
	}
}

func TestDamagedTargetTakesNoBackups(t *testing.T) {
	s, _ := withWeb(t)
	verify := func(id string, readData bool, failure string) {
		s = must(t, s, BeginBackup{
			backupOp(id, cluster.OpVerify, cluster.BackupJob{Target: "nas", ReadData: readData}),
		}, EndBackup{Operation: id, Error: failure, At: at(11)})
	}
	verify("unreachable", true, "no connection")
	must(t, s, beginBackup("b"))
	verify("damaged", true, "nas: the repository is damaged")
	verify("quick", false, "")
	refuses(t, must(t, s, addTarget()), beginBackup("b"), cluster.ErrConflict)
	verify("repaired", true, "")
	must(t, s, beginBackup("b"))
}
