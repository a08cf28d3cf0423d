package monitor

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/scheduler"
)

// Usage is not stored in the raft log, so hosts send a new leader a full report.
const (
	fullReportInterval = 5 * time.Minute        // between reports that include unchanged containers
	reportInterval     = time.Minute            // longest time between reports of the host's pressure
	shortInterval      = 900 * time.Millisecond // between reports while the host is short of memory
	pressureInterval   = 10 * time.Second       // shortest time over which the pressure is averaged
)

// lastReport holds what this host last sent to the leader.
type lastReport struct {
	mu             sync.Mutex
	leader         string
	lastFull, last time.Time
	uses           map[int]scheduler.Use
	memory, disk   scheduler.Fill
	usual          map[int]usualUse
	considered     [2]time.Time // of the readings of memory and space that the last call of report saw

	stalls   *runtime.Pressure // latest reading, taken at readAt
	readAt   time.Time
	pressure *api.Pressure
}

// usualUse caches the part of a container's use that follows from its track.
type usualUse struct {
	scheduler.Use
	created    time.Time
	generation uint64
}

// Report sends the leader the usage that has changed since the previous report.
func (ut *UsageTracker) Report(ctx context.Context, now time.Time) {
	ut.reported.mu.Lock()
	ut.reported.usual = nil
	ut.reported.mu.Unlock()
	ut.report(ctx, now)
}

// report is like Report, but uses the tracks as the last Report saw them.
func (ut *UsageTracker) report(ctx context.Context, now time.Time) {
	was := &ut.reported
	was.mu.Lock()
	defer was.mu.Unlock()
	leader, _ := ut.Store.Leader()
	if leader == "" {
		return
	}
	if leader != was.leader || now.Sub(was.lastFull) >= fullReportInterval {
		was.leader = leader
		was.lastFull = now
		was.last = time.Time{}
		was.uses = map[int]scheduler.Use{}
		was.usual = nil
	}

	memory := ut.Gauge.Reading()
	space := ut.Space.Reading()
	readings := [2]time.Time{memory.Sampled, space.At}
	if readings == was.considered && was.usual != nil {
		return
	}
	was.considered = readings
	uses := ut.uses(ctx, memory, space, now)
	r := peer.UsageReport{Uses: changedUses(was.uses, uses), Memory: memory.Fill, Disk: space.Fill}
	if !was.due(r, uses, now) {
		return
	}

	// The leader subtracts a container that has left from the total, even before this host knows of the commit.
	for _, c := range ut.Store.State().On(ut.Host) {
		if use, known := uses[c.ID]; known && c.Operation != "" {
			r.Uses[c.ID] = use
		}
	}
	r.Pressure = ut.pressure(now)
	ctx, cancel := context.WithTimeout(ctx, peer.DialTimeout)
	defer cancel()
	if err := ut.Peers.Call(ctx, leader, api.RoutePeerUsageReport, r, nil); err != nil {
		was.leader = "" // forces a full report
		ut.Log.Debug("failed to report usage to the leader", "leader", leader, "error", err)
		return
	}
	was.last = now
	was.memory = r.Memory
	was.disk = r.Disk
	maps.Copy(was.uses, r.Uses)
	maps.DeleteFunc(was.uses, func(id int, _ scheduler.Use) bool { _, here := uses[id]; return !here })
}

// uses returns the use of each container of this host. The caller holds the lock of ut.reported.
func (ut *UsageTracker) uses(
	ctx context.Context, memory Reading, space SpaceReading, now time.Time,
) map[int]scheduler.Use {
	uses := map[int]scheduler.Use{}
	usual := map[int]usualUse{}
	s := ut.Store.State()
	for _, c := range s.On(ut.Host) {
		if op := s.ActiveMigration(c.ID); op != nil && op.To == ut.Host {
			continue // its track is fetched after the migration's end, and it would count as idle until then
		}
		ut.fetchTrack(ctx, c, now)
		inMemory, runs := memory.Containers[c.ID]
		disk, measured := space.Containers[c.ID]
		unread := c.State == cluster.Running && !runs
		incomplete := unread || !measured
		if incomplete && arrived(c, now) {
			continue // the leader keeps the figures of the previous host
		}

		u, cached := ut.reported.usual[c.ID]
		if !cached || u.generation != c.Generation || !u.created.Equal(c.Created) {
			u = usualUse{Use: ut.usualUse(c), created: c.Created, generation: c.Generation}
		}
		usual[c.ID] = u
		u.Memory = memory.UsedBy(c.ID)
		u.Growth = inMemory.Growth
		u.Disk = disk
		uses[c.ID] = u.Use
	}
	ut.reported.usual = usual
	return uses
}

// arrived reports whether a migration has just brought c to its host.
func arrived(c *cluster.Container, now time.Time) bool {
	return len(previousHosts(c, now.Add(-reportInterval))) > 0
}

// usualUse evaluates the track of c.
func (ut *UsageTracker) usualUse(c *cluster.Container) scheduler.Use {
	ut.mu.Lock()
	defer ut.mu.Unlock()
	if t := ut.tracks[c.ID]; t != nil && t.Born.Equal(c.Created) {
		return scheduler.UseOf(t.Track)
	}
	return scheduler.Use{}
}

// due reports whether r is worth sending. uses has all containers of the host.
func (was *lastReport) due(r peer.UsageReport, uses map[int]scheduler.Use, now time.Time) bool {
	interval := reportInterval
	if r.Memory.Soon().Short() || was.memory.Soon().Short() {
		interval = shortInterval
	}
	someLeft := len(uses) < len(was.uses)
	fillChanged := shifted(was.memory.Soon(), r.Memory.Soon()) || shifted(was.disk, r.Disk)
	return len(r.Uses) > 0 || someLeft || fillChanged || now.Sub(was.last) >= interval
}

// shifted reports whether a fill has changed by two percent of its size, or has crossed the level of a shortage.
func shifted(was, now scheduler.Fill) bool {
	change := max(distance(was.Used, now.Used), distance(was.Size, now.Size))
	return change > now.Size/50 || was.Short() != now.Short()
}

// changedUses returns the uses that have changed enough to be reported.
func changedUses(reported, uses map[int]scheduler.Use) map[int]scheduler.Use {
	changed := map[int]scheduler.Use{}
	for id, use := range uses {
		if was, known := reported[id]; !known || differs(was, use) {
			changed[id] = use
		}
	}
	return changed
}

func differs(was, now scheduler.Use) bool {
	changed := func(a, b, threshold int64) bool { return distance(a, b) > max(threshold, max(a, b)/10) }
	cpuChanged := changed(was.Mean, now.Mean, 20) || changed(was.Steady, now.Steady, 20) ||
		changed(was.Peak, now.Peak, 20) || changed(was.Recent, now.Recent, 20)
	memoryChanged := distance(was.Memory, now.Memory) > max(2<<20, was.Memory/50) || changed(was.Growth, now.Growth, 0)
	historyChanged := was.Demand != now.Demand || changed(was.PeakRAM, now.PeakRAM, 16<<20)
	return cpuChanged || memoryChanged || historyChanged || changed(was.Disk, now.Disk, 1<<20)
}

// pressure returns the share of time that tasks on this host were stalled recently.
func (ut *UsageTracker) pressure(now time.Time) *api.Pressure {
	was := &ut.reported
	if elapsed := now.Sub(was.readAt); elapsed >= pressureInterval {
		stalls := ut.Reader.Stats.Pressure()
		was.pressure = api.PressureOver(elapsed, (*api.StallTime)(was.stalls), (*api.StallTime)(stalls))
		was.stalls = stalls
		was.readAt = now
	}
	return was.pressure
}
