package monitor

import "time"

const (
	leastRereads = 256 << 10        // bytes per second; a rotating disk may deliver little more in random reads
	rereadTime   = 15 * time.Second // how long a container must read files again
	rereadPause  = 30 * time.Second // a longer pause ends that
	// rememberedSizes is about how many times the size of its memory the kernel remembers of the dropped pages.
	rememberedSizes = 8
)

// rereads finds a container that reads its files again and again because its host takes its caches away.
type rereads struct {
	since, last       time.Time // zero if it does not read files again
	refaulted, active int64     // bytes since then
}

// add takes the step between two samples. A step in which the container has hit a limit of its own does not count.
func (r *rereads) add(from, to memorySample) {
	refaulted := to.Refaulted - from.Refaulted
	rate := refaulted * 1000 / to.at.Sub(from.at).Milliseconds()
	if to.at.Sub(r.last) > rereadPause {
		*r = rereads{}
	}
	if rate < leastRereads || to.LimitHits != from.LimitHits {
		return
	}
	if r.since.IsZero() {
		r.since = to.at
	}
	r.last = to.at
	r.refaulted += refaulted
	r.active += min(to.Reactivated-from.Reactivated, refaulted)
}

// lasting reports whether the container needs more than the cache that it has. A single pass over files that were once
// cached, such as a backup, does not count: its pages were dropped long ago, and it reads no more than the disk holds.
func (r *rereads) lasting(cache, disk int64) bool {
	repeated := r.active > cache/2 || r.refaulted > disk
	return repeated && r.last.Sub(r.since) >= rereadTime
}

// workingSet estimates the memory of a container that Rereads, and is 0 for others. The kernel does not tell how much
// cache is missing. If half as much again is too little, the next estimate is higher.
func (m ContainerMemory) workingSet() int64 {
	if !m.Rereads {
		return 0
	}
	return m.Used + m.Cache + m.Cache/2
}
