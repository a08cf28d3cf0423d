package replica

import (
	"slices"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

func TestScrubCoversADiskOnceInEachPeriod(t *testing.T) {
	const period = 30 * 24 * time.Hour
	for _, size := range []int64{16 << 20, 5<<30 + 1<<20, 64 << 30} {
		start := time.Unix(1_800_000_000, 0)
		done := stripeAt(start, period, 101)
		var all runtime.Extents
		for passed := time.Duration(0); passed <= period; passed += time.Minute {
			due := scrubBetween(done, stripeAt(start.Add(passed), period, 101))
			parts := due.extents(size)
			if parts.Length() > size/scrubStripes+runtime.RegionSize || due.touches([]int64{size}) != (parts != nil) {
				t.Fatalf("%+v has %d of %d bytes", due, parts.Length(), size)
			}
			all = append(all, parts...)
			done = due.end
		}
		if all.Length() != size || !slices.Equal(all.Merged(), runtime.Extents{{End: size}}) {
			t.Errorf("of %d bytes, %d were compared, in %d parts", size, all.Length(), len(all.Merged()))
		}
	}
}

func TestScrubIsBounded(t *testing.T) {
	const size = 64 << 30
	now := time.Unix(1_800_000_000, 0)
	for name, tt := range map[string]struct {
		period, passed time.Duration
		want           int64
	}{
		"switched off":         {0, time.Hour, 0},
		"the clock steps back": {time.Hour, -time.Hour, 0},
		"after an outage":      {time.Hour, 48 * time.Hour, size / 64},
	} {
		due := scrubBetween(stripeAt(now, tt.period, 101), stripeAt(now.Add(tt.passed), tt.period, 101))
		if got := due.extents(size).Length(); got != tt.want {
			t.Errorf("%s: %d bytes are due, want %d", name, got, tt.want)
		}
	}
}
