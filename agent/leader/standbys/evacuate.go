package standbys

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Evacuation asks to move all standbys off some hosts.
type Evacuation struct {
	Hosts   []string
	Planned []cluster.StandbyMove // their targets are preferred, because the plan kept capacity there
	Drop    bool                  // remove a standby that no host can take, instead of keeping it
}

// Evacuate replaces the standbys and returns a sentence for each one that it kept or removed. It does not wait for the
// syncs; see Unprotected. After an error it must be called again.
func (as *Assigner) Evacuate(ctx context.Context, ev Evacuation) (notes []string, err error) {
	for _, c := range as.Store.State().HighlyAvailable() {
		if !slices.Contains(ev.Hosts, c.HA.Standby) {
			continue
		}
		if c.HA.Failover.Pending() || c.DiskFailed() || as.checkOwner(ctx, c) != nil {
			notes = append(notes,
				fmt.Sprintf("the standby of %s stays on %s: its owner %s does not respond, or cannot use its disks",
					c.Name, c.HA.Standby, c.Host))
			continue
		}
		if c.InTrash() {
			if err := as.assign(ctx, c, "", inTrash); err != nil {
				return nil, err
			}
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
			notes = append(notes, noStandby(c))
		default:
			notes = append(notes, fmt.Sprintf("the standby of %s stays on %s: no other host can take it", c.Name,
				c.HA.Standby))
			continue
		}
		if err := as.assign(ctx, c, d.Host, "a plan empties "+c.HA.Standby); err != nil {
			return nil, err
		}
	}
	return notes, ctx.Err()
}

func noStandby(c *cluster.Container) string {
	return c.Name + " has no standby until a host can take one"
}

// Unprotected returns the containers without a ready standby whose standby was on one of the emptied hosts, or that a
// plan has touched. Syncing names those that will get one. Notes has a sentence for each that no host can take.
func (as *Assigner) Unprotected(
	ctx context.Context, plan *cluster.Operation, emptied []string,
) (syncing, notes []string) {
	touched := map[int]bool{}
	for _, m := range plan.Standbys {
		touched[m.Container] = true
	}
	for _, step := range plan.Steps { // a migration onto the standby's host ends the assignment
		touched[step.Container] = touched[step.Container] || step.Status == cluster.StepDone
	}
	for _, c := range as.Store.State().HighlyAvailable() {
		affected := touched[c.ID] || slices.Contains(emptied, c.HA.Replaced)
		awaited := awaitedHost(as.Store.State(), c, time.Now())
		switch {
		case !c.AwaitsStandby() || !affected:
		case awaited != "":
			notes = append(notes, c.Name+" has no standby until "+awaited+" is back, which has its disks")
		case c.HA.Standby == "" && as.choose(ctx, c, "", emptied...).Host == "":
			notes = append(notes, noStandby(c))
		default:
			syncing = append(syncing, c.Name)
		}
	}
	return syncing, notes
}
