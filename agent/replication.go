package agent

import (
	"context"
	"path/filepath"

	"github.com/vzcluster/vzcluster/agent/worker/monitor"
	"github.com/vzcluster/vzcluster/agent/worker/reconcile"
	"github.com/vzcluster/vzcluster/agent/worker/replica"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// wireReplication creates the components that send and keep the standby copies, and that watch the disks.
func (a *Agent) wireReplication(n *node) {
	rt, rc := a.deps.Runtime, n.reconciler
	n.keeper = &replica.Keeper{
		Host: a.cfg.Name, Dir: filepath.Join(a.cfg.ContainersDir(), runtime.Standbys), Store: n.store, Log: a.log,
		Guard: rc.Guard, Templates: n.templates, Disks: rt.Disks, Record: n.events.Record, Turns: n.pacer.Copies, Epoch: n.peers.Epoch,
	}
	n.syncer = &replica.Syncer{
		Host: a.cfg.Name, Store: n.store, Peers: n.peers, Log: a.log, Guard: rc.Guard, Keeper: n.keeper, Spec: rc.Spec,
		Disks: rt.Disks, Inspector: rt.Inspector, Checkpointer: rt.Checkpointer, LockRoot: rc.LockRoot,
		KeepDisks: func(ctx context.Context, c *cluster.Container) (context.Context, func(), error) {
			return reconcile.KeepDisks(ctx, rc, c)
		},
	}
	n.disks = &monitor.DiskWatcher{
		Host: a.cfg.Name, Store: n.store, Log: a.log, Disks: rt.Disks, Health: rt.DiskHealth,
		Interval: 10 * a.deps.Timing.Retry, Patience: 2 * a.deps.Timing.DeadHost, Unsynced: n.syncer.Unsynced, Follows: n.peers.Follows,
	}
	n.migrator.Host.Seed = n.keeper.SeedMigration
}
