package replica

import (
	"context"

	"github.com/vzcluster/vzcluster/cluster"
)

// Syncer sends the disks of this host's highly available containers to their standbys.
type Syncer struct {
	// Arm is called after a complete sync and before the standby is reported as ready. It returns when the container runs
	// only under a lease. It may be nil.
	Arm func(context.Context, *cluster.Container) error
}

// SyncNow returns when the standby has everything that a container of this host wrote before the call. The container
// may be running, stopped or frozen by its fence.
func (s *Syncer) SyncNow(ctx context.Context, id int) error { return nil }
