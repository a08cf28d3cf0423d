package monitor

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
	"github.com/vzcluster/vzcluster/scheduler"
)

// spaceInterval is the least time between two measurements of all disks.
const spaceInterval = time.Minute

// SpaceGauge measures the disk space of this host's containers, whether they run or not. It has a goroutine of its own,
// so that a slow disk delays no report of memory. Set all exported fields.
type SpaceGauge struct {
	Host     string
	Store    Replica
	Disks    worker.DiskStats
	SavedDir func(id int) string
	// Bell rings after each measurement.
	Bell wait.Bell

	measuring sync.Mutex // guards this group
	host      *cluster.Host
	members   []member
	known     map[member]runtime.Occupancy
	expires   time.Time // of known

	mu      sync.Mutex
	reading SpaceReading
}

// SpaceReading is the disk space of this host's containers at one time. Its map must not be changed.
type SpaceReading struct {
	At         time.Time
	Fill       scheduler.Fill
	Containers map[int]int64 // bytes
}

// Run measures until ctx is done.
func (g *SpaceGauge) Run(ctx context.Context) error {
	for {
		changed := g.Store.Changed()
		g.Measure(time.Now())
		select {
		case <-changed:
		case <-time.After(wait.Aligned(spaceInterval)):
		case <-ctx.Done():
		}
		if wait.Sleep(ctx, wait.Aligned(pollInterval)) != nil {
			return nil
		}
	}
}

// Reading returns the latest reading. It is zero before the first.
func (g *SpaceGauge) Reading() SpaceReading {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.reading
}

// Refresh measures all containers.
func (g *SpaceGauge) Refresh() {
	g.measuring.Lock()
	g.expires = time.Time{}
	g.measuring.Unlock()
	g.Measure(time.Now())
}

// Measure measures the containers that have arrived or changed their state, and now and then all others.
func (g *SpaceGauge) Measure(now time.Time) {
	g.measuring.Lock()
	defer g.measuring.Unlock()
	s := g.Store.State()
	host := s.Host(g.Host)
	containers := s.On(g.Host)
	members := membersOf(containers)
	expired := !now.Before(g.expires)
	unchanged := host == g.host && slices.Equal(members, g.members)
	current := unchanged && !expired
	if host == nil || current {
		return
	}
	free, err := g.Disks.FreeSpace()
	if err != nil {
		return
	}
	g.host = host
	g.members = members

	start := time.Now()
	known := map[member]runtime.Occupancy{}
	used := map[int]int64{}
	counted := map[string]bool{}
	var total runtime.Occupancy
	for i, m := range members {
		volumes := claimVolumes(containers[i], counted)
		space, cached := g.known[m]
		if expired || !cached {
			space = g.Disks.Occupancy(m.id, volumes, g.SavedDir(m.id))
		}
		known[m] = space
		used[m.id] = space.Used
		total.Used += space.Used
		total.Reserved += space.Reserved
	}
	g.known = known
	if expired {
		g.expires = now.Add(max(spaceInterval-time.Second, 5*samplePause*time.Since(start)))
	}

	size := min(host.Capacity.Disk-host.Reserve.Disk, total.Used+total.Reserved+free)
	g.mu.Lock()
	g.reading = SpaceReading{At: now, Fill: scheduler.Fill{Size: max(size, 1), Used: total.Used}, Containers: used}
	g.mu.Unlock()
	g.Bell.Ring()
}

// claimVolumes returns the volumes of c that no other container has counted yet, and marks them as counted.
func claimVolumes(c *cluster.Container, counted map[string]bool) []string {
	volumes := slices.DeleteFunc(c.ReplicatedVolumes(), func(name string) bool { return counted[name] })
	for _, name := range volumes {
		counted[name] = true
	}
	return volumes
}
