package sleep

import (
	"fmt"

	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
)

// hostMemory describes the memory of a host at one moment. Sizes are in bytes.
type hostMemory struct {
	host       string
	policy     cluster.Policy
	unreserved int64 // according to the replicated state
	available  int64 // according to the kernel
	containers []localContainer
}

// localContainer is a container of this host.
type localContainer struct {
	*cluster.Container
	applied  applied.State
	admitted bool // as in entry
}

// runs reports whether the container has processes that may use its whole limit.
func (c localContainer) runs() bool {
	reported := c.State == cluster.Running || c.State == cluster.Stopping
	if c.applied.Generation != c.Generation {
		return reported // by its former host
	}
	if c.applied.Asleep != nil || c.applied.Failed != "" {
		return false
	}

	started := c.Desired == cluster.WantRunning && c.applied.Current(c.Container)
	return started || reported
}

// overcommits reports whether sleeping containers reserve less than their limits.
func overcommits(p cluster.Policy) bool { return p.SleepPercent != 0 && p.SleepPercent != 100 }

// check returns why the host lacks the memory to wake or start c, or nil. The containers that run may use their whole
// limits, or their demands, so those must fit. What the others reserve serves whichever container wakes.
func (m hostMemory) check(c *cluster.Container, a applied.State) error {
	runsAlready := a.Asleep == nil && a.Current(c) && a.Failed == ""
	if runsAlready {
		return nil
	}

	free, available := m.left(c.ID)
	// A host that has shrunk a little must not hold up a container that has reserved its memory.
	reserved := !overcommits(m.policy) || c.HighlyAvailable()
	if free < 0 && !reserved {
		return fmt.Errorf("%s lacks %s of memory, and has no idle container that could sleep", m.host,
			cluster.Bytes(-free))
	}
	if a.Asleep != nil && available < a.Asleep.Memory {
		return fmt.Errorf("%s has %s of free memory, and the container needs %s", m.host,
			cluster.Bytes(max(available, 0)), cluster.Bytes(a.Asleep.Memory))
	}
	return nil
}

// left returns the capacity that stays free if a container runs too, and what the kernel has available for that
// container after the other wakes in progress.
func (m hostMemory) left(id int) (free, available int64) {
	free = m.unreserved
	available = m.available
	for _, c := range m.containers {
		other := c.ID != id
		keepsReservation := other && c.HighlyAvailable()
		if keepsReservation || c.InTrash() {
			continue
		}

		free += c.Need().RAM
		if !other || c.admitted || c.runs() {
			free -= c.AwakeNeed().RAM
		} else {
			free -= c.Rules.Guarantee
		}

		if other && c.admitted && c.applied.Asleep != nil {
			available -= c.applied.Asleep.Memory
		}
	}
	return free, available
}
