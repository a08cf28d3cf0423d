package backup

import (
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// fixture is a cluster with the containers 101 to 103 on one host.
type fixture struct {
	t     *testing.T
	s     *state.State
	hosts liveness
}

func minute(n int) time.Time { return time.Date(2026, 1, 1, 0, n, 0, 0, time.UTC) }

func (f *fixture) apply(commands ...state.Command) {
	f.t.Helper()
	for _, c := range commands {
		var err error
		if f.s, _, err = f.s.Apply(c); err != nil {
			f.t.Fatalf("%T: %v", c, err)
		}
	}
}

func newFixture(t *testing.T) *fixture { return newFixtureAt(t, 0) }

func newFixtureAt(t *testing.T, level cluster.Level) *fixture {
	f := &fixture{t, state.NewState(), liveness{func(string) bool { return true }, func(string) bool { return false }}}
	digest := "sha256:" + strings.Repeat("a", 64)
	f.apply(state.InitCluster{
		Settings: cluster.Settings{
			ID: "c", Pool: "10.77.0.0/16", PoolFirst: "10.77.1.1", PoolLast: "10.77.1.9", CACert: []byte("c"),
			CAKey: []byte("k"), GossipKey: make([]byte, 32),
		},
		Host: cluster.Host{
			Name: "host1", Address: "192.0.2.1:7443", Gossip: "192.0.2.1:7946", Key: "1", State: cluster.HostActive,
			Capacity: cluster.Resources{MilliCPU: 1000, RAM: 1 << 30, Disk: 1 << 30}, Level: level,
		},
	},
		state.PutTemplate{
			Template: cluster.Template{Name: "tiny", Digest: digest, Init: []string{"/init"}, Hosts: []string{"host1"}},
		},
		state.AddBackupTarget{Target: cluster.BackupTarget{
			Name: "nas", URL: "/mnt/nas", Repository: "r", Secrets: cluster.BackupSecrets{Password: "p"},
		}})
	f.apply(state.RaiseLevel{Level: level})
	for _, name := range []string{"a", "b", "c"} {
		f.apply(state.CreateContainer{Container: cluster.Container{
			Spec:   cluster.Spec{Name: name, Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}},
			Status: cluster.Status{Host: "host1", Digest: digest},
		}})
	}
	return f
}

// tick does what the duty does for the schedule. Backups and prunes end at once, except those of the container stuck.
func (f *fixture) tick(now time.Time, stuck int) {
	for range 8 {
		for _, op := range f.s.Backups().Active() {
			if !op.HasItems() && op.Container != stuck && op.Backup.Schedule != "" && f.s.Backups().HasTurn(op) {
				f.apply(state.EndBackup{Operation: op.ID, ID: "abc", At: now})
			}
			q := newQueue(f.s, op, now, f.hosts)
			for i, item := range op.Backup.Items {
				if item.Status != "" {
					continue
				}
				if start, failure, _ := q.next(item); start {
					child := backupOf(f.s, f.s.Container(item.Container),
						cluster.BackupJob{Target: "nas", Schedule: "s", Item: i})
					child.Parent, child.Started = op.ID, now
					f.apply(state.BeginBackup{Operation: child})
				} else if failure != "" {
					f.apply(state.SkipBackupItem{Operation: op.ID, Item: i, Error: failure, At: now})
				}
			}
		}
		f.apply(due(f.s, f.s.Backups().Schedule("s"), now)...)
	}
}

func TestOneContainerDoesNotStopASchedule(t *testing.T) {
	for _, export := range []bool{true, false} {
		f := newFixture(t)
		f.apply(state.AddBackupSchedule{Schedule: cluster.BackupSchedule{Schedule: cluster.Schedule{
			Name: "s", EveryMS: 600_000, Keep: cluster.Retention{Last: 1}, Created: minute(0),
		}}})
		if export {
			f.apply(state.BeginBackup{Operation: backupOf(f.s, f.s.Container(101), cluster.BackupJob{})})
		}
		for _, n := range []int{0, 10, 20, 30} {
			f.tick(minute(n), 101)
			if got := f.s.Container(103).Backup; n > 0 && !got.Time.Equal(minute(n)) {
				t.Errorf("export %v, minute %d: the last backup of another container is %+v", export, n, got)
			}
		}
		if f.s.Container(101).Backup.Error == "" || !f.s.Backups().Schedule("s").Status.Overdue {
			t.Errorf("export %v: the missing backup is not reported", export)
		}
	}
}

func TestRestoreKeepsTheOriginalIfItsOwnHostDies(t *testing.T) {
	f := newFixture(t)
	op := newOperation(cluster.OpRestore, cluster.BackupJob{Target: "nas", ID: "abc"})
	m := f.s.Backups().Manifest(&cluster.Operation{Container: 101, Backup: &cluster.BackupJob{}}, minute(0))
	f.apply(state.BeginRestore{
		Operation: op, Manifest: *m, Options: cluster.RestoreOptions{Host: "host1", Replace: true},
	}, state.EndTask{Operation: op.ID})
	f.hosts.alive = func(string) bool { return false }
	if c := finishRestore(f.s, f.s.Operation(op.ID), minute(1), f.hosts); c != nil {
		t.Errorf("while its host does not respond: %+v", c)
	}
	f.hosts.gone = func(string) bool { return true }
	f.apply(finishRestore(f.s, f.s.Operation(op.ID), minute(1), f.hosts))
	if f.s.Operation(op.ID).Status != cluster.OpFailed || f.s.Container(101).InTrash() {
		t.Errorf("the operation is %+v", f.s.Operation(op.ID))
	}
}

func TestRestoreTakesTheNameOfAnOriginalThatIsBeingDeleted(t *testing.T) {
	f := newFixture(t)
	original := f.s.Container(101)
	op := newOperation(cluster.OpRestore, cluster.BackupJob{Target: "nas", ID: "abc"})
	m := f.s.Backups().Manifest(&cluster.Operation{Container: 101, Backup: &cluster.BackupJob{}}, minute(0))
	f.apply(state.BeginRestore{
		Operation: op, Manifest: *m, Options: cluster.RestoreOptions{Host: "host1", Replace: true},
	}, state.EndTask{Operation: op.ID}, state.SetDesired{ID: 101, Desired: cluster.WantDestroyed})
	if c := finishRestore(f.s, f.s.Operation(op.ID), minute(1), f.hosts); c != nil {
		t.Errorf("while the original exists: %+v", c)
	}
	f.apply(state.RemoveContainer{ID: 101, Host: original.Host, Generation: original.Generation})
	f.apply(finishRestore(f.s, f.s.Operation(op.ID), minute(1), f.hosts))
	if restored := f.s.Container(f.s.Operation(op.ID).Container); restored.Name != original.Name {
		t.Errorf("it is named %s", restored.Name)
	}
}

func TestRestoreInPlaceOfARenamedContainerContinuesIt(t *testing.T) {
	for name, continues := range map[string]bool{"renamed": true, "b": false} {
		f := newFixture(t)
		m := f.s.Backups().Manifest(&cluster.Operation{Container: 101, Backup: &cluster.BackupJob{}}, minute(0))
		f.apply(state.SetContainer{ID: 101, Values: cluster.Values{"name": "renamed"}})
		op := newOperation(cluster.OpRestore, cluster.BackupJob{Target: "nas", ID: "abc"})
		begin := state.BeginRestore{
			Operation: op, Manifest: *m, Options: cluster.RestoreOptions{Host: "host1", Name: name, Replace: true},
		}
		followRename(f.s, &begin)
		f.apply(begin)
		restored := f.s.Container(f.s.Operation(op.ID).Container)
		if m.Backup.IsOf(restored) != continues || (restored.Hostname == "a") != continues {
			t.Errorf("as %s, it has the origin %v and the hostname %s", name, restored.Origin, restored.Hostname)
		}
	}
}

// begin starts an operation on the target, for a container unless id is 0.
func (f *fixture) begin(kind cluster.OperationKind, id int, job cluster.BackupJob) *cluster.Operation {
	job.Target = "nas"
	op := backupOf(f.s, f.s.Container(id), job)
	op.Kind, op.Started = kind, minute(0)
	f.apply(state.BeginBackup{Operation: op})
	return f.s.Operation(op.ID)
}

func TestAWaitingPruneLetsLaterBackupsPass(t *testing.T) {
	f := newFixture(t)
	f.apply(state.UpdateHost{Name: "host1", Level: 3}) // upgraded, but nothing new is in use yet
	slow := f.begin(cluster.OpBackup, 101, cluster.BackupJob{})
	prune := f.begin(cluster.OpPrune, 0, cluster.BackupJob{})
	if yields(f.s, prune, minute(1)) {
		t.Error("it yields although nothing waits for it")
	}
	other := f.begin(cluster.OpBackup, 102, cluster.BackupJob{})
	if !yields(f.s, prune, minute(1)) || yields(f.s, prune, minute(61)) || !yields(f.s, prune, minute(66)) {
		t.Error("it must yield, except for a short time after an hour")
	}
	hasTurn := func(op *cluster.Operation) bool { return f.s.Backups().HasTurn(f.s.Operation(op.ID)) }
	f.apply(state.YieldTurn{Operation: prune.ID}, state.EndBackup{Operation: slow.ID})
	if !hasTurn(other) || hasTurn(prune) {
		t.Error("the later backup does not have the target to itself")
	}
	f.apply(state.EndBackup{Operation: other.ID})
	last := f.begin(cluster.OpBackup, 103, cluster.BackupJob{})
	if f.apply(state.YieldTurn{Operation: prune.ID}); hasTurn(last) || !hasTurn(prune) {
		t.Error("a prune that runs has lost its turn")
	}
}

func TestAWaitingPruneDoesNotDelayTheNextRun(t *testing.T) {
	f := newFixture(t)
	f.apply(state.AddBackupSchedule{Schedule: cluster.BackupSchedule{Schedule: cluster.Schedule{
		Name: "s", EveryMS: 600_000, Keep: cluster.Retention{Last: 1}, Created: minute(0),
	}}})
	f.begin(cluster.OpBackup, 101, cluster.BackupJob{})
	f.begin(cluster.OpPrune, 0, cluster.BackupJob{Schedule: "s"})
	commands := due(f.s, f.s.Backups().Schedule("s"), minute(10))
	if len(commands) != 1 || commands[0].(state.BeginBackup).Operation.Kind != cluster.OpBackupMany {
		t.Errorf("these commands are due: %+v", commands)
	}
}

func TestSlowBackupsDelayOnlyTheirOwnProject(t *testing.T) {
	running := func(parent, project string, started int) *cluster.Operation {
		job := &cluster.BackupJob{Project: project}
		return &cluster.Operation{Parent: parent, Started: minute(started), Backup: job}
	}
	own, other := running("", "acme", 0), running("", "other", 0)
	for name, tc := range map[string]struct {
		load []*cluster.Operation
		want bool
	}{
		"a slow item of another project":  {[]*cluster.Operation{running("run", "other", 0)}, true},
		"a new item of another project":   {[]*cluster.Operation{running("run", "other", 5)}, false},
		"a slow item of the project":      {[]*cluster.Operation{running("run", "acme", 0)}, false},
		"many backups of another project": {[]*cluster.Operation{other, other, other, other}, true},
		"many backups of the project":     {[]*cluster.Operation{own, own, own}, false},
		"many projects": {
			[]*cluster.Operation{other, running("", "b", 0), running("", "c", 0), running("", "d", 0)}, false,
		},
	} {
		q := queue{parent: &cluster.Operation{ID: "run"}, now: minute(5)}
		q.load = map[string][]*cluster.Operation{"": tc.load}
		if got := q.admits(&cluster.Container{Project: "acme"}); got != tc.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

const year = 365 * 24 * time.Hour

// create200 creates a container with the CTID 200, by a clock that shows a time.
func (f *fixture) create200(name string, at time.Time) *cluster.Container {
	f.apply(state.CreateContainer{Container: cluster.Container{
		ID:     200,
		Spec:   cluster.Spec{Name: name, Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}},
		Status: cluster.Status{Host: "host1", Digest: f.s.Container(101).Digest, Created: at},
	}})
	return f.s.Container(200)
}

func TestContainerWithAFutureDateIsBackedUp(t *testing.T) {
	for _, level := range []cluster.Level{cluster.OldestLevel, cluster.CurrentLevel} {
		f := newFixtureAt(t, level)
		web := f.create200("web", minute(0).Add(year))
		f.apply(state.AddBackupSchedule{Schedule: cluster.BackupSchedule{Schedule: cluster.Schedule{
			Name: "s", EveryMS: 600_000, Created: minute(0),
		}}})
		f.tick(minute(0), -1)
		f.tick(minute(1), -1)
		if run := f.s.Backups().Schedule("s").Status; run.Succeeded.IsZero() {
			t.Errorf("level %d: the run has not backed up every container: %+v", level, run)
		}
		if got := f.s.Container(web.ID).Backup; level == cluster.CurrentLevel && got.ID == "" {
			t.Errorf("the container does not show its backup: %+v", got)
		}
	}
}

func TestLaterContainerWithTheSameCTIDIsSkipped(t *testing.T) {
	f := newFixtureAt(t, cluster.CurrentLevel)
	web := f.create200("web", minute(0))
	run := backupOfMany(f.s, []*cluster.Container{web}, false, cluster.BackupJob{Target: "nas"})
	f.apply(state.SetDesired{ID: web.ID, Desired: cluster.WantDestroyed},
		state.RemoveContainer{ID: web.ID, Host: web.Host, Generation: web.Generation})
	f.create200("other", minute(0).Add(-year))
	if start, _, note := newQueue(f.s, &run, minute(1), f.hosts).next(run.Backup.Items[0]); start || note == "" {
		t.Errorf("it starts: %v; the note is %q", start, note)
	}
}
