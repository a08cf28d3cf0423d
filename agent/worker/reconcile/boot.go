package reconcile

import (
	"context"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// bootWait limits how long a container waits for those that precede it in the boot order.
const bootWait = 2 * time.Minute

// findBooted records which containers were here at boot. It does nothing until the replica shows the boot token, which
// proves that the replica has caught up.
func (rc *Reconciler) findBooted(s *state.State) {
	if h := s.Host(rc.Host); !rc.Applied.BootUnknown() || h == nil || h.Boot != rc.Applied.BootToken() {
		return
	}
	here := s.On(rc.Host)
	rc.Applied.SetBooted(here)
	for _, c := range here { // containers that arrived since have waited too
		rc.Enqueue(c.ID)
	}
}

// waitForBootOrder waits until the containers that precede c in the boot order have started.
func (rc *Reconciler) waitForBootOrder(ctx context.Context, c *cluster.Container) {
	ctx, cancel := context.WithTimeout(ctx, bootWait)
	defer cancel()
	for {
		changed := rc.Applied.Changed()
		if !rc.mustWait(c) {
			return
		}
		select {
		case <-changed:
		case <-time.After(10 * rc.Timing.Retry): // a change of the desired state sends no notification
		case <-ctx.Done():
			return
		}
	}
}

func (rc *Reconciler) mustWait(c *cluster.Container) bool {
	pending := func(c *cluster.Container) bool { return rc.Applied.Get(c.ID).BootPending }
	return pending(c) && slices.ContainsFunc(rc.Store.State().On(rc.Host), func(o *cluster.Container) bool {
		willStart := o.Operation == "" && o.Desired == cluster.WantRunning
		return o.BootOrder > c.BootOrder && willStart && pending(o)
	})
}
