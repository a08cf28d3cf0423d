package monitor

import (
	"testing"
	"time"
)

func TestGrowth(t *testing.T) {
	const mib = 1 << 20
	for name, c := range map[string]struct {
		used        []int64 // MiB, one a second
		limit, want int64
	}{
		"steady":         {[]int64{10, 10, 30, 50, 75}, 1000, 20},
		"too short":      {[]int64{10, 30, 50}, 1000, 0},
		"a single step":  {[]int64{10, 10, 200, 400}, 1000, 0},
		"it has stopped": {[]int64{10, 30, 50, 70, 70}, 1000, 0},
		"it shrinks":     {[]int64{70, 50, 30, 10}, 1000, 0},
		"near its limit": {[]int64{10, 30, 50, 70}, 100, 3},
		"without limit":  {[]int64{10, 30, 50, 70}, 0, 20},
	} {
		var h history
		for i, used := range c.used {
			sample := memorySample{at: time.Unix(int64(i), 0)}
			sample.Used = used * mib
			h.add(sample)
		}
		if got := h.memory(c.limit * mib).Growth; got != c.want*mib {
			t.Errorf("%s: the growth is %d bytes per second, want %d MiB", name, got, c.want)
		}
	}
}
