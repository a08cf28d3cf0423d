// Package netfault runs the reconciler of this host's network, and tells the cluster what it has repaired and what it
// cannot repair. Package rescue moves containers away from a fault.
//
// The one rule for callers: start Run without waiting for a leader, because the host may need a repair to reach one.
package netfault

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Reporter turns the reconciler's reports into events and into the host's cluster.NetworkFault. All exported fields
// must be set.
type Reporter struct {
	Host       string
	Store      *store.Store
	Timing     config.Timing
	Log        *slog.Logger
	Reconciler runtime.NetworkReconciler
	Record     func(cluster.TimelineEvent) // must not block

	mu      sync.Mutex
	tracker tracker
	repairs int
}

// Fault returns the current fault, which the replicated state may not have yet.
func (r *Reporter) Fault() cluster.NetworkFault {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.tracker.fault(time.Now(), r.Timing.Fault)
}

// Repairs returns the number of objects that were repaired since the agent started.
func (r *Reporter) Repairs() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.repairs
}

// Run repairs and reports until ctx is done.
func (r *Reporter) Run(ctx context.Context) error {
	var publisher sync.WaitGroup
	defer publisher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	reported := wait.NewBell()
	publisher.Go(func() { r.publish(ctx, reported) })
	return r.Reconciler.Run(ctx, func(report runtime.NetworkReport) {
		r.observe(report)
		reported.Ring()
	})
}

// observe records at most one event for the repairs of a report, and one for its faults.
func (r *Reporter) observe(report runtime.NetworkReport) {
	r.mu.Lock()
	before := r.tracker.reason
	r.tracker.observe(report.Faults, time.Now())
	reason := r.tracker.reason
	r.repairs += len(report.Repairs)
	r.mu.Unlock()

	if len(report.Repairs) > 0 {
		found := describe(report.Repairs)
		r.Log.Warn("repaired the host's network", "found", found)
		r.record(cluster.TypeNetworkRestored, "repaired its network", found)
	}
	switch reason {
	case before:
	case "":
		r.Log.Info("the fault of the host's network has ended")
		r.record(cluster.TypeNetworkRestored, "no longer has a network fault", "")
	default:
		r.Log.Error("failed to repair the host's network", "reason", reason)
		r.record(cluster.TypeNetworkLost, "has a network fault", reason)
	}
}

func (r *Reporter) record(t cluster.EventType, what, detail string) {
	r.Record(cluster.TimelineEvent{Type: t, Message: r.Host + " " + what, Detail: detail})
}

// publish keeps the fault in the replicated state equal to the current one.
func (r *Reporter) publish(ctx context.Context, reported wait.Bell) {
	select {
	case <-ctx.Done():
	case <-reported: // until the first comparison, the fault that an earlier agent has reported stays
	}
	if !r.Store.WaitReplayed(ctx) {
		return
	}

	interval := 10 * r.Timing.Retry
	delay := wait.Backoff{First: interval, Max: 5 * interval}
	for ctx.Err() == nil {
		changed := r.Store.Changed()
		fault := r.Fault()
		if h := r.Store.State().Host(r.Host); h != nil && !h.NetworkFault.Equal(fault) {
			r.commit(ctx, fault)
			_ = wait.Sleep(ctx, delay.Next()) // also limits the log entries of a fault that keeps changing
			continue
		}

		delay.Reset()
		var aged <-chan time.Time
		if fault.Exists() {
			aged = time.After(interval)
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-reported:
		case <-aged:
		}
	}
}

// commit fails without a quorum.
func (r *Reporter) commit(ctx context.Context, fault cluster.NetworkFault) {
	ctx, cancel := context.WithTimeout(ctx, r.Timing.Quorum)
	defer cancel()
	if _, err := r.Store.Commit(ctx, state.ReportHostNetwork{Host: r.Host, Fault: fault}); err != nil {
		r.Log.Debug("failed to report the condition of the host's network", "error", err)
	}
}
