package monitor

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// SoftLimitWatcher counts the resources that no cgroup counts, and records an event when a container of this host
// exceeds a soft limit.
type SoftLimitWatcher struct {
	Host      string
	Store     *store.Store
	Stats     worker.Stats
	DiskStats worker.DiskStats
	Timing    config.Timing
	Limits    *LimitWatcher // records the events

	slow stall.Tracker
	mu   sync.Mutex
	seen map[softKey]runtime.Bean
}

// Handlers returns the handlers of the routes that sw serves.
func (sw *SoftLimitWatcher) Handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RoutePeerBeancounters: rpc.JSON(sw.handleBeans),
	}
}

// Run checks the soft limits until ctx is done.
func (sw *SoftLimitWatcher) Run(ctx context.Context) error {
	for took := time.Duration(0); wait.Sleep(ctx, max(sw.Timing.Survey, softIdleFactor*took)) == nil; {
		s := sw.Store.State()
		start := time.Now()
		crowded := sw.Stats.HostNeighbors() > manyNeighbors
		for _, c := range s.On(sw.Host) {
			if c.State != cluster.Running || c.Operation != "" || ctx.Err() != nil {
				continue
			}
			// A slow check continues, and records its own events.
			_, _ = stall.Run(&sw.slow, c.ID, time.Second, func() (any, error) {
				if crowded {
					sw.checkNeighbors(c)
				}
				return sw.check(c, false), nil
			})
		}
		took = time.Since(start)
		sw.mu.Lock()
		maps.DeleteFunc(sw.seen, func(k softKey, _ runtime.Bean) bool {
			c := s.Container(k.container)
			return c == nil || c.Host != sw.Host || c.Epoch != k.epoch
		})
		sw.mu.Unlock()
	}
	return nil
}

// manyNeighbors is an eighth of a host's table of neighbor entries.
const manyNeighbors = 16384

// checkNeighbors records an event if a container takes much of that table, in which the kernel cannot limit it.
func (sw *SoftLimitWatcher) checkNeighbors(c *cluster.Container) {
	if sw.Stats.Neighbors(c.ID, manyNeighbors+1) > manyNeighbors {
		sw.Limits.record(c, "neighbors", fmt.Sprintf("it had more than %d ARP and IPv6 neighbor entries; "+
			"if it fills its host's table, no container there can reach a new address", manyNeighbors), 1)
	}
}

// check counts the resources that have a soft limit and, for a user request, also those that are cheap to count.
func (sw *SoftLimitWatcher) check(c *cluster.Container, user bool) (beans []runtime.Bean) {
	for _, r := range sw.resources(c) {
		shown := user && r.cheap
		if r.barrier == 0 && !shown {
			continue
		}
		if held, err := r.count(); err == nil { // otherwise it just exited
			beans = append(beans, sw.record(c, r, held))
		}
	}
	return beans
}

func (sw *SoftLimitWatcher) record(c *cluster.Container, r softLimit, held int64) runtime.Bean {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	key := softKey{c.ID, c.Epoch, r.bean}
	was := sw.seen[key]
	is := runtime.Bean{
		Name: r.bean, Held: held, MaxHeld: max(held, was.MaxHeld), Barrier: cmp.Or(r.barrier, -1),
		Limit: cmp.Or(r.limit, -1), Failures: was.Failures,
	}
	above := func(b runtime.Bean) bool { return b.Barrier > 0 && b.Held > b.Barrier }
	if above(is) && !above(was) {
		is.Failures++
		sw.Limits.record(c, r.bean, fmt.Sprintf("it had %d %s, above its soft limit of %d; find the cause or raise %s",
			held, r.unit, r.barrier, r.flag), 1)
	}
	if sw.seen == nil {
		sw.seen = map[softKey]runtime.Bean{}
	}
	sw.seen[key] = is
	return is
}

type softKey struct {
	container int
	epoch     uint64
	bean      string
}

// softLimit describes a resource that can have a soft limit.
type softLimit struct {
	bean, flag, unit string
	barrier, limit   int64 // 0: none
	cheap            bool  // to count
	count            func() (int64, error)
}

// softIdleFactor is the minimum ratio of idle time to scan time. Without quotas, a scan visits every file.
const softIdleFactor = 50

func (sw *SoftLimitWatcher) handleBeans(r *http.Request) (any, error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return nil, err
	}
	beans, err := sw.Stats.Beans(id)
	if err != nil {
		return nil, api.Errorf(api.CodeConflict, "start it with 'vzcluster start'",
			"cannot read the beancounters: container %d is not running", id)
	}
	if c := sw.Store.State().Container(id); c != nil {
		beans = slices.Concat(beans, sw.check(c, true))
	}
	out := []api.Beancounter{}
	for _, b := range beans {
		out = append(out, api.Beancounter{
			Name: b.Name, Held: b.Held, MaxHeld: b.MaxHeld, Barrier: b.Barrier, Limit: b.Limit, Failures: b.Failures,
			Last: sw.Limits.lastHit(id, b.Name),
		})
	}
	return out, nil
}

func (sw *SoftLimitWatcher) resources(c *cluster.Container) []softLimit {
	l := c.Limits
	files := func() (int64, error) { n, _, err := sw.Stats.OpenFiles(c.ID); return n, err }
	sockets := func() (int64, error) { _, n, err := sw.Stats.OpenFiles(c.ID); return n, err }
	space := func() (int64, error) { u, err := sw.DiskStats.DiskUsage(c.ID); return u.Bytes >> 10, err }
	return []softLimit{
		{"numfile", "--open-files-soft", "open files", l.SoftOpenFiles, 0, true, files},
		{"numsock", "--sockets-soft", "sockets", l.SoftSockets, 0, true, sockets},
		{"diskspace", "--disk-soft", "KiB on its disk", (l.SoftDisk + 1023) >> 10, l.Disk >> 10, false, space},
		{
			"diskinodes", "--inodes-soft", "files on its disk", l.SoftFiles, l.Files, false,
			func() (int64, error) { u, err := sw.DiskStats.DiskUsage(c.ID); return u.Files, err },
		},
	}
}
