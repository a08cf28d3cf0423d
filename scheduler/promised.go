package scheduler

import (
	"math"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// Promised is the most that the limits of a host's containers let them use, in bytes. A host whose Fill has at least
// that size cannot run out, however full it is.
type Promised struct{ Memory, Disk int64 }

// PromisedTo adds up the limits of the containers of a host. reserved is the host's total, which also has the disks of
// standbys. One container without a limit makes the sum larger than any host.
func PromisedTo(containers []*cluster.Container, reserved cluster.Resources) Promised {
	const endless = math.MaxInt64 / 2
	p := Promised{Disk: reserved.Disk}
	unsized := func(m cluster.Mount) bool { return m.Managed() && m.Size == 0 && m.Storage == "" }
	for _, c := range containers {
		if c.State != cluster.Running {
			continue
		}
		p.Memory += c.Limits.RAM
		if c.Limits.RAM == 0 {
			p.Memory = endless
		}
		unlimitedLayer := c.Limits.Disk == 0 && c.Storage == ""
		if unlimitedLayer || slices.ContainsFunc(c.Mounts, unsized) {
			p.Disk = endless
		}
	}
	return p
}
