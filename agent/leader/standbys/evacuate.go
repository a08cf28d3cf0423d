package standbys

import (
	"context"
	"fmt"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// Evacuation asks to move all standbys off some hosts.
type Evacuation struct {
	Hosts   []string
	Planned []cluster.StandbyMove // their targets are preferred, because the plan kept capacity there
	Drop    bool                  // remove a standby that no host can take, instead of keeping it
}

// Evacuate replaces the standbys and returns a sentence for each one that it kept or removed. It does not wait for the
// syncs. After an error it must be called again.
func (as *Assigner) Evacuate(ctx context.Context, ev Evacuation) (notes []string, err error) {
	for _, c := range as.Store.State().HighlyAvailable() {
		if !slices.Contains(ev.Hosts, c.HA.Standby) {
			continue
		}
		if c.HA.Failover.Pending() || as.checkOwner(ctx, c) != nil {
			notes = append(notes, fmt.Sprintf("the standby of %s stays on %s: its owner %s does not respond", c.Name, c.HA.Standby, c.Host))
			continue
		}
		prefer := ""
		if i := slices.IndexFunc(ev.Planned, func(m cluster.StandbyMove) bool { return m.Container == c.ID }); i >= 0 {
			prefer = ev.Planned[i].To
		}
		d := as.choose(ctx, c, prefer, ev.Hosts...)
		switch {
		case d.Host != "":
		case ev.Drop:
			notes = append(notes, fmt.Sprintf("%s has no standby until a host can take one", c.Name))
		default:
			notes = append(notes, fmt.Sprintf("the standby of %s stays on %s: no other host can take it", c.Name, c.HA.Standby))
			continue
		}
		if err := as.assign(ctx, c, d.Host, "a plan empties "+c.HA.Standby); err != nil {
			return nil, err
		}
	}
	return notes, ctx.Err()
}
