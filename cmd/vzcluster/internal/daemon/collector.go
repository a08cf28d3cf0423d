package daemon

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// The agent of a small cluster has little long-lived memory, but a migration allocates a lot within a second. With the
// default settings, collecting and returning that memory took nearly a fifth of the agent's time, including during the
// downtime.
const (
	gcPercent        = 200
	leastMemoryLimit = 256 << 20 // bytes, soft
)

// tuneCollector keeps the soft memory limit at twice the live heap, but not below floor, until ctx is done. The state
// of a large cluster would exceed any fixed limit, and the garbage collector would then run all the time.
func tuneCollector(ctx context.Context, floor int64) {
	if ctx.Err() != nil {
		return
	}
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	debug.SetGCPercent(gcPercent)
	debug.SetMemoryLimit(max(floor, 2*int64(live[0].Value.Uint64())))
	runtime.AddCleanup(new(*int), func(struct{}) { tuneCollector(ctx, floor) }, struct{}{}) // after the next collection
}
