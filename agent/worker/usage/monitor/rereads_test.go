package monitor

import (
	"testing"
	"time"
)

func TestRereads(t *testing.T) {
	const mib = 1 << 20
	for name, c := range map[string]struct {
		refaulted, reactivated, hits int64 // per second; the first two in MiB
		reading, after               int   // seconds
		want                         bool
	}{
		"a working set that almost fits": {20, 20, 0, 30, 0, true},
		"a scan that repeats":            {100, 0, 0, 30, 0, true},
		"its own limit":                  {100, 100, 5, 30, 0, false},
		"a single pass":                  {30, 1, 0, 30, 0, false},
		"a burst":                        {500, 500, 0, 5, 0, false},
		"it has stopped":                 {100, 100, 0, 30, 40, false},
	} {
		var h history
		for second := range c.reading + c.after {
			sample := memorySample{at: time.Unix(int64(second), 0)}
			read := int64(min(second, c.reading))
			sample.Refaulted = read * c.refaulted * mib
			sample.Reactivated = read * c.reactivated * mib
			sample.LimitHits = read * c.hits
			h.add(sample)
		}
		if got := h.rereads.lasting(200*mib, 1000*mib); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestRiseIsNoticedAtOnce(t *testing.T) {
	var h history
	for second, step := range []struct {
		used    int64 // MiB
		growing bool
	}{{100, true}, {100, true}, {100, false}, {100, false}, {400, true}} {
		sample := memorySample{at: time.Unix(int64(second), 0)}
		sample.Used = step.used << 20
		h.add(sample)
		if m := h.memory(0); m.Growing != step.growing || m.Mean > 100<<20 {
			t.Errorf("in second %d the memory is %+v", second, m)
		}
	}
}
