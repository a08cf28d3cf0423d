package monitor

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// NetworkWatcher records in the replicated state that a container of this host has lost an address or its default
// route, and that it has them again.
type NetworkWatcher struct {
	Host      string
	Store     *store.Store
	Inspector worker.Inspector
	Stats     worker.Stats
	Timing    config.Timing
	Log       *slog.Logger
}

// networkCheck holds the result of a container's previous checks.
type networkCheck struct {
	at       time.Time          // of the last check
	record   *cluster.Container // at the last check
	cpu      int64              // CPU time at the last check
	fault    string             // found by the last check
	reported time.Time          // when a fault was last reported
}

// watchedNetwork is a container of the NetworkWatcher.
type watchedNetwork struct {
	last  networkCheck
	check stall.Check[networkCheck]
}

// Run checks the containers until ctx is done.
func (nw *NetworkWatcher) Run(ctx context.Context) error {
	var loop stall.Loop
	defer loop.Wait()
	checks := map[int]*watchedNetwork{}
	for took := time.Duration(0); ; {
		if wait.Sleep(ctx, wait.Aligned(max(nw.Timing.Survey/30, 50*time.Millisecond,
			min(networkIdleFactor*took, nw.Timing.Survey)))) != nil {
			return nil
		}
		s := nw.Store.State()
		start := time.Now()
		earlier := checks
		checks = make(map[int]*watchedNetwork, len(earlier))
		for _, c := range s.On(nw.Host) {
			if c.State != cluster.Running || c.Operation != "" || ctx.Err() != nil {
				continue
			}
			w := cmp.Or(earlier[c.ID], &watchedNetwork{})
			checks[c.ID] = w
			last := w.last
			if now, done := w.check.Poll(&loop, func() networkCheck { return nw.check(ctx, s, c, last) }); done {
				w.last = now
			}
		}
		took = time.Since(start)
	}
}

// networkIdleFactor is the ratio of idle time to scan time on a host with many containers.
const networkIdleFactor = 200

// check inspects one container and reports a change. It reports a fault only when it finds it twice for the same
// record, because the record gets a new address before the container does.
func (nw *NetworkWatcher) check(
	ctx context.Context, s *state.State, c *cluster.Container, last networkCheck,
) networkCheck {
	cpu, err := nw.Stats.CPUTime(c.ID)
	idle := c == last.record && cpu == last.cpu && time.Since(last.at) < 2*nw.Timing.Survey
	stillIntact := idle && last.fault == "" && c.NetworkFault == ""
	if err != nil || stillIntact {
		return last // it has exited, or it has not run since it was found intact
	}
	nics, err := spec.NICs(s, c)
	var faults []string
	if err == nil {
		faults, err = nw.Inspector.NetworkFaults(c.ID, nics)
	}
	if err != nil {
		nw.Log.Debug("failed to check the network of a container", "container", c.ID, "error", err)
		return last
	}
	now := networkCheck{time.Now(), c, cpu, cluster.DescribeNetworkFault(faults), last.reported}
	if now.fault == c.NetworkFault {
		return now
	}
	if now.fault != "" {
		// The pause between reports keeps a container from filling the log.
		if c != last.record || now.fault != last.fault || time.Since(last.reported) < nw.Timing.Survey/3 {
			return now
		}
		now.reported = time.Now()
	}
	ctx, cancel := context.WithTimeout(ctx, store.ReadTimeout)
	defer cancel()
	report := state.ReportNetworkFault{ID: c.ID, Host: c.Host, Generation: c.Generation, Fault: now.fault}
	if _, err := nw.Store.Commit(ctx, report); err != nil { // the next check repeats it
		nw.Log.Debug("failed to report the network of a container", "container", c.ID, "error", err)
	}
	return now
}
