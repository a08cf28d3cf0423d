package scheduler

import (
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Fill says how much of a host's memory or disk space its containers really use. The zero value means unknown.
type Fill struct {
	// Size is the most that the containers can use, in bytes and without overcommit. It is lower than the capacity if
	// other programs take a part of that.
	Size int64 `json:"size"`
	// Used is in bytes. For memory, it omits the caches that the kernel can drop.
	Used int64 `json:"used"`
	// Growth is in bytes per second, over the last seconds. It is 0 if the use falls, and for disk space.
	Growth int64 `json:"growth,omitempty"`
}

// Levels of a Fill, in percent of its size. The gaps between them keep containers from moving back and forth.
const (
	// RelievedPercent is the level to which relief empties a host.
	RelievedPercent = 80
	// FullPercent is the level up to which placements, plans and relief fill overcommitted memory.
	FullPercent = 85
	// ShortPercent is the level above which a host is short.
	ShortPercent = 90
)

// Lookahead is how long a growth is expected to last. It is about the time that a migration needs.
const Lookahead = 10 * time.Second

// Percent returns the used share, or 0 if it is unknown.
func (f Fill) Percent() int {
	if f.Size <= 0 {
		return 0
	}
	return int(f.Used * 100 / f.Size)
}

// Short reports whether more than ShortPercent is in use.
func (f Fill) Short() bool { return f.Size > 0 && f.Used > f.level(ShortPercent) }

// Soon returns the Fill that is expected after Lookahead.
func (f Fill) Soon() Fill {
	return Fill{Size: f.Size, Used: f.Used + f.Growth*int64(Lookahead/time.Second)}
}

// String describes the use, such as "92% (940M of 1G)".
func (f Fill) String() string {
	return fmt.Sprintf("%d%% (%s of %s)", f.Percent(), cluster.Bytes(f.Used), cluster.Bytes(f.Size))
}

func (f Fill) level(percent int64) int64 { return f.Size * percent / 100 }

// with returns the Fill with more bytes in use.
func (f Fill) with(bytes int64) Fill {
	f.Used += bytes
	return f
}

// orUnlimited replaces an unknown Fill by one that nothing can fill.
func (f Fill) orUnlimited() Fill {
	if f.Size <= 0 {
		return Fill{Size: cluster.Unlimited}
	}
	return f
}

// setFill enters the measured memory and disk space of a host as two more resources, so that every algorithm obeys
// them.
func (m *Model) setFill(h int, v HostView) {
	memory := v.Memory.with(v.Arriving).orUnlimited()
	disk := v.Disk.orUnlimited()
	m.headroom[h] = 0
	if m.policy.OvercommitsMemory() {
		m.headroom[h] = memory.Size - memory.level(FullPercent)
	}
	m.capacity[h].UsedRAM = memory.Size
	m.capacity[h].UsedDisk = disk.Size
	m.free[h].UsedRAM = max(memory.Size-memory.Used, 0) - m.headroom[h]
	m.free[h].UsedDisk = max(disk.Size-disk.Used, 0)
}

// lendHeadroom lets decisions fill the memory of the hosts completely, until the caller calls the result. That is for
// requests that have no better choice.
func (m *Model) lendHeadroom() (restore func()) {
	lent := m.headroom
	m.headroom = make([]int64, len(lent))
	for h, bytes := range lent {
		m.free[h].UsedRAM += bytes
	}
	return func() {
		m.headroom = lent
		for h, bytes := range lent {
			m.free[h].UsedRAM -= bytes
		}
	}
}

// freeShare returns the free fraction of the scarcest resource of a host that has this free capacity.
func (m *Model) freeShare(h int, free cluster.Resources) (share float64, scarcest string) {
	free.UsedRAM += m.headroom[h]
	return freeShare(free, m.capacity[h])
}

// crowding returns the used share of a host's overcommitted memory above idleShare. A placement subtracts it from the
// score, because the reservations of such a host say little.
func (m *Model) crowding(h int) float64 {
	size := m.capacity[h].UsedRAM
	if size <= 0 || !m.policy.OvercommitsMemory() {
		return 0
	}
	used := size - m.free[h].UsedRAM - m.headroom[h]
	return max(float64(used)/float64(size)-idleShare, 0)
}

// withUse adds the memory and disk space that a container uses to what it reserves.
func withUse(need cluster.Resources, use Use) cluster.Resources {
	need.UsedRAM = use.Memory
	need.UsedDisk = use.Disk
	return need
}

// addedTo returns what the item takes from the free capacity of a host. Its standby has a reservation there, but uses
// no memory.
func (it *Item) addedTo(host int) cluster.Resources {
	if it.hasStandbyOn(host) {
		return cluster.Resources{UsedRAM: it.Need.UsedRAM}
	}
	return it.Need
}
