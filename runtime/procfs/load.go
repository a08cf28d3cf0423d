package procfs

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

// The load of a container is counted as the kernel counts the host's: every five seconds, how many threads run or wait for a
// disk. This looks at each of them, so only containers where somebody reads it are counted, until nobody did for a while.
const (
	countEvery = 5 * time.Second
	readSince  = 20 * time.Minute
)

// load is that of one container: its averages of 1, 5 and 15 minutes.
type load struct {
	averages [3]float64
	now      runtime.Tasks
	read     time.Time
}

// count goes on by one period, as described in kernel/sched/loadavg.c.
func (l *load) count(n runtime.Tasks) {
	l.now = n
	for i, minutes := range []float64{1, 5, 15} {
		keep := math.Exp(-countEvery.Minutes() / minutes)
		l.averages[i] = l.averages[i]*keep + float64(n.Running+n.Blocked)*(1-keep)
	}
}

// loads are those of a host's containers, by CTID.
type loads struct {
	tasks func(id int) (runtime.Tasks, error)

	mu sync.Mutex
	of map[int]*load
}

// read returns the load of a container, which is counted from now on.
func (ls *loads) read(id int) load {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.of[id] == nil {
		ls.mu.Unlock()
		n, _ := ls.tasks(id)
		ls.mu.Lock()
		ls.of[id] = &load{now: n}
	}
	l := ls.of[id]
	l.read = time.Now()
	return *l
}

func (ls *loads) run(ctx context.Context) {
	tick := time.NewTicker(countEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			ls.count()
		}
	}
}

func (ls *loads) count() {
	ls.mu.Lock()
	ids := slices.Collect(maps.Keys(ls.of))
	ls.mu.Unlock()
	for _, id := range ids {
		n, err := ls.tasks(id) // without the lock: somebody may wait for an answer
		ls.mu.Lock()
		if l := ls.of[id]; err != nil || time.Since(l.read) > readSince {
			delete(ls.of, id)
		} else {
			l.count(n)
		}
		ls.mu.Unlock()
	}
}
