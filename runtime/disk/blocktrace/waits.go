package blocktrace

import (
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// waitInterval is the resolution of WatchWaits.
const waitInterval = 5 * time.Millisecond

// WatchWaits watches block devices until stop is called (idempotent). Stop returns the longest time for which one of
// them had requests and completed none. A device that cannot be read counts as idle.
func WatchWaits(devices ...uint64) (stop func() time.Duration) {
	done := make(chan struct{})
	result := make(chan time.Duration)
	go func() {
		var longest time.Duration
		queues := make([]queue, len(devices))
		stats := make([]*os.File, len(devices))
		for i, device := range devices {
			stats[i], _ = os.Open(Sysfs(device) + "stat") // without it, no request seems to wait
			defer stats[i].Close()
		}
		for {
			for i, stat := range stats {
				longest = max(longest, queues[i].waited(stat))
			}
			select {
			case <-done:
				result <- longest
				return
			case <-time.After(wait.Aligned(waitInterval)):
			}
		}
	}()
	return sync.OnceValue(func() time.Duration { close(done); return <-result })
}

// queue is what WatchWaits has seen of a device.
type queue struct {
	completed int64     // requests
	since     time.Time // when it had that count and a pending request for the first time; zero if it has none
}

// waited reads the counters of the device, and returns for how long its pending requests have waited at least.
func (q *queue) waited(stat *os.File) time.Duration {
	began := time.Now()
	var text [512]byte
	n, _ := stat.ReadAt(text[:], 0) // it always ends with io.EOF
	var reads, writes, pending, other int64
	_, _ = fmt.Sscan(string(text[:n]), &reads, &other, &other, &other, &writes, &other, &other, &other, &pending)
	switch {
	case pending == 0:
		*q = queue{}
	case q.since.IsZero() || q.completed != reads+writes:
		*q = queue{reads + writes, time.Now()}
	default:
		return began.Sub(q.since)
	}
	return 0
}
