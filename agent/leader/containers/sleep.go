package containers

import (
	"context"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
)

// sleep asks the host of c to put it to sleep, and waits until the state shows that.
func sleep(ctx context.Context, cc *Controller, c *cluster.Container) (*cluster.Container, error) {
	started := c.State == cluster.Running || c.State == cluster.Sleeping
	switch {
	case c.Desired != cluster.WantRunning || !started:
		return nil, api.Errorf(api.CodeConflict, "only a running container can sleep", "%s is %s", c.Ref(), c.State)
	case cc.Peers.Down(ctx, c.Host):
		return nil, errNoAnswer(c)
	}
	if err := cc.Peers.Call(ctx, c.Host, api.RoutePeerSleep.With(c.ID), nil, nil); err != nil {
		return nil, unlessLate(ctx, err, c, "fallen asleep")
	}
	defer waitForPool(ctx, cc.Store, c.ID)
	return waitForSleep(ctx, cc, c, true)
}

// wake asks the host of c to wake it, and waits until the state shows that.
func wake(ctx context.Context, cc *Controller, c *cluster.Container, cause string) (*cluster.Container, error) {
	if cc.Peers.Down(ctx, c.Host) {
		return nil, errNoAnswer(c)
	}
	err := cc.Peers.Call(ctx, c.Host, api.RoutePeerWake.With(c.ID), peer.WakeRequest{Cause: cause}, nil)
	if now := cc.Store.State().Container(c.ID); err != nil && now != nil && now.Host != c.Host {
		return wake(ctx, cc, now, cause)
	} else if err != nil {
		return nil, unlessLate(ctx, err, c, "woken")
	}
	return waitForSleep(ctx, cc, c, false)
}

// unlessLate returns the error of a call to the host of c, unless the request's own timeout has ended that call. The
// host is not to blame then. Done completes "has not ... yet".
func unlessLate(ctx context.Context, err error, c *cluster.Container, done string) error {
	if ctx.Err() == nil {
		return err
	}
	return api.Errorf(api.CodeTimeout, "it may still do so; see 'vzcluster show "+c.Key()+"'", "%s has not %s yet",
		c.Ref(), done)
}

func errNoAnswer(c *cluster.Container) error {
	return api.Errorf(api.CodeConflict, "try again when "+c.Host+" is back", "%s, the host of %s, is down",
		c.Host, c.Ref())
}

// waitForSleep waits until the state shows that c has fallen asleep, or that it has woken. The next transition may
// follow at once, so the wait is bounded: the host has confirmed this one.
func waitForSleep(ctx context.Context, cc *Controller, c *cluster.Container, asleep bool) (*cluster.Container, error) {
	ctx, cancel := context.WithTimeout(ctx, store.ReadTimeout)
	defer cancel()
	now, err := cc.Wait(ctx, c.ID, func(now *cluster.Container) (bool, error) {
		done, err := Reached(cluster.WantRunning)(now)
		if !done || err != nil {
			return done, err
		}
		return (now.State == cluster.Sleeping) == asleep, nil
	})
	if ctx.Err() != nil && now != nil {
		return now, nil
	}
	return now, err
}
