package procview

import (
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

// A container gets the same text of /proc/meminfo again within reuseTime, unless a limit has changed or its use of RAM
// differs by reuseBytes. The kernel's own counters in memory.stat lag by more than that.
const (
	reuseTime  = 100 * time.Millisecond
	reuseBytes = 1 << 20
)

// recentMeminfo holds the texts of /proc/meminfo that were generated since a time.
type recentMeminfo struct {
	mu    sync.Mutex
	since time.Time
	of    map[int]meminfoText // by CTID
}

type meminfoText struct {
	text      string
	ram, swap runtime.Memory // just before the text was generated
}

// text returns a container's recent text if that still fits its RAM and swap, and otherwise the result of generate.
func (r *recentMeminfo) text(id int, ram, swap runtime.Memory, generate func() string) string {
	r.mu.Lock()
	if time.Since(r.since) > reuseTime {
		r.since = time.Now()
		r.of = map[int]meminfoText{}
	}
	texts := r.of // a slow generate must not add its text to a later period
	old, known := texts[id]
	r.mu.Unlock()

	sameLimits := old.ram.Size == ram.Size && old.swap.Size == swap.Size
	similarUse := max(old.ram.Used-ram.Used, ram.Used-old.ram.Used) < reuseBytes
	if known && sameLimits && similarUse {
		return old.text
	}
	text := generate()
	r.mu.Lock()
	defer r.mu.Unlock()
	texts[id] = meminfoText{text, ram, swap}
	return text
}
