package monitor

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
	"github.com/vzcluster/vzcluster/scheduler"
)

const (
	pollInterval = 500 * time.Millisecond // between readings of the host's total while memory is overcommitted
	calmInterval = 15 * time.Second       // between readings of the containers while nothing changes
)

// Replica is the part of store.Store that tells which containers this host has.
type Replica interface {
	State() *state.State
	Changed() <-chan struct{}
}

// Reading is the memory of this host's containers at one time. Its map must not be changed.
type Reading struct {
	At time.Time
	// Fill omits the copies of containers that another host owns. They arrive or have left, and take Transit bytes.
	Fill    scheduler.Fill
	Transit int64
	// Needed is the cache that Fill counts as used. That is all of it while a container Rereads, and otherwise none.
	Needed int64
	// Available, OnMachine and Refaulted are those of runtime.HostMemory.
	Available, OnMachine, Refaulted int64
	Containers                      map[int]ContainerMemory // those that this host owns and that have a cgroup
	Sampled                         time.Time               // when Containers was read
}

// Held returns the memory of all containers that the kernel cannot drop, including the copies in transit.
func (r Reading) Held() int64 { return r.Fill.Used - r.Needed + r.Transit }

// UsedBy returns the part of Fill that a container uses.
func (r Reading) UsedBy(id int) int64 {
	c := r.Containers[id]
	if r.Needed > 0 {
		return c.Used + c.Cache
	}
	return c.Used
}

// neededCache returns the value of Needed. The kernel shares the cache among all containers, so a lack of it is not
// limited to those that notice it.
func neededCache(containers map[int]ContainerMemory) (bytes int64) {
	lacking := false
	for _, c := range containers {
		bytes += c.Cache
		lacking = lacking || c.Rereads
	}
	if !lacking {
		return 0
	}
	return bytes
}

// Gauge measures the memory of this host's containers. It polls their total, and reads the single containers only if
// the total changes or is high. Set all exported fields.
type Gauge struct {
	Host   string
	Store  Replica
	Reader *Reader
	// Bells ring after each reading.
	Bells []wait.Bell

	measuring sync.Mutex // guards this group
	state     *state.State
	members   []member
	foreign   []int // the containers in transit
	histories map[int]*history
	passed    scheduler.Fill // when the containers were last read
	nextPass  time.Time      // the earliest time to read them again
	unsettled bool           // the containers or their memory have changed since then

	mu      sync.Mutex
	reading Reading
}

// member is a container of this host. It changes whenever the container's processes or disks may have come or gone.
type member struct {
	id         int
	state      cluster.ContainerState
	generation uint64
}

func membersOf(containers []*cluster.Container) []member {
	members := make([]member, len(containers))
	for i, c := range containers {
		members[i] = member{c.ID, c.State, c.Generation}
	}
	return members
}

// Run measures until ctx is done.
func (g *Gauge) Run(ctx context.Context) error {
	for {
		changed := g.Store.Changed()
		if watch := g.Measure(time.Now()); !watch {
			select {
			case <-changed:
			case <-time.After(wait.Aligned(calmInterval)):
			case <-ctx.Done():
			}
		}
		if wait.Sleep(ctx, wait.Aligned(pollInterval)) != nil {
			return nil
		}
	}
}

// Reading returns the latest reading. It is zero before the first.
func (g *Gauge) Reading() Reading {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.reading
}

// Refresh takes a reading that includes the single containers.
func (g *Gauge) Refresh() {
	g.measuring.Lock()
	defer g.measuring.Unlock()
	g.nextPass = time.Time{}
	g.unsettled = true
	g.measure(time.Now())
}

// Measure takes a reading, and reports whether the next one is due soon.
func (g *Gauge) Measure(now time.Time) (watch bool) {
	g.measuring.Lock()
	defer g.measuring.Unlock()
	return g.measure(now)
}

func (g *Gauge) measure(now time.Time) (watch bool) {
	s := g.Store.State()
	host := s.Host(g.Host)
	if host == nil {
		return false
	}
	g.follow(s)
	transit := g.transit()
	total, err := g.Reader.Memory.HostMemory()
	if err != nil {
		return false
	}

	r := g.Reading()
	r.At = now
	r.Available = total.Available
	r.OnMachine = total.OnMachine
	r.Refaulted = total.Refaulted
	r.Transit = min(max(transit, g.transit()), total.Used) // a copy may be growing or vanishing
	r.Fill.Used = total.Used - r.Transit
	r.Fill.Size = max(min(host.Capacity.RAM-host.Reserve.RAM, total.Used+total.Available), 1)
	if g.passDue(r.Fill, now) {
		r.Sampled = now
		r.Containers, r.Fill.Growth = g.pass(s, r.Fill.Size, now)
		r.Needed = neededCache(r.Containers)
		g.passed = r.Fill
	}
	r.Needed = min(r.Needed, max(r.Fill.Size-r.Fill.Used, 0))
	r.Fill.Used += r.Needed

	g.mu.Lock()
	g.reading = r
	g.mu.Unlock()
	for _, bell := range g.Bells {
		bell.Ring()
	}
	return s.Policy().OvercommitsMemory() || g.unsettled || len(g.foreign) > 0
}

// follow notes the containers that have come and gone, and those in transit.
func (g *Gauge) follow(s *state.State) {
	if s == g.state {
		return
	}
	g.state = s
	if members := membersOf(s.On(g.Host)); !slices.Equal(members, g.members) {
		g.members = members
		g.unsettled = true
	}

	g.foreign = nil
	for _, op := range s.Operations() {
		involved := op.From == g.Host || op.To == g.Host
		if op.Kind != cluster.OpMigrate || op.Final() || !involved {
			continue
		}
		if c := s.Container(op.Container); c != nil && c.Host != g.Host {
			g.foreign = append(g.foreign, c.ID)
		}
	}
}

// transit returns the memory of the containers that migrate to this host, and of those that have just left it.
func (g *Gauge) transit() (bytes int64) {
	for _, id := range g.foreign {
		use, _ := g.Reader.Memory.Memory(id) // it may have no cgroup yet, or no longer
		bytes += use.Used
	}
	return bytes
}

// passDue reports whether the single containers must be read.
func (g *Gauge) passDue(fill scheduler.Fill, now time.Time) bool {
	if now.Before(g.nextPass) {
		return false
	}
	moved := distance(fill.Used, g.passed.Used) >= fill.Size/100 || distance(fill.Size, g.passed.Size) >= fill.Size/100
	tight := fill.Growth > 0 || fill.Short() || g.passed.Short()
	stale := now.Sub(g.Reading().Sampled) >= calmInterval
	return g.unsettled || moved || tight || stale
}

// pass reads the containers, and returns their memory and the sum of their growth.
func (g *Gauge) pass(s *state.State, size int64, now time.Time) (all map[int]ContainerMemory, growth int64) {
	start := time.Now()
	all = map[int]ContainerMemory{}
	histories := map[int]*history{}
	g.unsettled = false
	for _, c := range s.On(g.Host) {
		use, err := g.Reader.memory(c, now)
		if err != nil {
			continue // it does not run
		}
		h := g.histories[c.ID]
		if h == nil || h.run != use.run {
			h = &history{run: use.run}
		}
		h.add(memorySample{MemoryUse: use.value, at: now, cpu: use.cpu})

		memory := h.memory(c.Limits.RAM)
		disk := cmp.Or(c.Limits.Disk, rememberedSizes*size)
		memory.Rereads = h.rereads.lasting(memory.Cache, disk)
		histories[c.ID] = h
		all[c.ID] = memory
		growth += memory.Growth
		g.unsettled = g.unsettled || memory.Rate >= leastGrowth || memory.Rereads
	}
	g.histories = histories
	pause := samplePause * time.Since(start)
	if g.unsettled {
		pause = min(pause, max(time.Second, pause/5)) // a throttle and a migration need current figures
	}
	g.nextPass = now.Add(min(pause, calmInterval))
	return all, growth
}

func distance(a, b int64) int64 { return max(a-b, b-a) }
