package blockcopy

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestBrakeLimitsItsPauses(t *testing.T) {
	for name, test := range map[string]struct {
		lasts, round time.Duration
		stalled      bool
		longest      time.Duration
		most         int
	}{
		"a pass that ends soon":    {lasts: firstDelay / 2},
		"busy writers":             {lasts: 9 * time.Second, longest: shortPause, most: 100},
		"writers that keep up":     {lasts: 18 * time.Second, round: time.Second, longest: longPause, most: 150},
		"rounds that take so long": {lasts: 18 * time.Second, round: 2 * longPause, longest: shortPause, most: 200},
		"a stalled receiver":       {lasts: time.Minute, stalled: true, longest: shortPause, most: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := &brake{budget: 5 * time.Second, progress: new(atomic.Int64)}
			b.pause = func(ctx context.Context, wait func(context.Context)) (time.Duration, error) {
				start := time.Now()
				if wait(ctx); !test.stalled {
					b.progress.Add(1)
				}
				return time.Since(start), nil
			}
			b.round.Store(int64(test.round))
			b.engage(t.Context())
			time.Sleep(test.lasts)
			if longest, pauses := b.release(); longest != test.longest || pauses > test.most {
				t.Errorf("%s: %d pauses of up to %v, want at most %d of up to %v", name, pauses, longest, test.most,
					test.longest)
			}
		})
	}
}
