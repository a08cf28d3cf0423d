package plans

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/leader/standbys"
	"github.com/vzcluster/vzcluster/cluster"
)

// moveStandbys moves the standbys off the emptied hosts, and waits until the containers that the plan has touched can
// fail over again, or the plan no longer runs. It returns sentences for the user. Late means that the wait timed out.
func (ex *Executor) moveStandbys(
	ctx context.Context, plan *cluster.Operation, ev standbys.Evacuation,
) (notes []string, late bool, err error) {
	if notes, err = ex.Standbys.Evacuate(ctx, ev); err != nil || len(ev.Hosts) == 0 {
		return notes, false, err
	}
	timeout := time.After(ex.Timing.FirstSync)
	for ex.isRunning(plan.ID) {
		changed := ex.Store.Changed()
		syncing, without := ex.Standbys.Unprotected(ctx, plan, ev.Hosts)
		if len(syncing) == 0 || late {
			notes = slices.Compact(slices.Sorted(slices.Values(append(notes, without...))))
			if late = len(syncing) > 0; late {
				notes = append(notes,
					fmt.Sprintf("%s cannot fail over, because a new standby has no complete copy after %s; "+
						"keep %s on until 'vzcluster status' no longer warns about that",
						strings.Join(syncing, ", "), ex.Timing.FirstSync, strings.Join(ev.Hosts, ", ")))
			}
			break
		}
		select {
		case <-ctx.Done():
			return nil, false, ctx.Err()
		case <-changed:
		case <-timeout:
			late = true
		}
	}
	return notes, late, ctx.Err()
}
