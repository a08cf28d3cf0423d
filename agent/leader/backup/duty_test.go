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

func newFixture(t *testing.T) *fixture {
	f := &fixture{t, state.NewState(), liveness{func(string) bool { return true }, func(string) bool { return false }}}
	digest := "sha256:" + strings.Repeat("a", 64)
	f.apply(state.InitCluster{
		Settings: cluster.Settings{
			ID: "c", Pool: "10.77.0.0/16", PoolFirst: "10.77.1.1", PoolLast: "10.77.1.9", CACert: []byte("c"),
			CAKey: []byte("k"), GossipKey: make([]byte, 32),
		},
		Host: cluster.Host{
			Name: "host1", Address: "192.0.2.1:7443", Gossip: "192.0.2.1:7946", Key: "1", State: cluster.HostActive,
			Capacity: cluster.Resources{MilliCPU: 1000, RAM: 1 << 30, Disk: 1 << 30},
		},
	},
		state.PutTemplate{
			Template: cluster.Template{Name: "tiny", Digest: digest, Init: []string{"/init"}, Hosts: []string{"host1"}},
		},
		state.AddBackupTarget{Target: cluster.BackupTarget{
			Name: "nas", URL: "/mnt/nas", Repository: "r", Secrets: cluster.BackupSecrets{Password: "p"},
		}})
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
					child := backupOf(f.s.Container(item.Container),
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
			f.apply(state.BeginBackup{Operation: backupOf(f.s.Container(101), cluster.BackupJob{})})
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
