package standbys

import (
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// shortMaintenance is how long a container waits for the host that has the disks for its next standby.
const shortMaintenance = 15 * time.Minute

// awaitedHost returns the host in maintenance that a container without a standby has just left, or "". That host needs
// only the changes to become the standby. Any other one would need a full copy.
func awaitedHost(s *state.State, c *cluster.Container, now time.Time) string {
	if c.HA.Standby != "" {
		return ""
	}
	for _, e := range slices.Backward(c.History) {
		if e.What != cluster.EventMoved {
			continue
		}
		maintains := func(op *cluster.Operation) bool {
			m := op.Maintenance
			return m != nil && !op.Final() && m.Stage != cluster.MaintenanceFill && m.Hosts[m.CurrentHost] == e.From
		}
		if cluster.Age(e.At, now) < shortMaintenance && slices.ContainsFunc(s.Operations(), maintains) {
			return e.From
		}
		break
	}
	return ""
}
