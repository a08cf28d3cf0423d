package replica

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/lease"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
)

// Syncer sends the disks of this host's highly available containers to their standbys. All exported fields must be set.
type Syncer struct {
	Checkpointer worker.Checkpointer
	Disks        worker.Disks
	Inspector    worker.Inspector

	Host   string
	Store  *store.Store
	Peers  *peer.Client
	Guard  *ownership.Guard
	Keeper *Keeper
	Spec   worker.SpecFunc
	Log    *slog.Logger
	Locks  *lock.Table
	Leases *lease.Renewer
	// ScrubPeriod is the time in which all data of a running container is compared with its standby copy; 0: never.
	ScrubPeriod time.Duration

	mu    sync.Mutex
	links map[int]*link
}

// Run replicates until ctx ends.
func (s *Syncer) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	for {
		changed := s.Store.Changed()
		for _, l := range s.update(ctx) {
			running.Go(l.run)
			running.Go(l.report)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

// update ends the links that the replica no longer wants, and returns new ones.
func (s *Syncer) update(ctx context.Context) (added []*link) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.links
	s.links = map[int]*link{}
	for _, c := range s.Store.State().On(s.Host) {
		if c.HA.Standby == "" {
			continue
		}
		l := old[c.ID]
		if l != nil && l.serves(c) {
			delete(old, c.ID)
		} else {
			l = newLink(ctx, s, c)
			added = append(added, l)
		}
		s.links[c.ID] = l
		if l.container.Swap(c) != c {
			l.wakeSender.Ring()
			l.wakeReporter.Ring()
		}
	}
	for _, l := range old {
		l.cancel()
	}
	return added
}

func (s *Syncer) link(id int) *link {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.links[id]
}

// syncAllTimeout limits SyncAll. The standbys' hosts may be shutting down too.
const syncAllTimeout = 30 * time.Second

// SyncAll calls SyncNow for all containers of this host whose standby could take over. The error names those that
// failed.
func (s *Syncer) SyncAll(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, syncAllTimeout)
	defer cancel()
	var all sync.WaitGroup
	owned := s.Store.State().On(s.Host)
	failed := make([]string, len(owned))
	for i, c := range owned {
		if !c.HA.Leased() { // a lost copy may reappear
			continue
		}
		all.Go(func() {
			if err := s.SyncNow(ctx, c.ID); err != nil {
				s.Log.Warn("failed to send the last sync of a container", "container", c.ID, "standby", c.HA.Standby,
					"error", err)
				failed[i] = fmt.Sprintf("%s (%v)", c.Name, err)
			}
		})
	}
	all.Wait()
	failed = slices.DeleteFunc(failed, func(text string) bool { return text == "" })
	if len(failed) > 0 {
		return fmt.Errorf("the last sync failed for %s", strings.Join(failed, ", "))
	}
	return nil
}

// SyncForFailover is SyncNow for a failover to which this host gives way. Skipped means that the container does not run
// and that its data is missing, outdated or damaged, so the standby has the newest complete copy.
func (s *Syncer) SyncForFailover(ctx context.Context, id int) (skipped bool, err error) {
	err = s.SyncNow(ctx, id)
	if status, failed := s.Inspector.Status(id); unusable(err) && failed == nil && !status.Running {
		s.Log.Warn("skipped the last sync of a failover", "container", id, "reason", err)
		return true, nil
	}
	return false, err
}

// syncNowTries is the number of failed sessions after which SyncNow gives up.
const syncNowTries = 3

// SyncNow returns when the standby has everything that a container of this host wrote before the call. The container
// may be running, stopped or frozen by its fence.
func (s *Syncer) SyncNow(ctx context.Context, id int) error {
	l := s.link(id)
	asked := time.Now()
	if l == nil {
		return fmt.Errorf("%s does not replicate container %d", s.Host, id)
	}
	first, _ := l.progress.get()
	for {
		p, changed := l.progress.get()
		switch {
		case p.usable && !p.syncedAt.Before(asked):
			return nil
		case p.failures > first.failures && p.unusable != nil:
			return p.unusable
		case p.failures >= first.failures+syncNowTries:
			return fmt.Errorf("failed to sync container %d to %s: %s", id, l.standby, p.problem)
		}
		l.urgent.Store(true)
		l.wakeSender.Ring()
		select {
		case <-changed:
		case <-l.ctx.Done():
			return fmt.Errorf("the owner or the standby of container %d changed during the sync", id)
		case <-ctx.Done():
			return fmt.Errorf("failed to sync container %d to %s: %w", id, l.standby, ctx.Err())
		}
	}
}
