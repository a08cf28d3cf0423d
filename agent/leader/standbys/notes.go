package standbys

import (
	"fmt"
	"slices"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Notes returns what the user must know after a change from old, which is nil for a new container, to c.
func Notes(s *state.State, old, c *cluster.Container) (notes []string) {
	switch {
	case !c.HighlyAvailable():
		return nil
	case old != nil && old.HighlyAvailable():
		if old.HA.Standby != "" && c.HA.Standby != old.HA.Standby {
			notes = append(notes,
				fmt.Sprintf("the standby no longer fits on %s and moved to %s; "+
					"the container cannot fail over until the first sync has finished", old.HA.Standby, c.HA.Standby))
		}
		return notes
	}
	awake := slices.DeleteFunc(s.Hosts(), func(h *cluster.Host) bool { return !h.State.Awake() })
	if cluster.VotersFor(len(awake)) < 3 { // not the current voters, because a host that just joined is promoted soon
		notes = append(notes, "warning: "+api.FewVoters)
	}
	for _, nic := range c.AllNICs() {
		if n := s.Network(nic.Network); n != nil && n.Kind == cluster.NetworkBridge {
			notes = append(notes,
				fmt.Sprintf("network %s needs the bridge %s on the standby's host too; "+
					"test that with 'vzcluster failover %s'", n.Name, n.Bridge, c.Key()))
		}
	}
	if s.OnSharedStorage(c) {
		return append(notes, "it needs no copy; a failover keeps its synced writes, snapshots and saved memory")
	}
	if s.UsesSharedStorage(c) {
		notes = append(notes, "some of its disks are not in a shared storage pool, so all are copied to the standby, "+
			"and a failover can lose the last writes")
	}
	return append(notes, "snapshots and suspended memory are not replicated; a failover leaves them in the old copy")
}
