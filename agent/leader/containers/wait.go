package containers

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// Condition reports whether a wait for a container is over. c is nil if the container no longer exists.
type Condition func(c *cluster.Container) (done bool, err error)

// codeOfFailure classifies the error that a host has reported. After a trial restore, nothing has changed.
func codeOfFailure(message string) api.Code {
	if runtime.IsTrialFailure(message) {
		return api.CodeRefused
	}
	return api.CodeFailed
}

// Reached returns a Condition that holds once the container is in the state want. The Condition returns an error if the
// container fails or another state is requested.
func Reached(want cluster.Desired) Condition {
	return func(c *cluster.Container) (bool, error) {
		if want == cluster.WantDestroyed {
			return c == nil, nil
		}
		if c == nil {
			return true, fmt.Errorf("the container was destroyed during the request: %w", cluster.ErrNotFound)
		}

		exited := c.State == cluster.Stopped && cluster.Finished(c.State, c.Detail)
		suspendsInstead := want == cluster.WantStopped && c.Desired == cluster.WantSuspended
		switch {
		case want == cluster.WantSuspended && c.Desired == cluster.WantRunning && c.Detail != "":
			return true, api.Errorf(codeOfFailure(c.Detail), "it is still running", "failed to suspend %s: %s", c.Ref(),
				strings.TrimPrefix(c.Detail, peer.NotSuspended))
		case want == cluster.WantRunning && c.Desired != want && exited:
			return true, nil
		case want == cluster.WantRunning && c.Remove && c.InTrash():
			return true, api.Errorf(api.CodeFailed, "it is in the trash", "%s has ended: %s", c.Ref(), c.Detail)
		case suspendsInstead && c.IsSuspending():
			return false, nil
		case suspendsInstead && c.InTrash(): // a container keeps its memory there
			return true, nil
		case suspendsInstead:
			return true, api.Errorf(api.CodeFailed, "see 'vzcluster events "+c.Key()+"'; "+resumeOrDiscard(c),
				"%s could not wake for its shutdown, and keeps its saved memory", c.Ref())
		case c.Desired != want:
			return true, api.Errorf(api.CodeConflict, "", "another request changed the desired state of %s to %s",
				c.Ref(), c.Desired)
		case want == cluster.WantStopped:
			return c.State == cluster.Stopped, nil
		case want == cluster.WantSuspended && c.State == cluster.Stopped:
			return true, api.Errorf(api.CodeFailed, "run 'vzcluster start "+c.Key()+"' to start it",
				"%s exited before it could be suspended", c.Ref())
		case want == cluster.WantSuspended && c.State != cluster.Failed:
			return c.State == cluster.Suspended, nil
		// It will be restarted.
		case c.State == cluster.Failed && want == cluster.WantRunning && cluster.Finished(c.State, c.Detail):
			return true, nil
		case c.DiskFailed() && canFailOver(c) && !c.WritesShared():
			return true, api.Errorf(api.CodeFailed,
				"it now fails over to "+c.HA.Standby+"; see 'vzcluster show "+c.Key()+"'", "%s has failed: %s", c.Ref(),
				c.Detail)
		case c.State == cluster.Failed:
			return true, api.Errorf(api.CodeFailed, "", "%s has failed: %s", c.Ref(), c.Detail)
		}
		return c.State == cluster.Running || c.State == cluster.Sleeping, nil
	}
}

// canFailOver reports whether c has a standby that may take over and is recent enough.
func canFailOver(c *cluster.Container) bool { return c.CheckFailover() == nil && !c.HA.Stale }

// Wait blocks until done holds, ctx is done or the container's host is down or cannot follow the log. It returns the
// last record it saw.
func (cc *Controller) Wait(ctx context.Context, id int, done Condition) (*cluster.Container, error) {
	for {
		changed := cc.Store.Changed()
		seen := cc.Peers.Gossip.Changed()
		c := cc.Store.State().Container(id)
		if ok, err := done(c); ok || err != nil {
			return c, err
		}
		if c != nil && cc.Peers.Down(ctx, c.Host) {
			return c, errOwnerDown(c)
		}
		if c != nil {
			if f := cc.Peers.Fault(c.Host); f.Reason != "" && !f.Follows {
				return c, api.Errorf(api.CodeTimeout, "the request takes effect when "+c.Host+" is healthy again",
					"%s is unhealthy: %s", c.Host, f.Reason)
			}
		}
		select {
		case <-changed:
		case <-time.After(time.Second): // a fault is known a little later than the gossip that reports it
		case <-seen:
		case <-ctx.Done():
			what := fmt.Sprintf("container %d does not exist yet", id)
			if c != nil {
				what = fmt.Sprintf("%s on %s is still %s", c.Ref(), c.Host, c.State)
			}
			if c != nil && c.State == cluster.Stopping && c.Detail != "" {
				what += ": " + c.Detail
			}
			return c, api.Errorf(api.CodeTimeout, "the operation continues; see 'vzcluster ls'", "%s", what)
		}
	}
}

// errOwnerDown says what becomes of a committed request while the owner of c is down.
func errOwnerDown(c *cluster.Container) error {
	if c.Desired != cluster.WantRunning || !canFailOver(c) || c.HA.Failover.Blocked != "" {
		return rpc.ErrHostDown(c.Host)
	}
	return api.Errorf(api.CodeTimeout, "see 'vzcluster show "+c.Key()+"'",
		"%s is down; %s fails over to its standby on %s and starts there, unless %s is back first", c.Host, c.Ref(),
		c.HA.Standby, c.Host)
}
