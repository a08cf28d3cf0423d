package replica

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Keeper receives and keeps the copies for which this host is the standby.
type Keeper struct{}

// SyncedAt returns the instant that this host's copy of a container shows. It reports false unless the copy is complete
// and belongs to the container's current standby assignment and disk layout. A takeover must not be committed then.
func (k *Keeper) SyncedAt(c *cluster.Container) (time.Time, bool) { return time.Time{}, false }

// Promote makes the standby copy the data of a container that has failed over to this host. It is idempotent, also
// after a crash, and does nothing if there is no standby copy or the container's generation is not that of a takeover.
func (k *Keeper) Promote(c *cluster.Container) error { return nil }
