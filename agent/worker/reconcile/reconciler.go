// Package reconcile makes the containers of this host match the replicated state. A pure function decides the next
// transition of a container, and one goroutine per container performs it. Migrations are left to package migrator.
//
// The one rule for callers: call Idle or LockRoot before you use the runtime on a container.
package reconcile

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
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
	"github.com/vzcluster/vzcluster/agent/worker/pace"
	"github.com/vzcluster/vzcluster/agent/worker/tasks"
	"github.com/vzcluster/vzcluster/agent/worker/templates"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/wait"
)

// Reconciler runs the containers of this host. A container has one goroutine while it needs work, and another one
// that waits for its exit while it runs. Set all exported fields, then call Open.
type Reconciler struct {
	Host         string
	Store        *store.Store
	Guard        *ownership.Guard
	Templates    *templates.Cache
	Tasks        *tasks.Runner
	Scripts      *hooks.Scripts
	Scripted     *ScriptedLifecycle
	Leases       Leases
	Turns        *pace.Queue
	Takeover     Takeover
	Spec         worker.SpecFunc
	Timing       config.Timing
	Log          *slog.Logger
	Lifecycle    worker.Lifecycle
	Inspector    worker.Inspector
	Updater      worker.Updater
	Suspender    worker.Suspender
	Checkpointer worker.Checkpointer
	RootFS       worker.RootFS
	// Dir holds the records of what was applied. It need not survive a reboot.
	Dir string
	// Go runs a function in a goroutine that the agent waits for when it exits.
	Go func(func(context.Context) error)
	// Migrating reports whether a migration still works on a container, even if its record has ended.
	Migrating func(id int) bool
	// KilledByOOM reports whether the OOM killer caused the exit of a container. It is called before the cgroup is removed.
	KilledByOOM func(*cluster.Container) bool

	boot         string        // the kernel's boot ID
	starts       chan struct{} // a semaphore
	running      atomic.Bool   // Run has begun
	shuttingDown atomic.Bool
	kills        killSet
	alarms       alarms

	mu           sync.Mutex
	applied      map[int]appliedState
	changed      chan struct{} // closed and replaced when applied changes
	present      map[int]bool  // containers that have anything on this host
	jobs         map[int]*job
	waiting      map[int]bool // containers whose exit is awaited
	exits        map[int]runtime.ExitReason
	locks        map[int]map[*rootLock]bool
	needsRules   map[int]bool // containers whose firewall rules were flushed
	bootToken    string       // see BootToken
	bootLeftover map[int]bool // the part of found that a killed agent left unhandled; nil if none
	found        map[int]bool // containers that were here at boot and are not handled yet; nil until known
}

// Open reads what earlier agents have applied since the host booted.
func (rc *Reconciler) Open() error {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return fmt.Errorf("failed to read the boot ID: %w", err)
	}
	rc.boot = strings.TrimSpace(string(boot))
	rc.starts, rc.changed = make(chan struct{}, maxStarts), make(chan struct{})
	rc.applied, rc.present, rc.jobs, rc.waiting = map[int]appliedState{}, map[int]bool{}, map[int]*job{}, map[int]bool{}
	rc.exits, rc.kills.byID, rc.locks = map[int]runtime.ExitReason{}, map[int]killRequest{}, map[int]map[*rootLock]bool{}
	rc.alarms.spawn, rc.alarms.enqueue = rc.Go, rc.Enqueue
	if err := rc.load(); err != nil {
		return err
	}
	rc.readBoot()
	return nil
}

// Handlers returns the handlers of the routes that rc serves.
func (rc *Reconciler) Handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RoutePeerSync: rpc.WithBody(rc.handleSync),
		api.RoutePeerKill: rpc.JSON(rc.kills.handleKill),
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

// job is the reconciliation of one container.
type job struct {
	again   bool          // something changed since the step started
	wake    wait.Bell     // interrupts the retry delay
	stepped chan struct{} // closed when the current step ends; nil between steps
}

// Run watches the replica and the host until ctx ends.
func (rc *Reconciler) Run(ctx context.Context) error {
	rc.running.Store(true)
	tick := time.NewTicker(relistInterval)
	defer tick.Stop()
	if err := rc.relist(); err != nil {
		return err
	}
	seen, first := state.NewState(), true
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
		ids = rc.known()
		for _, s := range []*state.State{old, now} {
			for _, c := range s.On(rc.Host) {
				ids = append(ids, c.ID)
			}
		}
	}
	mine := func(c *cluster.Container) bool { return c != nil && c.Host == rc.Host }
	for _, id := range ids {
		was, is := old.Container(id), now.Container(id)
		if was != is && (mine(was) || mine(is) || rc.Knows(id)) {
			rc.Enqueue(id)
		}
	}
}

// relist scans for containers that have anything on this host. An applied record counts too, because a delayed
// migration may have removed everything else.
func (rc *Reconciler) relist() error {
	ids, err := rc.Inspector.List()
	if err != nil {
		return err
	}
	rc.mu.Lock()
	defer rc.mu.Unlock()
	clear(rc.present)
	for _, id := range ids {
		rc.present[id] = true
	}
	for id := range rc.applied {
		rc.present[id] = true
	}
	return nil
}

// known returns the containers with data, a record or a job on this host, regardless of owner. It may repeat IDs.
func (rc *Reconciler) known() []int {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	return slices.Concat(slices.Collect(maps.Keys(rc.present)), slices.Collect(maps.Keys(rc.applied)), slices.Collect(maps.Keys(rc.jobs)))
}

// Knows reports whether a container has data, a record or a job on this host.
func (rc *Reconciler) Knows(id int) bool {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	_, applied := rc.applied[id]
	return rc.present[id] || applied || rc.jobs[id] != nil
}

// EnqueueAll enqueues every container on this host that is not known to be up to date.
func (rc *Reconciler) EnqueueAll() {
	s := rc.Store.State()
	rc.mu.Lock()
	ids := slices.Collect(maps.Keys(rc.present))
	rc.mu.Unlock()
	for _, id := range ids {
		if !rc.upToDate(s, id) {
			rc.Enqueue(id)
		}
	}
}

// reapplyRules schedules reapplying the firewall rules of all containers, and reports whether there are any.
func (rc *Reconciler) reapplyRules() bool {
	rc.mu.Lock()
	rc.needsRules = maps.Clone(rc.present)
	some := len(rc.needsRules) > 0
	rc.mu.Unlock()
	rc.EnqueueAll()
	return some
}

// Enqueue schedules a container for reconciliation. If a step is in progress, another one follows.
func (rc *Reconciler) Enqueue(id int) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if j := rc.jobs[id]; j != nil {
		j.again = true
		j.wake.Ring()
		return
	}
	j := &job{wake: wait.NewBell()}
	rc.jobs[id] = j
	rc.Go(func(ctx context.Context) error {
		rc.work(ctx, id, j)
		return nil
	})
}

// work runs steps until nothing is left to do. It retries a failed step with exponential backoff.
func (rc *Reconciler) work(ctx context.Context, id int, j *job) {
	retry := wait.Backoff{First: rc.Timing.Retry, Max: 20 * rc.Timing.Retry}
	for rc.Store.WaitReplayed(ctx) && ctx.Err() == nil {
		stepped := make(chan struct{})
		rc.mu.Lock()
		j.stepped = stepped
		rc.mu.Unlock()
		more, err := rc.step(ctx, id)
		rc.mu.Lock()
		j.stepped = nil
		rc.mu.Unlock()
		close(stepped)
		if err != nil && ctx.Err() == nil {
			rc.Log.Warn("failed to reconcile a container", "container", id, "error", err)
			more = j.wake.Sleep(ctx, retry.Next()) == nil
		}
		if err == nil {
			retry.Reset()
		}
		rc.mu.Lock()
		if !more && !j.again {
			delete(rc.jobs, id)
			rc.mu.Unlock()
			return
		}
		j.again = false
		rc.mu.Unlock()
	}
	rc.mu.Lock()
	delete(rc.jobs, id)
	rc.mu.Unlock()
}

// RestartDue reports whether a container has a pending restart, which a migration would skip.
func (rc *Reconciler) RestartDue(id int) bool {
	c := rc.Store.State().Container(id)
	applied := rc.lastApplied(id)
	if c != nil && applied.Unreported.Pending { // the leader chose the mode without knowing that the container runs
		return c.State != cluster.Running
	}
	return c != nil && applied.Generation == c.Generation && applied.Epoch != c.Epoch && c.Desired == cluster.WantRunning
}

// Idle waits for the current step of a container and revokes its root locks. A caller that has seen an active migration
// in this host's replica may then call the engine: the reconciler leaves it alone until the migration ends.
func (rc *Reconciler) Idle(ctx context.Context, id int) error {
	rc.mu.Lock()
	var stepped chan struct{}
	if j := rc.jobs[id]; j != nil {
		stepped = j.stepped
	}
	rc.mu.Unlock()
	if stepped == nil {
		return rc.revokeLocks(ctx, id, true)
	}
	select {
	case <-stepped:
		return rc.revokeLocks(ctx, id, true)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// watchExit starts a goroutine that waits for a container to exit, unless one already does.
func (rc *Reconciler) watchExit(id int) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if rc.waiting[id] {
		return
	}
	rc.waiting[id] = true
	rc.Go(func(ctx context.Context) error {
		end, err := rc.Inspector.WaitExit(ctx, id)
		if err != nil && !errors.Is(err, context.Canceled) {
			rc.Log.Warn("failed to wait for a container to exit", "container", id, "error", err)
			_ = wait.Sleep(ctx, 10*rc.Timing.Retry) // do not spin
		}
		rc.mu.Lock()
		delete(rc.waiting, id)
		rc.exits[id] = end
		rc.notify()
		rc.mu.Unlock()
		if ctx.Err() == nil && rc.running.Load() { // otherwise Run enqueues it
			rc.Enqueue(id)
		}
		return nil
	})
}
