package procview

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

// A container's load is computed like the host's: every five seconds, from the threads that run or wait for a disk.
// That reads every thread, so a container is sampled only while its load has been read recently.
const (
	sampleInterval = 5 * time.Second
	idleTimeout    = 20 * time.Minute
)

// load holds the 1, 5 and 15 minute load averages of a container.
type load struct {
	averages [3]float64
	now      runtime.Tasks
	read     time.Time
}

// sample advances the averages by one period, as described in kernel/sched/loadavg.c.
func (l *load) sample(n runtime.Tasks) {
	l.now = n
	for i, minutes := range []float64{1, 5, 15} {
		keep := math.Exp(-sampleInterval.Minutes() / minutes)
		l.averages[i] = l.averages[i]*keep + float64(n.Running+n.Blocked)*(1-keep)
	}
}

// loads holds the load of each sampled container, by CTID.
type loads struct {
	tasks func(id int) (runtime.Tasks, error)

	mu sync.Mutex
	of map[int]*load
}

// read returns the load of a container and starts sampling it.
func (ls *loads) read(id int) load {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l := ls.of[id]
	if l == nil {
		l = &load{read: time.Now()}
		ls.of[id] = l // so that concurrent readers do not each visit all threads
		ls.mu.Unlock()
		n, _ := ls.tasks(id)
		ls.mu.Lock()
		l.now = n
	}
	l.read = time.Now()
	return *l
}

func (ls *loads) run(ctx context.Context) {
	tick := time.NewTicker(sampleInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			ls.sampleAll()
		}
	}
}

func (ls *loads) sampleAll() {
	ls.mu.Lock()
	ids := slices.Collect(maps.Keys(ls.of))
	ls.mu.Unlock()
	for _, id := range ids {
		n, err := ls.tasks(id) // without the lock, so that readers do not wait
		ls.mu.Lock()
		if l := ls.of[id]; err != nil || time.Since(l.read) > idleTimeout {
			delete(ls.of, id)
		} else {
			l.sample(n)
		}
		ls.mu.Unlock()
	}
}
