package plans

import (
	"context"
	"fmt"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// waitForFloating waits until no floating address depends on a host that is no longer active. The holder of an address
// acts on that by itself. If one still does after some time, the result says so for the user.
func (ex *Executor) waitForFloating(ctx context.Context, host string) (stays string, err error) {
	limited, cancel := context.WithTimeout(ctx, 8*ex.Timing.Lease)
	defer cancel()
	var f *cluster.Floating
	_ = ex.Store.WaitFor(limited, func(s *state.State) bool {
		f = s.FloatingOn(host)
		if f == nil {
			return true
		}
		return f.Holder == host && !slices.ContainsFunc(s.Hosts(), (*cluster.Host).TakesFloating)
	})
	if f == nil || ctx.Err() != nil {
		return "", ctx.Err()
	}
	if f.Holder != host {
		return fmt.Sprintf("%s is still the standby of %s, because its holder %s does not respond", host, f,
			f.Holder), nil
	}
	return fmt.Sprintf("%s stays on %s: it needs another active host in its subnet, and a running agent on both", f,
		host), nil
}
