package failover

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/containers"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// defaultWait limits the wait for a failover unless the request sets a limit.
const defaultWait = 10 * time.Minute

// Controller serves the failovers that users request.
type Controller struct {
	Store      *store.Store
	Peers      *peer.Client
	Containers *containers.Controller
}

// Force fails a container over to its standby, and returns it when it has reached its desired state there. If the owner
// is alive, it sends a last sync first. The owner or the standby aborts a failover that cannot finish.
func (fc *Controller) Force(ctx context.Context, ct string, req api.FailoverRequest) (*cluster.Container, error) {
	old, err := fc.Store.Find(ctx, ct)
	if err == nil {
		err = fc.check(ctx, old, req.Force)
	}
	if err != nil {
		return nil, err
	}
	begun, err := store.CommitAs[*cluster.Container](ctx, fc.Store, state.BeginFailover{
		ID: old.ID, Host: old.Host, Generation: old.Generation, Forced: true, AcceptLoss: req.Force,
		At: time.Now().UTC(),
	})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(time.Duration(req.Wait), defaultWait))
	defer cancel()
	var now *cluster.Container
	err = fc.Store.WaitFor(ctx, func(s *state.State) bool {
		now = s.Container(old.ID)
		return now == nil || now.HA.Failover.Attempt != begun.HA.Failover.Attempt
	})
	switch standby := begun.HA.Standby; {
	case err != nil:
		return nil, api.Errorf(api.CodeTimeout, "the failover continues; see 'vzcluster show "+old.Key()+"'",
			"%s has not failed over to %s yet", old.Ref(), standby)
	case now == nil || now.HA.TakenOver <= old.Generation:
		return nil, explainEnd(begun, now)
	}
	return fc.Containers.Wait(ctx, old.ID, containers.Reached(now.Desired))
}

// explainEnd says why a failover has ended without a takeover. Now is nil if the container is gone.
func explainEnd(begun, now *cluster.Container) error {
	if now != nil {
		for _, e := range slices.Backward(now.History) {
			if e.What == cluster.EventBlocked && !slices.Contains(begun.History, e) {
				return api.Errorf(api.CodeRefused, "", "%s stays on %s: %s", begun.Ref(), begun.Host, e.Why)
			}
		}
	}
	return api.Errorf(api.CodeFailed, "see 'vzcluster show "+begun.Key()+"'; --force fails over without a last sync",
		"%s stays on %s: its last sync failed, or %s could not take over", begun.Ref(), begun.Host, begun.HA.Standby)
}

// check refuses a failover that cannot work, or that would lose more than the user expects from a host that is alive.
func (fc *Controller) check(ctx context.Context, c *cluster.Container, acceptLoss bool) error {
	if err := c.CheckFailover(); err != nil {
		return err
	}
	if !fc.Peers.Reachable(ctx, c.HA.Standby) {
		return api.Errorf(api.CodeRefused, "see 'vzcluster host ls'",
			"%s, the host of the standby of %s, does not respond", c.HA.Standby, c.Ref())
	}
	var refusal error
	switch {
	case c.WritesShared():
		refusal = api.Errorf(api.CodeRefused, "use 'vzcluster migrate "+c.Key()+"', or switch "+c.Host+" off yourself",
			"%s has a writable shared mount, so a failover would switch %s off", c.Ref(), c.Host)
	case c.Operation != "":
		refusal = api.Errorf(api.CodeConflict, "try again when it has finished", "operation %s of %s is in progress",
			c.Operation, c.Ref())
	case c.Desired == cluster.WantSuspended:
		refusal = api.Errorf(api.CodeRefused, "resume or stop it first",
			"%s is suspended, and its standby does not have its memory", c.Ref())
	}
	if refusal != nil && fc.Peers.Reachable(ctx, c.Host) {
		return refusal
	}
	if c.HA.Stale && !acceptLoss && !fc.Peers.Reachable(ctx, c.Host) {
		return api.Errorf(api.CodeRefused,
			"wait until "+c.Host+" is back, or accept the loss with 'vzcluster failover --force "+c.Key()+"'",
			"%s is down, and the standby of %s was more than the maximum lag of %s behind", c.Host, c.Ref(), c.MaxLag())
	}
	return nil
}
