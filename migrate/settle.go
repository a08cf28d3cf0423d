package migrate

import (
	"context"
	"slices"

	"github.com/vzcluster/vzcluster/cluster/state"
)

// settleBatch is the number of ended migrations that one commit settles, so that a migration costs hardly any.
const settleBatch = 32

// settle lets the cluster forget the old migrations on whose outcomes this host has acted. After a failure, the next
// change of the state causes another attempt.
func (mgr *Manager) settle(ctx context.Context, s *state.State) {
	mgr.mu.Lock()
	settled := slices.DeleteFunc(s.Unsettled(mgr.name), func(id string) bool { return !mgr.swept[id] })
	mgr.mu.Unlock()
	if mgr.Cluster == nil || len(settled) < settleBatch || mgr.settling.Swap(true) {
		return
	}
	go func() {
		defer mgr.settling.Store(false)
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		_, _ = mgr.Cluster.Commit(ctx, state.SettleOperations{Host: mgr.name, Operations: settled})
	}()
}
