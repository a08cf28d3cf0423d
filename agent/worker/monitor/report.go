package monitor

import (
	"context"
	"maps"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/scheduler"
)

// Usage is only a hint. It is not stored in the raft log, so hosts send a new leader a full report.
const (
	fullReportInterval = 5 * time.Minute // between reports that include unchanged containers
	reportInterval     = time.Minute     // longest time between reports of the host's pressure
)

// lastReport holds what this host last sent to the leader.
type lastReport struct {
	leader         string
	lastFull, last time.Time
	uses           map[int]scheduler.Use
	pressure       *runtime.Pressure // latest reading, taken at read
	readAt         time.Time
}

// Report sends the leader the usage that changed since the previous report. It is not safe for concurrent use.
func (ut *UsageTracker) Report(ctx context.Context, now time.Time) {
	leader, _ := ut.Store.Leader()
	if leader == "" {
		return
	}
	if leader != ut.reported.leader || now.Sub(ut.reported.lastFull) >= fullReportInterval {
		ut.reported.leader = leader
		ut.reported.lastFull = now
		ut.reported.uses = map[int]scheduler.Use{}
	}
	r := peer.UsageReport{Uses: map[int]scheduler.Use{}}
	ut.mu.Lock()
	for id, t := range ut.tracks {
		if use := scheduler.UseOf(t.Track); id != hostTrack && t.left.IsZero() && differs(ut.reported.uses, id, use) {
			r.Uses[id] = use
		}
	}
	ut.mu.Unlock()
	if len(r.Uses) == 0 && now.Sub(ut.reported.last) < reportInterval {
		return
	}
	r.Pressure = ut.pressure(now)
	ctx, cancel := context.WithTimeout(ctx, peer.DialTimeout)
	defer cancel()
	if err := ut.Peers.Call(ctx, leader, api.RoutePeerUsageReport, r, nil); err != nil {
		ut.reported.leader = "" // forces a full report
		ut.Log.Debug("failed to report usage to the leader", "leader", leader, "error", err)
		return
	}
	ut.reported.last = now
	maps.Copy(ut.reported.uses, r.Uses)
}

// differs reports whether the usage changed enough to be reported.
func differs(reported map[int]scheduler.Use, id int, now scheduler.Use) bool {
	was, known := reported[id]
	changed := func(a, b, threshold int64) bool { return max(a-b, b-a) > max(threshold, max(a, b)/10) }
	cpuChanged := changed(was.Mean, now.Mean, 20) || changed(was.Steady, now.Steady, 20) ||
		changed(was.Peak, now.Peak, 20) || changed(was.Recent, now.Recent, 20)
	return !known || cpuChanged || was.Demand != now.Demand || changed(was.PeakRAM, now.PeakRAM, 16<<20)
}

// pressure returns the share of time that tasks on this host were stalled since the previous call.
func (ut *UsageTracker) pressure(now time.Time) *api.Pressure {
	was := ut.reported.pressure
	before := ut.reported.readAt
	ut.reported.pressure = ut.Stats.Pressure()
	ut.reported.readAt = now
	return api.PressureOver(now.Sub(before), (*api.StallTime)(was), (*api.StallTime)(ut.reported.pressure))
}
