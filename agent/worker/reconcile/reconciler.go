// Package reconcile makes the containers of this host match the replicated state. A pure function decides the next
// transition of a container, and one goroutine per container performs it. Migrations are left to package migrator.
//
// The one rule for callers: hold the lock of a container (package lock) while you use the runtime on it.
package reconcile

import (
	"context"
	"log/slog"
	goruntime "runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/hooks"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/agent/worker/lease"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/agent/worker/operations"
	"github.com/vzcluster/vzcluster/agent/worker/pace"
	"github.com/vzcluster/vzcluster/agent/worker/templates"
	"github.com/vzcluster/vzcluster/agent/worker/usage/monitor"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// Reconciler runs the containers of this host. A container has one goroutine while it needs work, and another one
// that waits for its exit while it runs. Set all exported fields, then call Open.
type Reconciler struct {
	Checkpointer worker.Checkpointer
	Inspector    worker.Inspector
	Lifecycle    worker.Lifecycle
	RootFS       worker.RootFS
	PoolTrials   worker.PoolTrials // may be nil
	Sleeper      worker.Sleeper
	Suspender    worker.Suspender
	Updater      worker.Updater

	Host      string
	Store     *store.Store
	Locks     *lock.Table
	Applied   *applied.Records
	Guard     *ownership.Guard
	Templates *templates.Cache
	Tasks     *operations.Runner
	Scripts   *hooks.Scripts
	Scripted  *ScriptedLifecycle
	Leases    *lease.Renewer
	Limits    *monitor.LimitWatcher
	Turns     *pace.Queue
	Takeover  Takeover
	Stalls    *StallWatcher
	Spec      worker.SpecFunc
	Timing    config.Timing
	Log       *slog.Logger
	Record    func(cluster.TimelineEvent)
	// Admit sets the host's memory aside for a start until done is called, which is also due after an error. It may
	// put other containers to sleep through SleepSteps.
	Admit func(*cluster.Container) (done func(), err error)
	// Withdraw keeps other hosts from resuming a container that is about to run; see package pooledmemory.
	Withdraw func(context.Context, *cluster.Container) error
	// Migrations lists the operations that have left a journal on this host.
	Migrations func() ([]string, error)
	// Go runs a function in a goroutine that the agent waits for when it exits.
	Go func(func(context.Context) error)

	starts  chan struct{} // a semaphore
	running atomic.Bool   // Run has begun
	boot    *LeaderlessBoot
	sleep   *SleepSteps
	queue   queue
	exits   exits
	kills   killSet
	alarms  sync.Map // CTID -> time.Duration, the uptime of its latest alarm

	stalls stall.Tracker
}

// Open prepares the reconciler.
func (rc *Reconciler) Open() {
	rc.starts = make(chan struct{}, maxStarts)
	rc.kills.byID = map[int]killRequest{}

	rc.boot = &LeaderlessBoot{rc: rc}
	rc.boot.begun, rc.boot.begin = context.WithCancel(context.Background())

	restores := make(chan struct{}, max(maxStarts, goruntime.NumCPU()))
	rc.sleep = &SleepSteps{rc: rc, boot: rc.boot, restores: restores}
}

// Handlers returns the handlers of the routes that rc serves.
func (rc *Reconciler) Handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RoutePeerSync:      rpc.WithBody(rc.handleSync),
		api.RoutePeerInterrupt: rpc.WithBody(rc.Tasks.Interrupts.Handle),
		api.RoutePeerKill:      rpc.JSON(rc.kills.handleKill),
	}
}

// relistInterval is how often the reconciler scans the host for containers that it does not know.
const relistInterval = 30 * time.Second

// maxStarts limits concurrent starts; more only slow each other down.
const maxStarts = 4

// startTurn waits for the turn of a start. A takeover does not wait, because its container is down.
func startTurn(ctx context.Context, q *pace.Queue, takeover bool) (done func()) {
	if takeover {
		return q.Urgent()
	}
	return q.Turn(ctx)
}

// Run watches the replica and the host until ctx ends.
func (rc *Reconciler) Run(ctx context.Context) error {
	rc.running.Store(true)
	tick := time.NewTicker(relistInterval)
	defer tick.Stop()
	if err := rc.relist(); err != nil {
		return err
	}
	seen := state.NewState()
	first := true
	for {
		changed := rc.Store.Changed()
		now := rc.Store.State()
		if now.Settings() != nil { // until then, the replica is empty
			rc.findBooted(now)
			rc.enqueueChanged(seen, now)
			if first {
				rc.EnqueueAll()
				first = false
			}
			rc.Templates.Sweep(seen, now)
			seen = now
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-tick.C:
			if err := rc.relist(); err != nil {
				rc.Log.Warn("failed to list the containers of this host", "error", err)
			}
			rc.EnqueueAll()
		}
	}
}

// enqueueChanged enqueues the containers of this host that changed between two states.
func (rc *Reconciler) enqueueChanged(old, now *state.State) {
	ids, known := now.ChangedSince(old)
	if !known {
		ids = append(rc.queue.ids(), rc.Applied.Present()...)
		for _, s := range []*state.State{old, now} {
			for _, c := range s.On(rc.Host) {
				ids = append(ids, c.ID)
			}
		}
	}
	mine := func(c *cluster.Container) bool { return c != nil && c.Host == rc.Host }
	for _, id := range ids {
		was := old.Container(id)
		is := now.Container(id)
		if was == is {
			continue
		}
		owned := mine(was) || mine(is)
		if owned || rc.Locks.Held(id, lock.Queued) || rc.Applied.Has(id) {
			rc.Enqueue(id)
		}
	}
}

// relist scans for containers that have anything on this host.
func (rc *Reconciler) relist() error {
	ids, err := rc.Inspector.List()
	if err == nil {
		rc.Applied.SetPresent(ids)
	}
	return err
}

// EnqueueAll enqueues every container on this host that is not known to be up to date.
func (rc *Reconciler) EnqueueAll() {
	s := rc.Store.State()
	for _, id := range rc.Applied.Present() {
		if !rc.upToDate(s, id) {
			rc.Enqueue(id)
		}
	}
}
