package monitor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// DiskWatcher reports the running containers of this host whose disks have failed. The reconciler then stops them, and
// the leader fails them over. It writes to no disk, because that may not respond.
type DiskWatcher struct {
	Host   string
	Store  *store.Store
	Disks  worker.Disks
	Health worker.DiskHealth
	Log    *slog.Logger
	// Interval is the usual time between two checks, and StallTimeout how long a disk may complete no request.
	Interval, StallTimeout time.Duration
	// Unsynced returns the time whose writes the standby of a container lacks.
	Unsynced func(*cluster.Container) time.Duration
	// Follows reports whether a host is up and follows the log.
	Follows func(host string) bool

	logged sync.Map // CTID -> its record when a fault was last logged
}

// Run checks the disks until ctx is done.
func (dw *DiskWatcher) Run(ctx context.Context) error {
	for took := time.Duration(0); ; {
		if wait.Sleep(ctx, wait.Aligned(min(max(dw.Interval, networkIdleFactor*took), 10*dw.Interval))) != nil {
			return nil
		}
		start := time.Now()
		users := map[string][]*cluster.Container{}
		var images []string
		for _, c := range dw.Store.State().On(dw.Host) {
			if c.State != cluster.Running || c.Desired != cluster.WantRunning {
				continue
			}
			for _, image := range dw.Disks.ImagePaths(c.ID, c.ReplicatedVolumes()) {
				users[image] = append(users[image], c)
				if len(users[image]) == 1 {
					images = append(images, image)
				}
			}
		}
		faults := dw.Health.Check(images)
		took = time.Since(start)
		if len(faults) > 0 {
			took = 0
		}
		var reports sync.WaitGroup
		for image, fault := range faults {
			for _, c := range users[image] {
				reports.Go(func() { dw.report(ctx, c, fault) })
			}
		}
		reports.Wait()
	}
}

func (dw *DiskWatcher) report(ctx context.Context, c *cluster.Container, fault runtime.DiskFault) {
	op := dw.Store.State().Operation(c.Operation)
	isLeaving := op != nil && op.Kind.MovesDisks() && op.Mode == cluster.ModeOffline
	if isLeaving && fault.ReadOnly { // the move stops it, and starts it on other disks
		return
	}
	lag := max(0, dw.Unsynced(c)-fault.Stalled)
	standbyHelps := lag <= c.MaxLag() && dw.Follows(c.HA.Standby)
	if dw.Store.State().UsesSharedStorage(c) { // the standby's host has the same outage
		standbyHelps = false
	}
	if !ends(c, fault, dw.StallTimeout, standbyHelps) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, store.ReadTimeout)
	defer cancel()
	// A replica on a failed disk goes on showing the container as running.
	if last, _ := dw.logged.Swap(c.ID, c); last != c {
		dw.Log.Error("a disk of a container has failed", "container", c.ID, "reason", fault.Reason)
	}
	reason := fmt.Sprintf("its disk has failed on %s: %s; repair the host's disk, then run 'vzcluster start %s'",
		c.Host, fault.Reason, c.Key())
	err := dw.Store.CommitThroughAny(ctx, state.ReportDiskFault{
		ID: c.ID, Host: c.Host, Generation: c.Generation,
		Fault: cluster.DiskFault{Reason: reason, Epoch: c.Epoch, LagMS: lag.Milliseconds()},
	})
	if err != nil && !errors.Is(err, cluster.ErrStale) {
		dw.Log.Warn("failed to report a disk fault", "container", c.ID, "error", err)
	}
}

// ends reports whether a fault ends the run of a container. A read-only file system always does. A disk that may
// recover does so only if the standby can take over.
func ends(c *cluster.Container, fault runtime.DiskFault, stallTimeout time.Duration, standbyCurrent bool) bool {
	l := c.Limits
	limitsRate := l.ReadRate != 0 || l.WriteRate != 0
	limitsIOPS := l.ReadIOPS != 0 || l.WriteIOPS != 0
	throttled := limitsRate || limitsIOPS // one request can then take long
	switch {
	case fault.ReadOnly:
		return true
	case !c.HA.Ready || c.WritesShared() || !standbyCurrent:
		return false
	}
	hangs := fault.Stalled >= stallTimeout && !throttled
	return fault.Stalled == 0 || hangs
}
