package placement

import (
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/scheduler"
)

// warnAfter is how long a host must be short before a warning begins. It lasts until the use is below
// scheduler.FullPercent.
const warnAfter = 15 * time.Second

// episode is the time at which a host became short of one resource. It is zero while the host is not short.
type episode struct{ since time.Time }

// after returns the episode that follows from a report.
func (e episode) after(f scheduler.Fill, now time.Time) episode {
	switch {
	case f.Short() && e.since.IsZero():
		return episode{now}
	case f.Short(), e.warns(f, now):
		return e
	}
	return episode{}
}

// warns reports whether the episode has lasted long enough, and the host is still nearly as full.
func (e episode) warns(f scheduler.Fill, now time.Time) bool {
	return !e.since.IsZero() && now.Sub(e.since) >= warnAfter && f.Percent() >= scheduler.FullPercent
}

// Shortages returns what users must be warned of about a host. It omits a resource of which the host has enough for
// the limits of all its containers. settled is false while the host has not reported, or has only just become short.
func (h *UsageCache) Shortages(s *state.State, host string, now time.Time) (found []api.Shortage, settled bool) {
	use := h.ByHost(s)[host]
	h.mu.Lock()
	report, settled := h.hosts[host]
	h.mu.Unlock()
	if report.memoryShort.since.IsZero() && report.diskShort.since.IsZero() {
		return nil, settled
	}

	promised := scheduler.PromisedTo(s.On(host), s.Reserved(host))
	check := func(resource api.ShortResource, e episode, f scheduler.Fill, promised int64, remedy string) {
		switch {
		case promised <= f.Size:
		case e.warns(f, now):
			found = append(found, api.Shortage{
				Resource: resource, Since: e.since.UTC(), Detail: f.String() + " is in use", Remedy: remedy,
			})
		case f.Short():
			settled = false
		}
	}
	check(api.ShortOfMemory, report.memoryShort, use.Memory, promised.Memory, memoryRemedy(s, host))
	check(api.ShortOfDisk, report.diskShort, use.Disk, promised.Disk,
		"run 'vzcluster rebalance', or delete data; 'vzcluster df' shows what the containers occupy")
	return found, settled
}

func memoryRemedy(s *state.State, host string) string {
	switch {
	case s.Automation().Relieves(s.Policy()):
		return fmt.Sprintf("add a host, or stop or migrate a container of %s; "+
			"'vzcluster events --type host.short' says why none leaves by itself", host)
	case s.Policy().OvercommitsMemory():
		return "run 'vzcluster rebalance', or turn relief on with 'vzcluster settings set --relief'"
	}
	return "run 'vzcluster rebalance', and look for containers without a memory limit and for other programs on " + host
}
