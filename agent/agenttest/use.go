package agenttest

import (
	"context"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// fakeUse is what the containers of an engine use. Containers use nothing, and the host is large, unless a test says
// otherwise.
type fakeUse struct {
	memory, disk       map[int]int64 // bytes by CTID
	memoryTop, diskTop int64         // the most that all containers can use; 0: no limit
}

// SetUse sets the bytes of memory and disk space that a container uses, on whichever host it is. The memory counts
// while the container runs. The leader knows the figures when SetUse returns.
func (l *Cluster) SetUse(id int, memory, disk int64) {
	for _, h := range l.Hosts {
		h.Engine.With(func(e *Engine) {
			if e.use.memory == nil {
				e.use.memory = map[int]int64{}
				e.use.disk = map[int]int64{}
			}
			if e.CPU == nil {
				e.CPU = map[int]int64{}
			}
			e.use.memory[id] = memory
			e.use.disk[id] = disk
			e.CPU[id]++ // idle containers are not measured
		})
		h.reportUse()
	}
}

// SetAvailable sets the bytes of memory and disk space that other programs leave to the containers of this host;
// 0: plenty. The leader knows the figures when SetAvailable returns.
func (h *Host) SetAvailable(memory, disk int64) {
	h.Engine.With(func(e *Engine) {
		e.use.memoryTop = memory
		e.use.diskTop = disk
	})
	h.reportUse()
}

func (h *Host) reportUse() {
	if n := h.Node(); n != nil && n.Usage != nil {
		n.Usage.Gauge.Refresh()
		n.Usage.Space.Refresh()
		n.Usage.Report(h.T.Context(), time.Now())
	}
}

// remaining returns what is left of top.
func remaining(top, used int64) int64 {
	if top == 0 {
		return cluster.Unlimited
	}
	return max(top-used, 0)
}

type fakeMemory struct{ e *Engine }

func (f fakeMemory) Memory(id int) (use runtime.MemoryUse, err error) {
	if !f.e.Runs(id) {
		return use, runtime.ErrNotFound
	}
	f.e.With(func(e *Engine) { use.Used = e.use.memory[id] })
	return use, nil
}

func (fakeMemory) Confine(int64) error                  { return nil }
func (fakeMemory) Throttle(int, runtime.Throttle) error { return nil }
func (fakeMemory) Reclaim(int, int64) error             { return nil }

func (fakeMemory) Kill(int, int, func()) error             { return nil }
func (fakeMemory) LoggedKills() ([]runtime.OOMKill, error) { return nil, nil }
func (fakeMemory) CountLoggedKill(int)                     {}

func (fakeMemory) OnOOM(ctx context.Context, _ func() bool) error {
	<-ctx.Done()
	return nil
}

func (f fakeMemory) HostMemory() (h runtime.HostMemory, err error) {
	f.e.With(func(e *Engine) {
		for id, c := range e.cts {
			if c.running() {
				h.Used += e.use.memory[id]
			}
		}
		h.Available = remaining(e.use.memoryTop, h.Used)
		h.OnMachine = h.Available
	})
	return h, nil
}

func (e *Engine) Occupancy(id int, _ []string, _ string) (o runtime.Occupancy) {
	e.With(func(e *Engine) { o.Used = e.use.disk[id] })
	return o
}

func (e *Engine) FreeSpace() (free int64, err error) {
	ids, _ := e.List() // the directory may not exist yet
	e.With(func(e *Engine) {
		var used int64
		for _, id := range ids {
			used += e.use.disk[id]
		}
		free = remaining(e.use.diskTop, used)
	})
	return free, nil
}
