package reconcile

import (
	"context"
	"log/slog"

	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// KeepDeviceNumbers calls cover whenever the highest device index in the cluster rises, until ctx ends. This host then
// has the device number of every container that may migrate to it.
func KeepDeviceNumbers(ctx context.Context, st *store.Store, cover func(index int) error, log *slog.Logger) error {
	covered := 0
	failed := false
	for st.WaitFor(ctx, func(s *state.State) bool { return s.HighestDeviceIndex() > covered }) == nil {
		covered = st.State().HighestDeviceIndex()
		err := cover(covered)
		if err != nil && !failed {
			log.Warn("failed to reserve device numbers; live migrations to this host may be refused", "error", err)
		}
		failed = err != nil
	}
	return nil
}
