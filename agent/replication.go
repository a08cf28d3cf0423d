package agent

import (
	"path/filepath"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker/disks/replica"
	"github.com/vzcluster/vzcluster/agent/worker/usage/monitor"
	"github.com/vzcluster/vzcluster/runtime"
)

// wireReplication creates the components that send and keep the standby copies, and that watch the disks.
func (a *Agent) wireReplication(n *node) {
	rt := a.deps.Runtime
	n.keeper = &replica.Keeper{
		Host: a.cfg.Name, Dir: filepath.Join(a.cfg.ContainersDir(), runtime.Standbys), Store: n.store, Log: a.log,
		Guard: n.guard, Templates: n.templates, Disks: rt.Disks, Record: n.events.Record, Turns: n.pacer.Copies,
		Epoch: n.peers.Epoch, Locks: n.locks, Shared: n.shared, Memory: n.pooled,
	}
	n.syncer = &replica.Syncer{
		Host: a.cfg.Name, Store: n.store, Peers: n.peers, Log: a.log, Guard: n.guard, Keeper: n.keeper, Spec: n.spec,
		Checkpointer: rt.Checkpointer, Disks: rt.Disks, Inspector: rt.Inspector,
		Locks: n.locks, Leases: n.renewer,
		ScrubPeriod: time.Duration(a.cfg.Storage.ScrubMinutes) * time.Minute,
	}
	n.disks = &monitor.DiskWatcher{
		Host: a.cfg.Name, Store: n.store, Log: a.log, Disks: rt.Disks, Health: rt.DiskHealth,
		Interval: 10 * a.deps.Timing.Retry, StallTimeout: 2 * a.deps.Timing.DeadHost, Unsynced: n.syncer.Unsynced,
		Follows: n.peers.Follows,
	}
}
