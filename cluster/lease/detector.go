package lease

import (
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Detector decides on the leader when the containers of one host should fail over. Safety does not depend on it: a
// failover that began in error ends when the owner aborts it.
type Detector struct {
	Duration Duration

	failing map[int]time.Duration // CTID -> when the first of the failed probes was sent
}

// Watched reports whether the leader probes the owner of c.
func Watched(c *cluster.Container) bool { return c.HA.Ready && c.Desired == cluster.WantRunning }

// Probe is the result of asking a host for its fenced containers.
type Probe struct {
	Asked    time.Duration
	Answered bool
	Fenced   []int
}

// Probed returns those of the host's containers for which a failover should begin. A host that answers but cannot get
// a lease counts as failed too, and so does one that has reported a disk fault.
func (d *Detector) Probed(now time.Duration, p Probe, owned []*cluster.Container) (suspects []*cluster.Container) {
	failing := map[int]time.Duration{}
	for _, c := range owned {
		if !Watched(c) || c.HA.Failover.Pending() {
			continue
		}
		if c.DiskFailed() && !c.WritesShared() {
			suspects = append(suspects, c)
			continue
		}
		if p.Answered && !slices.Contains(p.Fenced, c.ID) {
			continue
		}

		since, known := d.failing[c.ID]
		if !known {
			since = p.Asked
		}
		failing[c.ID] = since
		if now-since >= d.Duration.Suspect() {
			suspects = append(suspects, c)
		}
	}
	d.failing = failing
	return suspects
}
