package state

import (
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// protected creates the running container 101 on h1 with a standby on h2 that is not ready.
func protected(mounts ...cluster.Mount) []Command {
	c := create(101, "h1")
	c.Container.Desired, c.Container.RPOMS, c.Container.Mounts = cluster.WantRunning, 5000, mounts
	power := &cluster.Power{Method: cluster.PowerCommand, Hook: "pdu"}
	return []Command{
		SetHost{Name: "h1", Power: power}, SetHost{Name: "h2", Power: power}, c, AssignStandby{ID: 101, Host: "h2"},
	}
}

func TestFailoverCommands(t *testing.T) {
	var (
		ready   = ReportStandby{ID: 101, Host: "h1", Generation: 1, Serial: 1, Layout: digest("a")}
		suspect = BeginFailover{ID: 101, Host: "h1", Generation: 1}
		force   = BeginFailover{ID: 101, Host: "h1", Generation: 1, Forced: true}
		abort   = AbortFailover{ID: 101, Host: "h1", Attempt: 1}
		commit  = CommitFailover{ID: 101, Host: "h2", Attempt: 1}
		off     = ReportPowerOff{ID: 101, Attempt: 1}
		lost    = ReportCopy{ID: 101, Host: "h2", Generation: 1, Serial: 1, Layout: digest("a")}
		back    = ReportCopy{ID: 101, Host: "h2", Generation: 1, Serial: 1, Layout: digest("a"), Usable: true}
		migrate = begin("m", 101, "h1", "h3", 1)
	)
	after := func(more ...Command) []Command { return slices.Concat(protected(), more) }
	shared := func(more ...Command) []Command {
		return slices.Concat(protected(cluster.Mount{Source: "/nfs", Path: "/data", Shared: true}),
			[]Command{ready, suspect}, more)
	}
	testRefusals(t, []refused{
		{
			"ready from another host", after(),
			ReportStandby{ID: 101, Host: "h3", Generation: 1, Serial: 1, Layout: digest("a")},
			cluster.ErrStale,
			"belongs to",
		},
		{
			"ready for a replaced standby", after(AssignStandby{ID: 101, Serial: 1, Host: "h3"}), ready,
			cluster.ErrStale, "changed",
		},
		{
			"ready for other disks", after(),
			ReportStandby{ID: 101, Host: "h1", Generation: 1, Serial: 1},
			cluster.ErrStale, "changed",
		},
		{"ready during a migration", after(migrate), ready, cluster.ErrLocked, "being migrated"},
		{"ready from the owner after a loss", after(ready, lost), ready, cluster.ErrStale, "lost its copy"},
		{
			"a loss of a replaced standby", after(ready, AssignStandby{ID: 101, Serial: 1, Host: "h3"}), lost,
			cluster.ErrStale, "changed",
		},
		{"a loss after the commit", after(ready, suspect, commit), lost, cluster.ErrStale, "changed"},
		{
			"a copy that is back during a migration", after(ready, lost, migrate), back, cluster.ErrLocked,
			"being migrated",
		},
		{"begin after a loss", after(ready, lost), suspect, cluster.ErrConflict, "lost its copy"},
		{
			"begin with a copy that the owner never reported", after(lost, back), suspect, cluster.ErrConflict,
			"first sync",
		},
		{"commit after a loss", after(ready, suspect, lost, back), commit, cluster.ErrStale, "ended"},
		{"begin without HA", []Command{create(101, "h1")}, suspect, cluster.ErrConflict, "--ha"},
		{"begin before the first sync", after(), suspect, cluster.ErrConflict, "first sync"},
		{
			"begin for a former owner", after(ready, migrate, CommitMigration{"m"}), suspect, cluster.ErrStale,
			"belongs to",
		},
		{
			"another standby during a failover", after(ready, suspect),
			AssignStandby{ID: 101, Serial: 1, Host: "h3"},
			cluster.ErrConflict, "failing over",
		},
		{
			"abort by a third host", after(ready, suspect),
			AbortFailover{ID: 101, Host: "h3", Attempt: 1},
			cluster.ErrStale, "neither",
		},
		{"abort after the commit", after(ready, suspect, commit), abort, cluster.ErrStale, "ended"},
		{"abort of an attempt that was then forced", after(ready, suspect, force), abort, cluster.ErrStale, "ended"},
		{"commit after the abort", after(ready, suspect, abort), commit, cluster.ErrStale, "ended"},
		{"commit of an earlier attempt", after(ready, suspect, abort, suspect), commit, cluster.ErrStale, "ended"},
		{
			"commit by a third host", after(ready, suspect),
			CommitFailover{ID: 101, Host: "h3", Attempt: 1},
			cluster.ErrStale, "not the standby",
		},
		{
			"commit after a migration", after(ready, migrate, suspect, CommitMigration{"m"}), commit, cluster.ErrStale,
			"ended",
		},
		{
			"commit after HA was switched off",
			after(ready, suspect, SetContainer{ID: 101, Values: cluster.Values{"rpo": cluster.Millis(0)}}), commit,
			cluster.ErrStale, "ended",
		},
		{
			"a migration after the commit", after(ready, migrate, suspect, commit),
			CommitMigration{"m"},
			cluster.ErrStale, "aborted",
		},
		{"power off before the lease has expired", shared(), off, cluster.ErrConflict, "not expired"},
		{"power off for an aborted attempt", shared(commit, abort, suspect), off, cluster.ErrStale, "ended"},
	})

	second := []Command{ready, migrate, CommitMigration{"m"}, BeginFailover{ID: 101, Host: "h3", Generation: 2}, commit}
	for _, tc := range []struct {
		name       string
		commands   []Command
		host       string
		generation uint64
		state      cluster.ContainerState
		migration  cluster.OperationStatus
	}{
		{"running", after(ready, suspect, suspect, commit), "h2", 2, cluster.Starting, ""},
		{"with a copy that is back", after(ready, lost, back, suspect, commit), "h2", 2, cluster.Starting, ""},
		{
			"stopped", after(ready, SetDesired{ID: 101, Desired: cluster.WantStopped}, force, commit), "h2", 2,
			cluster.Stopped, "",
		},
		{"during a migration", after(ready, migrate, suspect, commit), "h2", 2, cluster.Starting, cluster.OpAborted},
		{"after the commit of a migration", after(second...), "h2", 3, cluster.Starting, cluster.OpDone},
		{"shared, with power", shared(commit, commit), "h1", 1, cluster.Pending, ""},
		{"shared, switched off", shared(commit, off, commit), "h2", 2, cluster.Starting, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := must(t, must(t, NewState(), threeHosts()...), tc.commands...)
			c := s.Container(101)
			if c.Host != tc.host || c.Generation != tc.generation || c.State != tc.state || c.Operation != "" {
				t.Errorf("it is %s on %s in generation %d, locked by %q", c.State, c.Host, c.Generation, c.Operation)
			}
			if c.Host == "h2" && (c.RPOMS != 5000 ||
				c.HA != cluster.HA{Serial: 2, Attempts: 1, TakenOver: c.Generation}) {
				t.Errorf("after the takeover it has %+v", c.HA)
			}
			if op := s.Operation("m"); op != nil && op.Status != tc.migration {
				t.Errorf("the migration is %s, want %s", op.Status, tc.migration)
			}
		})
	}
}
