// Package standbys assigns and replaces the standbys of highly available containers on the leader, and reports how well
// they protect them. The choice of a host itself is made by package scheduler.
//
// The one rule for callers: replace a standby only through this package, which keeps it while the owner is unreachable.
package standbys

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/scheduler"
)

// Assigner chooses the hosts of standbys and commits them. It is safe for concurrent use.
type Assigner struct {
	Store     *store.Store
	Peers     *peer.Client
	Placement *placement.Service
	Log       *slog.Logger
	// Retention is for how long a host keeps the copy that a failover leaves on it.
	Retention time.Duration

	noHost atomic.Pointer[map[int]string] // by CTID: why the duty's last round found no host for a standby
}

// whyNoHost returns why no host can take the new standby that a container needs, or "".
func (as *Assigner) whyNoHost(id int) string {
	if reasons := as.noHost.Load(); reasons != nil {
		return (*reasons)[id]
	}
	return ""
}

// Lacking returns a container that needs a new standby which no host can take, or nil.
func (as *Assigner) Lacking() *cluster.Container {
	for _, c := range as.Store.State().HighlyAvailable() {
		if as.whyNoHost(c.ID) != "" {
			return c
		}
	}
	return nil
}

// choose returns the best responding host for a new standby of c, other than the current one. It prefers the given
// host, or else the former owner. It avoids the hosts that a plan is emptying, and a former owner whose disk has
// failed.
func (as *Assigner) choose(
	ctx context.Context, c *cluster.Container, prefer string, exclude ...string,
) scheduler.Decision {
	req := scheduler.StandbyRequest{Container: c, Prefer: prefer}
	if former, diskFailed := c.FormerOwner(); diskFailed {
		req.Avoid = []string{former}
	} else if prefer == "" {
		req.Prefer = former
	}
	for _, op := range as.Store.State().Operations() {
		if op.IsPlan() && op.Active() {
			req.Avoid = append(req.Avoid, op.Freed...)
		}
	}
	for {
		d := as.Placement.PlaceStandby(req, exclude...)
		if d.Host == "" || as.Peers.Reachable(ctx, d.Host) {
			return d
		}
		exclude = append(slices.Clip(exclude), d.Host)
	}
}

// checkOwner fails if the standby of c may be its only copy. A new standby gets its data from the owner.
func (as *Assigner) checkOwner(ctx context.Context, c *cluster.Container) error {
	if !c.HA.Leased() {
		return nil
	}
	if as.Peers.Follows(c.Host) && as.Peers.Reachable(ctx, c.Host) {
		return nil
	}
	or := "run 'vzcluster failover " + c.Name + "'"
	if c.HA.CopyLost { // its disk may only be unmounted
		or = "mount the disk that holds the copy and " + or
	}
	return api.Errorf(api.CodeConflict, "wait until "+c.Host+" is back, or "+or,
		"the standby of %s on %s must be kept, because its owner %s does not respond", c.Ref(), c.HA.Standby, c.Host)
}

// assign commits host, which may be empty, as the standby of c.
func (as *Assigner) assign(ctx context.Context, c *cluster.Container, host, why string) error {
	if err := as.checkOwner(ctx, c); err != nil {
		return err
	}
	if _, err := as.Store.Commit(ctx, state.AssignStandby{ID: c.ID, Serial: c.HA.Serial, Host: host}); err != nil {
		return err
	}
	as.Log.Info("changed the standby of a container", "container", c.ID, "from", c.HA.Standby, "to", host, "why", why)
	return nil
}

// Prepare adds a standby to a change of old that enables high availability, or after which the current standby would
// not fit. It fails if no host can take that standby. Other errors are left to the commit.
func (as *Assigner) Prepare(ctx context.Context, old *cluster.Container, set *state.SetContainer) error {
	s := as.Store.State()
	_, result, misfit := s.Apply(*set)
	if errors.Is(misfit, cluster.ErrStandbyNoFit) {
		without := *set
		without.Standby = new("")
		var err error
		if _, result, err = s.Apply(without); err != nil {
			return err
		}
	} else if misfit != nil {
		return nil
	}
	c := *result.(*cluster.Container)
	switch {
	case !c.HighlyAvailable():
		return as.checkOwner(ctx, old)
	// The standby needs a new sync then.
	case old.HighlyAvailable() && misfit == nil && c.DiskLayout() != old.DiskLayout():
		return as.checkOwner(ctx, old)
	case c.Waiting(), old.HighlyAvailable() && misfit == nil:
		return nil
	}
	if err := as.checkOwner(ctx, old); err != nil {
		return err
	}
	c.HA.Standby = old.HA.Standby
	d := as.choose(ctx, &c, "")
	switch {
	case d.Host != "":
		set.Standby = &d.Host
		return nil
	case misfit != nil:
		return api.Errorf(api.CodeNoFit, "add capacity, or switch high availability off with --ha=false", "%v; %s",
			misfit, d.Why)
	}
	return api.Errorf(api.CodeNoFit, "add a host, or free capacity on one", "%s cannot be highly available: %s",
		c.Ref(), d.Why)
}
