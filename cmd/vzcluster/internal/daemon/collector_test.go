package daemon

import (
	"math"
	"runtime"
	"runtime/debug"
	"testing"
	"time"
)

func TestMemoryLimitFollowsTheLiveHeap(t *testing.T) {
	t.Cleanup(func() {
		debug.SetMemoryLimit(math.MaxInt64)
		debug.SetGCPercent(100)
	})
	const size = 64 << 20
	tuneCollector(t.Context(), size/2)
	waitForLimit := func(what string, met func(limit int64) bool) {
		t.Helper()
		for end := time.Now().Add(time.Minute); !met(debug.SetMemoryLimit(-1)); runtime.GC() {
			if time.Now().After(end) {
				t.Fatalf("the limit does not %s: it is %d", what, debug.SetMemoryLimit(-1))
			}
		}
	}
	state := make([]byte, size)
	waitForLimit("grow", func(limit int64) bool { return limit >= 2*size })
	runtime.KeepAlive(state)
	waitForLimit("shrink", func(limit int64) bool { return limit < size })
}

func TestGarbageDoesNotMultiplyTheBudgetOfAContainer(t *testing.T) {
	for liveMiB, want := range map[int64]int{0: gcPercent, 8: gcPercent, 24: 100, 48: 50, 1000: 96} {
		if got := garbagePercent(liveMiB << 20); got != want {
			t.Errorf("%d MiB: got %d, want %d", liveMiB, got, want)
		}
	}
}
