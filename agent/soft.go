package agent

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// softWatch counts what no cgroup does, and notes when a container of this host is above a soft limit of it.
type softWatch struct {
	m *member

	mu   sync.Mutex
	seen map[softKey]runtime.Bean
}

type softKey struct {
	container int
	epoch     uint64
	bean      string
}

// soft is one such resource of a container.
type soft struct {
	bean, option, what string
	barrier, limit     int64 // 0: none
	cheap              bool  // to count
	count              func() (int64, error)
}

func (w *softWatch) resources(c *cluster.Container) []soft {
	e, l := w.m.deps.Engine, c.Limits
	files := func() (int64, error) { n, _, err := e.OpenFiles(c.ID); return n, err }
	sockets := func() (int64, error) { _, n, err := e.OpenFiles(c.ID); return n, err }
	space := func() (int64, error) { u, err := e.DiskUsage(c.ID); return u.Bytes >> 10, err }
	return []soft{
		{"numfile", "--open-files-soft", "open files", l.SoftOpenFiles, 0, true, files},
		{"numsock", "--sockets-soft", "sockets", l.SoftSockets, 0, true, sockets},
		{"diskspace", "--disk-soft", "KiB on its disk", (l.SoftDisk + 1023) >> 10, l.Disk >> 10, false, space},
		{"diskinodes", "--inodes-soft", "files on its disk", l.SoftFiles, l.Files, false, func() (int64, error) { u, err := e.DiskUsage(c.ID); return u.Files, err }},
	}
}

// softRest is how many times as long as it has counted the watch rests at least: without quotas every file is looked at.
const softRest = 50

func (w *softWatch) run(ctx context.Context) error {
	for took := time.Duration(0); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(max(w.m.timing.Survey, softRest*took)):
		}
		s, began := w.m.store.State(), time.Now()
		for _, c := range s.On(w.m.name) {
			if c.State == cluster.Running && c.Operation == "" && ctx.Err() == nil {
				w.look(c, false)
			}
		}
		took = time.Since(began)
		w.mu.Lock()
		maps.DeleteFunc(w.seen, func(k softKey, _ runtime.Bean) bool {
			c := s.Container(k.container)
			return c == nil || c.Host != w.m.name || c.Epoch != k.epoch
		})
		w.mu.Unlock()
	}
}

// look counts what has a soft limit, and for a user also what is cheap. Each time that it has gone above one is a failure and an event.
func (w *softWatch) look(c *cluster.Container, user bool) (beans []runtime.Bean) {
	for _, r := range w.resources(c) {
		if r.barrier == 0 && (!user || !r.cheap) {
			continue
		}
		if held, err := r.count(); err == nil { // else it has just ended
			beans = append(beans, w.note(c, r, held))
		}
	}
	return beans
}

func (w *softWatch) note(c *cluster.Container, r soft, held int64) runtime.Bean {
	w.mu.Lock()
	defer w.mu.Unlock()
	key := softKey{c.ID, c.Epoch, r.bean}
	was := w.seen[key]
	is := runtime.Bean{Name: r.bean, Held: held, MaxHeld: max(held, was.MaxHeld), Barrier: cmp.Or(r.barrier, -1), Limit: cmp.Or(r.limit, -1), Failures: was.Failures}
	above := func(b runtime.Bean) bool { return b.Barrier > 0 && b.Held > b.Barrier }
	if above(is) && !above(was) {
		is.Failures++
		now := time.Now().UTC()
		w.m.limits.note(api.LimitEvent{
			First: now, Last: now, Host: w.m.name, Container: c.ID, Name: c.Name, Resource: r.bean, Times: 1,
			What: fmt.Sprintf("it had %d %s, more than its soft limit of %d; look why, or raise %s", held, r.what, r.barrier, r.option),
		})
		w.m.limits.save()
	}
	w.seen[key] = is
	return is
}
