package lock

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// newTable returns the table of host1, which has one container.
func newTable(t *testing.T) (*Table, *cluster.Container, func(state.Command)) {
	s := state.NewState()
	apply := func(c state.Command) {
		t.Helper()
		var err error
		if s, _, err = s.Apply(c); err != nil {
			t.Fatal(err)
		}
	}
	digest := "sha256:" + strings.Repeat("a", 64)
	apply(state.InitCluster{
		Settings: cluster.Settings{
			ID: "c", Pool: "10.77.0.0/16", PoolFirst: "10.77.1.1", PoolLast: "10.77.1.9",
			CACert: []byte("c"), CAKey: []byte("k"), GossipKey: make([]byte, 32),
		},
		Host: cluster.Host{
			Name: "host1", Address: "192.0.2.1:7443", Gossip: "192.0.2.1:7946", Key: "1", State: cluster.HostActive,
			Capacity: cluster.Resources{MilliCPU: 1000, RAM: 1 << 30, Disk: 1 << 30},
		},
	})
	apply(state.PutTemplate{Template: cluster.Template{
		Name: "tiny", Digest: digest, Init: []string{"/init"}, Hosts: []string{"host1"},
	}})
	var c cluster.Container
	c.Name, c.Host, c.Template, c.Digest, c.Desired = "web", "host1", "tiny", digest, cluster.WantRunning
	c.Limits.RAM = 64 << 20
	apply(state.CreateContainer{Container: c})
	table := &Table{Host: "host1", State: func() *state.State { return s }, Log: slog.New(slog.DiscardHandler)}
	return table, s.Find("web"), apply
}

// share holds the lock until one second after its revocation.
func share(t *testing.T, table *Table, c *cluster.Container, mode Mode) context.Context {
	t.Helper()
	ctx, unlock, err := table.Share(t.Context(), c, mode, "a copy")
	if err != nil {
		t.Fatal(err)
	}
	context.AfterFunc(ctx, func() { time.AfterFunc(time.Second, unlock) })
	return ctx
}

func TestTryExcludesOnlyItsMode(t *testing.T) {
	var table Table
	for _, mode := range []Mode{Queued, Step, Migration, Import} {
		unlock, first := table.Try(101, mode, "a test")
		_, second := table.Try(101, mode, "a test")
		if !first || second || table.Held(102, mode) {
			t.Fatalf("mode %d: the first got it: %v, the second: %v", mode, first, second)
		}
		unlock()
		if _, again := table.Try(101, mode, "a test"); !again {
			t.Errorf("mode %d stays held", mode)
		}
	}
}

func TestShareWaitsForTheStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, c, _ := newTable(t)
		unlock, _ := table.Try(c.ID, Step, "a start")
		time.AfterFunc(time.Minute, unlock)
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, _, err := table.Share(short, c, Disks, "a sync")
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "locked for a start") {
			t.Errorf("during a step: %v", err)
		}
		if share(t, table, c, Root); table.Held(c.ID, Step) {
			t.Error("it got the lock during a step")
		}
		if err := table.Revoke(t.Context(), c.ID, Root); err != nil {
			t.Error(err)
		}
	})
}

func TestQuiesceSparesDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, c, _ := newTable(t)
		first, second, disks := share(t, table, c, Root), share(t, table, c, Root), share(t, table, c, Disks)
		unlock, _ := table.Try(c.ID, Step, "a report")
		time.AfterFunc(time.Minute, unlock)
		err := table.Quiesce(t.Context(), c.ID)
		if err != nil || table.Held(c.ID, Step|Root) || first.Err() == nil || second.Err() == nil ||
			disks.Err() != nil {
			t.Errorf("Quiesce: %v; roots: %v, %v; disks: %v", err, first.Err(), second.Err(), disks.Err())
		}
		if err := table.Revoke(t.Context(), c.ID, Root|Disks); err != nil || len(table.holders) > 0 {
			t.Errorf("Revoke: %v; holders: %v", err, table.holders)
		}
	})
}

func TestShareRefuses(t *testing.T) {
	table, c, apply := newTable(t)
	want := func(when string, c *cluster.Container, allowed Mode) {
		t.Helper()
		for _, mode := range []Mode{Root, Disks} {
			_, unlock, err := table.Share(t.Context(), c, mode, "a test")
			if (err == nil) != (allowed&mode != 0) {
				t.Errorf("%s, mode %d: %v", when, mode, err)
			}
			if err == nil {
				unlock()
			}
		}
	}
	want("on its host", c, Root|Disks)
	want("an unknown container", &cluster.Container{}, 0)
	outdated := *c
	outdated.Digest = "sha256:" + strings.Repeat("b", 64)
	want("with the record from before a reinstallation", &outdated, 0)
	table.Host = "host2"
	want("on another host", c, 0)
	table.Host = "host1"
	table.ShutDown()
	want("after a shutdown", c, Disks)
	apply(state.ReportContainer{ID: c.ID, Host: c.Host, Generation: c.Generation, State: cluster.Running})
	apply(state.BeginTask{Operation: cluster.Operation{
		ID: "1", Kind: cluster.OpSnapshot, Container: c.ID, From: c.Host, Generation: c.Generation,
		Task: &cluster.Task{Snapshot: "s"},
	}})
	want("during an operation", c, 0)
}

func TestWatchVolumes(t *testing.T) {
	var table Table
	does := func(ifIdle func(func()) bool, want bool, when string) {
		t.Helper()
		done := false
		if got := ifIdle(func() { done = !table.Held(103, Migration) }); got != want || done != want {
			t.Errorf("%s: reported %v, ran %v", when, got, done)
		}
	}
	withVolume := &cluster.Operation{ID: "1", Container: 101, Migration: cluster.Migration{Volumes: []string{"data.1"}}}
	before := table.WatchVolumes()
	table.Migrate(&cluster.Operation{ID: "2", Container: 102})
	does(before, true, "during a migration without volumes")
	unlock, _ := table.Migrate(withVolume)
	if _, twice := table.Migrate(withVolume); twice {
		t.Error("two migrations hold the lock")
	}
	does(before, false, "during a volume migration")
	during := table.WatchVolumes()
	unlock()
	does(before, false, "after a volume migration")
	does(during, false, "created during a volume migration")
	does(table.WatchVolumes(), true, "afterwards")
}
