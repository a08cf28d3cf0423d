// Package orphans does the periodic ownership work of a host, and serves the requests about its orphans. The rules of
// ownership belong to package ownership.
//
// The one rule for callers: ring Sweeper.Wake whenever an orphan was added or removed.
package orphans

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/agent/worker/templates"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// sweepInterval is the longest time between two sweeps.
const sweepInterval = 30 * time.Second

// Sweeper finishes adoptions, releases unneeded volumes, and reports the number of orphans.
type Sweeper struct {
	Host      string
	Store     *store.Store
	Guard     *ownership.Guard
	Templates *templates.Cache
	Volumes   worker.Volumes
	Log       *slog.Logger
	Locks     *lock.Table
	Expiry    *Expiry
	Wake      wait.Bell // triggers a sweep
}

// Run finishes adoptions, disposes of the volumes that this host does not need, and reports the number of orphans,
// until ctx ends. The reconciler disposes of container directories.
func (sw *Sweeper) Run(ctx context.Context) error {
	tick := time.NewTicker(sweepInterval)
	defer tick.Stop()
	warn := func(message string, err error) {
		if errors.Is(err, ownership.ErrAwaitsProof) {
			tick.Reset(ownership.ProofRetry)
		} else if err != nil && ctx.Err() == nil {
			sw.Log.Warn(message, "error", err)
		}
	}
	warn("failed to finish the deletion of an orphan", sw.Guard.FinishRemovals())
	for {
		tick.Reset(sweepInterval)
		changed := sw.Store.Changed()
		warn("failed to finish an adoption", sw.Guard.FinishAdoptions(ctx, sw.Store.State()))
		warn("failed to dispose of unneeded volumes", sw.disposeVolumes(ctx))
		warn("failed to report the number of orphans", sw.reportOrphans(ctx))
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-sw.Wake:
		case <-tick.C:
		}
	}
}

func (sw *Sweeper) disposeVolumes(ctx context.Context) error {
	ifIdle := sw.Locks.WatchVolumes() // first, because a migration that ends meanwhile caches its volumes
	stray, undecided, err := sw.strayVolumes()
	if err == nil && len(stray) > 0 {
		err = sw.Guard.DisposeVolumes(ctx, stray, ifIdle)
	}
	if err == nil && undecided { // no change of the state announces the removal of a leftover
		return ownership.ErrAwaitsProof
	}
	return err
}

// strayVolumes returns the volumes on this host that the replica assigns elsewhere or does not know. It omits those
// that are kept, and those of what a migration has left. Undecided reports whether there are any of the latter.
func (sw *Sweeper) strayVolumes() (stray []string, undecided bool, _ error) {
	here, err := sw.Volumes.Volumes()
	if err != nil {
		return nil, false, err
	}
	s := sw.Store.State()
	elsewhere := s.StrayVolumes(sw.Host, here)
	if len(elsewhere) == 0 {
		return nil, false, nil
	}
	left, err := sw.leftoverVolumes() // first, because they become cached copies
	if err != nil {
		return nil, false, err
	}
	kept := sw.keptVolumes(s)
	for _, source := range elsewhere {
		exists := s.VolumeBySource(source) != nil
		switch {
		case exists && slices.Contains(kept, source):
		case exists && slices.Contains(left, source):
			undecided = true
		default:
			stray = append(stray, source)
		}
	}
	return stray, undecided, nil
}

// leftoverVolumes returns the volumes of other hosts' containers that still have a directory here.
func (sw *Sweeper) leftoverVolumes() (sources []string, _ error) {
	ids, err := sw.Guard.Store.Containers()
	for _, id := range ids {
		if c := sw.Store.State().Container(id); c != nil && c.Host != sw.Host {
			sources = append(sources, c.ReplicatedVolumes()...)
		}
	}
	return sources, err
}

// keptVolumes returns the volumes that belong to a cached copy, and those that a new standby may take over.
func (sw *Sweeper) keptVolumes(s *state.State) (sources []string) {
	for _, k := range sw.Guard.Cached() {
		sources = append(sources, k.Volumes...)
	}
	for _, c := range s.HighlyAvailable() {
		if c.MayGetStandbyOn(sw.Host) {
			sources = append(sources, c.ReplicatedVolumes()...)
		}
	}
	return sources
}

// reportOrphans commits the number of this host's orphans if the replica shows another one.
func (sw *Sweeper) reportOrphans(ctx context.Context) error {
	ids, err := sw.Guard.Store.OrphanIDs()
	if h := sw.Store.State().Host(sw.Host); err != nil || h == nil || h.Orphans == len(ids) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, store.ReadTimeout)
	defer cancel()
	count := len(ids)
	_, err = sw.Store.Commit(ctx, state.UpdateHost{Name: sw.Host, Orphans: &count})
	return err
}

// Wait waits, for a limited time, until the data that this host brought into the cluster has been disposed of. The
// status that init and join print then mentions the orphans.
func (sw *Sweeper) Wait(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, store.ReadTimeout)
	defer cancel()
	for !sw.settled() {
		if sw.Store.WaitForChange(ctx) != nil {
			return
		}
	}
}

func (sw *Sweeper) settled() bool {
	s := sw.Store.State()
	ids, _ := sw.Guard.Store.Containers() // the reconciler logs such errors
	for _, id := range ids {
		if unclaimed, _ := sw.Guard.Unclaimed(s, id); unclaimed {
			return false
		}
	}
	stray, undecided, _ := sw.strayVolumes()
	orphans, _ := sw.Guard.Store.OrphanIDs()
	h := s.Host(sw.Host)
	reported := h == nil || h.Orphans == len(orphans)
	return len(stray) == 0 && !undecided && reported
}
