package timeline

import (
	"context"
	"time"

	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// HostWatcher is the leader's duty that records when hosts go down and come up. Each term needs a new one.
type HostWatcher struct {
	Store *store.Store
	Peers *peer.Client
	// Grace is the time that gossip gets to see a host, after the start of the term or after the host has joined.
	Grace time.Duration

	watched map[string]time.Time // since when
}

// Tick records each host whose condition differs from the recorded one. A parked host is off on purpose.
func (hw *HostWatcher) Tick(ctx context.Context, now time.Time) error {
	s := hw.Store.State()
	before := hw.watched
	hw.watched = map[string]time.Time{}
	var reports []state.ReportCondition
	for _, h := range s.Hosts() {
		if !h.State.Awake() {
			continue
		}
		since, known := before[h.Name]
		if !known {
			since = now
		}
		hw.watched[h.Name] = since
		report := state.ReportCondition{Host: h.Name, Condition: cluster.TypeHostUp, Why: hw.Peers.Fault(h.Name).Reason}
		switch {
		case !hw.Peers.Alive(h.Name):
			report.Condition = cluster.TypeHostDown
		case report.Why != "":
			report.Condition = cluster.TypeHostUnhealthy
		}
		if report.Condition != s.Timeline().Condition(h.Name) && now.Sub(since) >= hw.Grace {
			reports = append(reports, report)
		}
	}
	if len(reports) == 0 || hw.Store.DiskFull() {
		return nil
	}
	for _, report := range reports {
		if _, err := hw.Store.Commit(ctx, report); err != nil {
			return err
		}
	}
	return nil
}
