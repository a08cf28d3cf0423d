// Package migrator connects package migrate to this host: its runtime, templates, ownership records and reconciler. It
// also serves the preflight queries of the leader and keeps the preflight results of containers up to date.
//
// The one rule for callers: do not start a migration here. The leader commits a record, and Runner acts on it.
package migrator

import (
	"context"
	"log/slog"
	"net"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/hooks"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/disks/cache"
	"github.com/vzcluster/vzcluster/agent/worker/disks/replica"
	"github.com/vzcluster/vzcluster/agent/worker/lease"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/agent/worker/reconcile"
	"github.com/vzcluster/vzcluster/agent/worker/templates"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/migrate"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
)

// Host holds the parts of the agent that migrations use.
type Host struct {
	Config     config.Config
	Store      *store.Store
	Peers      *peer.Client
	Guard      *ownership.Guard
	Templates  *templates.Cache
	Reconciler *reconcile.Reconciler
	Locks      *lock.Table
	Leases     *lease.Renewer
	Keeper     *replica.Keeper
	Clones     migrate.Cloner
	Cache      *cache.Cache
	Scripts    *hooks.Scripts
	Scripted   *reconcile.ScriptedLifecycle
	Spec       worker.SpecFunc
	RootFS     worker.RootFS
	Snapshots  worker.Snapshots
	Disks      worker.Disks
	Pools      *pool.Set
	Suspender  worker.Suspender
	Log        *slog.Logger
	// Record adds an event to the timeline.
	Record func(cluster.TimelineEvent)
	// ReportUsage commits the usage of the containers that have stopped on this host.
	ReportUsage func(context.Context) error
	// Recheck passes CTIDs to the PreflightChecker. If its buffer is full, the periodic check catches up.
	Recheck chan int

	recent recentChecks
}

// Runner runs this host's side of migrations.
type Runner interface {
	// Run executes, finishes or rolls back the migrations that this host takes part in, until ctx is done.
	Run(ctx context.Context) error
	// Handle serves one connection from a source host and closes it.
	Handle(ctx context.Context, conn net.Conn, source string)
	// CachedLayers lists the cached layers of containers that have left.
	CachedLayers() []api.CachedLayer
	// Probe measures the bytes per second of migrations to a host.
	Probe(ctx context.Context, host string) (float64, error)
	// Logs returns CRIU's logs of a failed migration on this host, by file name.
	Logs(operation string) (map[string][]byte, error)
	// Progress returns the progress of a migration from this host. It has no stages if the migration is unknown.
	Progress(operation string) cluster.Progress
}

// Preflight finds what blocks a migration.
type Preflight interface {
	// Check reports whether a container of this host could be migrated live now.
	// To is the target, this host for a checkpoint that stays here, or "" for any other host.
	Check(ctx context.Context, id int, to string) (api.PreflightResult, error)
	// SourceInfo describes this host and the needs of one of its containers, for a target.
	SourceInfo(id int, live bool) (migrate.SourceInfo, error)
	// CheckTarget lists what blocks the migration of a container to this host.
	CheckTarget(ctx context.Context, c *cluster.Container, o migrate.SourceInfo) []migrate.Blocker
}

// CachedLayers lists the cached copies of containers that have left.
func (mh *Host) CachedLayers() []api.CachedLayer {
	kept := []api.CachedLayer{}
	for _, k := range mh.Cache.List() {
		kept = append(kept,
			api.CachedLayer{Container: k.Container, Host: mh.Config.Name, Disk: k.Bytes, Since: k.Since})
	}
	return kept
}

func (mh *Host) rateLimit() cluster.BitRate { return mh.State().Policy().HostRateLimit() }

// beforeMigration checks the container's data, unmounts its root on the host and runs its premigrate script.
func (mh *Host) beforeMigration(ctx context.Context, op *cluster.Operation) error {
	c := mh.Store.State().Container(op.Container)
	if c == nil {
		return nil
	}
	if err := mh.Guard.Prepare(ctx, c, ownership.Migrating); err != nil {
		return err
	}
	if err := mh.RootFS.UnmountOnHost(c.ID, ""); err != nil {
		return err
	}
	return mh.Scripts.Run(ctx, c, cluster.ScriptPremigrate, "")
}

// keepsIdentity returns a predicate for the files that keep st_dev and st_ino in a live migration to target. Target ""
// means every other host, for the result that MOVABLE shows and plans use.
//
// Hosts that share a kernel cannot have the same device number at once. The answer relies on gossip, so the target
// confirms it before it uses the checkpoint.
func (mh *Host) keepsIdentity(target string) runtime.KeepsIdentity {
	for _, h := range mh.Store.State().Workers() {
		isTarget := target == "" || target == h.Name
		if h.Name != mh.Config.Name && isTarget && mh.Peers.Gossip.MetaOf(h.Name).Kernel == kernel.BootID() {
			return nil
		}
	}
	return runtime.CheckpointKeepsIdentity
}

// State implements migrate.Agent.
func (mh *Host) State() *state.State { return mh.Store.State() }

// Changed implements migrate.Agent.
func (mh *Host) Changed() <-chan struct{} { return mh.Store.Changed() }

// Lock implements migrate.Agent.
func (mh *Host) Lock(op *cluster.Operation) (unlock func(), ok bool) { return mh.Locks.Migrate(op) }

// Quiesce implements migrate.Agent.
func (mh *Host) Quiesce(ctx context.Context, id int) error { return mh.Locks.Quiesce(ctx, id) }

// RestartDue implements migrate.Agent.
func (mh *Host) RestartDue(id int) bool {
	c := mh.Store.State().Container(id)
	if c == nil {
		return false
	}

	a := mh.Reconciler.Applied.Get(id)
	if a.Unreported.Pending { // the leader chose the mode without knowing that the container runs
		return c.State != cluster.Running
	}
	if a.Current(c) && (a.Asleep != nil) != (c.State == cluster.Sleeping) {
		return true
	}
	return a.Generation == c.Generation && a.Epoch != c.Epoch && c.Desired == cluster.WantRunning
}

// Enqueue implements migrate.Agent.
func (mh *Host) Enqueue(id int) {
	mh.Reconciler.Enqueue(id)
	mh.checkSoon(id) // the migration may have failed
}

// recordMismatch implements migrate.Source.Mismatch.
func (mh *Host) recordMismatch(op *cluster.Operation) {
	if c := mh.Store.State().Container(op.Container); c != nil {
		mh.Record(c.MismatchEvent(op.To))
	}
}
