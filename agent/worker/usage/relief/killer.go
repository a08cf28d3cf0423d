package relief

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/usage/monitor"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

const (
	// suspectTime is how long a container counts as growing after a kill or a throttle has stopped its growth.
	suspectTime = 10 * time.Second
	// retryInterval is the pause after the kernel could not be made to wait.
	retryInterval = 10 * time.Second
)

// Killer chooses the process that is killed when the host has run out of memory. Set all exported fields.
type Killer struct {
	Host  string
	Store monitor.Replica
	Gauge *monitor.Gauge
	// Demand returns the measured demand of a container.
	Demand func(id int) cluster.Demand
	// Victim is that of worker.Updater, and NoteKill that of monitor.LimitWatcher.
	Victim   func(id int) (runtime.Victim, error)
	NoteKill func(c *cluster.Container, process string)
	Kernel   worker.Pressure
	Log      *slog.Logger

	mu       sync.Mutex // held during a kill
	suspects sync.Map   // CTID -> when it last lost a process or was throttled
}

// Run takes the place of the kernel's OOM killer while the containers can exceed the host, until ctx is done.
func (k *Killer) Run(ctx context.Context) error {
	for k.await(ctx, true) {
		needed, cancel := context.WithCancel(ctx)
		go func() {
			k.await(needed, false)
			cancel()
		}()
		err := k.Kernel.OnOOM(needed, func() bool { return k.kill(false) })
		cancel()
		if err != nil {
			k.Log.Warn("failed to take the place of the OOM killer; the kernel chooses its victims", "error", err)
			_ = wait.Sleep(ctx, retryInterval)
		}
	}
	return nil
}

// await waits until canRunOut has the wanted result. It returns false if ctx is done.
func (k *Killer) await(ctx context.Context, want bool) bool {
	for ctx.Err() == nil {
		changed := k.Store.Changed()
		if k.canRunOut(k.Store.State()) == want {
			return true
		}
		select {
		case <-ctx.Done():
		case <-changed:
			_ = wait.Sleep(ctx, time.Second/10) // canRunOut visits all containers of the host
		}
	}
	return false
}

func (k *Killer) canRunOut(s *state.State) bool {
	unlimited := func(c *cluster.Container) bool { return c.Limits.RAM == 0 }
	return s.Policy().OvercommitsMemory() || slices.ContainsFunc(s.On(k.Host), unlimited)
}

func (k *Killer) suspect(id int) { k.suspects.Store(id, time.Now()) }

// kill kills one process, in the first container of killOrder that has one, and reports whether it did. If canWait, it
// kills nothing while that container migrates away.
func (k *Killer) kill(canWait bool) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.Gauge.Refresh()
	s := k.Store.State()
	for _, first := range killOrder(k.observe(s)) {
		if first.leaving && canWait {
			return false
		}
		victim, err := k.Victim(first.id)
		if err != nil || victim.PID == 0 || first.spares(victim) {
			continue
		}

		k.suspect(first.id)
		noted := func() { k.NoteKill(s.Container(first.id), victim.Name) }
		if err := k.Kernel.Kill(first.id, victim.PID, noted); err != nil {
			k.Log.Debug("failed to kill a process", "container", first.id, "error", err)
		}
		return true // after an error, the process has exited by itself
	}
	return false
}

// observe returns the host with the demands of its containers.
func (k *Killer) observe(s *state.State) host {
	h := observe(s, k.Host, k.Gauge.Reading())
	suspects := map[int]bool{}
	for id, at := range k.suspects.Range {
		if time.Since(at.(time.Time)) < suspectTime {
			suspects[id.(int)] = true
		} else {
			k.suspects.CompareAndDelete(id, at)
		}
	}
	for i := range h.containers {
		c := &h.containers[i]
		record := s.Container(c.id)
		c.demand = cmp.Or(k.Demand(c.id), record.Demand).Within(&record.Spec).RAM
		c.Growing = c.Growing || suspects[c.id]
	}
	return h
}
