package daemon

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

// The agent of a small cluster has little long-lived memory, but a migration allocates a lot within a second. With the
// default settings, collecting and returning that memory took nearly a fifth of the agent's time, including during the
// downtime.
const (
	gcPercent        = 200
	leastMemoryLimit = 256 << 20 // bytes, soft
)

// maxGarbage keeps garbage from multiplying what the agent keeps for one container, which is up to budget.Memory.
const maxGarbage = 24 << 20 // bytes

// garbagePercent returns the GOGC for a live heap of some bytes. A heap beyond twice the budget is the state of a
// large cluster, and its garbage grows with it.
func garbagePercent(live int64) int {
	garbage := max(maxGarbage, live-2*budget.Memory+maxGarbage)
	return int(min(gcPercent, 100*garbage/max(live, 1)))
}

// tuneCollector keeps the soft memory limit at twice the live heap, but not below floor, until ctx is done. The state
// of a large cluster would exceed any fixed limit, and the garbage collector would then run all the time.
func tuneCollector(ctx context.Context, floor int64) {
	if ctx.Err() != nil {
		return
	}
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	bytes := int64(live[0].Value.Uint64())
	debug.SetGCPercent(garbagePercent(bytes))
	debug.SetMemoryLimit(max(floor, 2*bytes))
	runtime.AddCleanup(new(*int), func(struct{}) { tuneCollector(ctx, floor) }, struct{}{}) // after the next collection
}
