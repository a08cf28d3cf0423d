package replica

import (
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

// scrubStripes is the number of parts in which a disk is scrubbed. Stripe i has every region whose index modulo that
// number is i, so the stripes have about equal amounts of data. A sync waits for one stripe: 256 MiB of each TiB.
const scrubStripes = 4096

// scrub is a run of stripes that a session compares by checksums, although the change maps show no difference. It finds
// and repairs what the hardware has done to a standby copy. The stripes are numbered on without end.
type scrub struct{ first, end int64 }

// stripeAt returns the number of the stripe that is next at a time, if all take one period. It follows from the clock,
// so a scrub continues after restarts and migrations. The CTID spreads the containers over time. A period of zero
// switches scrubs off.
func stripeAt(now time.Time, period time.Duration, id int) int64 {
	step := int64(period / scrubStripes)
	if step <= 0 {
		return 0
	}
	const phases = 64
	return (now.UnixNano() + step/phases*int64(id%phases)) / step
}

// maxScrub is the most stripes that one session compares. More are due after an outage, or after a step of the clock.
const maxScrub = scrubStripes / 64

// scrubBetween returns the stripes to compare, given two results of stripeAt.
func scrubBetween(done, now int64) scrub { return scrub{first: max(done, now-maxScrub), end: now} }

// extents returns the parts of a disk with a size in bytes.
func (s scrub) extents(size int64) (parts runtime.Extents) {
	const round = scrubStripes * runtime.RegionSize
	for stripe := s.first; stripe < s.end; stripe++ {
		for start := stripe % scrubStripes * runtime.RegionSize; start < size; start += round {
			parts = append(parts, runtime.Extent{Start: start, End: min(start+runtime.RegionSize, size)})
		}
	}
	return parts.Merged()
}

// touches reports whether it has a part of one of the disks with these sizes.
func (s scrub) touches(sizes []int64) bool { return len(s.extents(slices.Max(sizes))) > 0 }
