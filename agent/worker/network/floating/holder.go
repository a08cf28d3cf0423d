package floating

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// hold takes a step on the host that f names as the holder.
func (k *keeper) hold(ctx context.Context, f *cluster.Floating, fit bool) error {
	if k.claim != nil {
		if err := k.maintain(f); err != nil {
			return err
		}
	}

	v := k.observe(f, fit)
	next := decideHolder(v)
	if next == doFindSuccessor {
		if to, _ := k.candidate(ctx, f, v.mustYield()); to != "" {
			return k.handOver(ctx, f, to)
		}
		v.hosts = k.Store.State().Hosts() // the search may have taken seconds
		next = decideClaim(v)
	}
	return k.perform(ctx, f, next)
}

// maintain does what a holder can do without other hosts.
func (k *keeper) maintain(f *cluster.Floating) error {
	c := *k.claim
	if removed := without(c.Addresses, f.Addresses); len(removed) > 0 {
		if err := k.Network.Reset(removed); err != nil {
			k.Log.Warn("failed to reset the connections of a removed floating address", "network", k.network,
				"error", err)
		}
		k.mu.Lock()
		c.Addresses = without(c.Addresses, removed)
		err := k.Network.Lease(removed, 0)
		if err == nil {
			k.claim = &claim{c.Term, c.Addresses, c.Standby}
		}
		k.mu.Unlock()
		if err = errors.Join(err, k.Network.Lower(removed), k.claims.put(k.network, &c)); err != nil {
			return err
		}
	}
	// The standby was dropped, but the answer was lost. That host may have been the only voter, and be off by now.
	if f.Term > c.Term && f.Standby == "" && c.Standby != "" {
		if err := k.setClaim(&claim{f.Term, c.Addresses, ""}); err != nil {
			return err
		}
	}
	var err error
	k.mu.Lock()
	if k.claim.Standby == "" {
		err = k.Network.Lease(c.Addresses, forever) // an earlier agent may have crashed before this call
	} else if k.Now() > k.renewed+k.Duration.Valid() {
		k.raises = 0
	}
	k.mu.Unlock()
	if err = errors.Join(err, k.raise()); err != nil { // checkFitness finds a lasting cause
		k.Log.Debug("failed to announce a floating address", "network", k.network, "error", err)
	}
	return nil
}

// raise announces the addresses in the first steps, because a frame may be lost. It repeats that now and then, which
// also restores an address that a network manager has removed.
func (k *keeper) raise() error {
	k.raises++
	if k.raises > 4 && k.raises%10 != 0 {
		return nil
	}
	return k.Network.Raise(k.claim.Addresses)
}

// candidate returns a host that is ready for the addresses, or "". It prefers the standby. The host has granted a lease
// for a request that was sent at the returned time. With faulty, it may have a network fault.
func (k *keeper) candidate(ctx context.Context, f *cluster.Floating, faulty bool) (host string, asked time.Duration) {
	for _, h := range candidates(k.Store.State().Hosts(), f.Standby, faulty) {
		if !k.isCandidate(h) {
			continue
		}
		asked = k.Now()
		if reply, err := k.ask(ctx, h.Name, f.Term, k.Duration.Suspect()); err == nil && reply.Unfit == "" {
			return h.Name, asked
		}
	}
	return "", 0
}

func (k *keeper) ask(
	ctx context.Context, host string, term uint64, timeout time.Duration,
) (reply grantReply, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err = k.Peers.Call(ctx, host, api.RoutePeerFloatingGrant, grantRequest{k.network, term}, &reply)
	return reply, err
}

// addStandby limits the lease to the grants of a host, and only then lets that host take over.
func (k *keeper) addStandby(ctx context.Context, f *cluster.Floating) error {
	standby, asked := k.candidate(ctx, f, true)
	if standby == "" {
		return nil
	}
	k.mu.Lock()
	k.renewed = asked
	k.mu.Unlock()
	if err := k.setClaim(&claim{f.Term, f.Addresses, standby}); err != nil {
		return err
	}
	return k.commit(ctx, f, standby, false)
}

// handOver stops using the addresses and lets another host claim them, with their connections. If that fails, this host
// claims them again. The state accepts only one of the two.
func (k *keeper) handOver(ctx context.Context, f *cluster.Floating, to string) (err error) {
	req := flowsRequest{Network: k.network, Yield: f}
	k.yielded = true
	if c := k.claim; c == nil {
		err = k.claims.put(k.network, nil) // an earlier deletion may have failed
	} else {
		if err = k.stop(); err == nil {
			req.Flows, err = k.Network.Flows(c.Addresses, true)
		}
		defer func() {
			if k.claim == nil {
				err = errors.Join(err, k.Network.Lower(c.Addresses))
			}
		}()
	}
	if err == nil {
		call, cancel := context.WithTimeout(ctx, k.Duration.Grant())
		defer cancel()
		if err = k.Peers.Call(call, to, api.RoutePeerFloatingFlows, req, nil); err == nil {
			k.known = &cluster.Floating{
				Network: k.network, Addresses: f.Addresses, Holder: to, Term: f.Term + 1,
			}
			k.yielded = false
			return nil
		}
	}
	k.retryAt = k.Now() + k.Duration.Grant()
	if k.Network.Check(f.Addresses) == nil {
		err = errors.Join(err, k.commit(ctx, f, "", false))
	}
	return fmt.Errorf("failed to hand it over to %s: %w", to, err)
}

func (k *keeper) current() *claim {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.claim
}

// renew extends the lease with the standby's grants. It needs neither a leader nor the replica.
func (k *keeper) renew(ctx context.Context) {
	for next := true; next; next = wait.Sleep(ctx, k.Duration.Renew()) == nil {
		c := k.current()
		asked := k.Now()
		if c == nil || c.Standby == "" {
			continue
		}
		reply, err := k.ask(ctx, c.Standby, c.Term, k.Duration.Valid()/2)
		k.mu.Lock()
		if err == nil && k.claim == c {
			k.renewed = asked
			k.refused = reply.Unfit != ""
			if err := k.Network.Lease(c.Addresses, asked+k.Duration.Valid()); err != nil {
				k.Log.Warn("failed to renew the lease of a floating address", "network", k.network, "error", err)
			}
		}
		k.mu.Unlock()
	}
}

// sync sends the open connections to the standby, so that they survive a takeover.
func (k *keeper) sync(ctx context.Context) {
	const pausePerWork = 50 // a host with many connections sends them less often
	for took := time.Duration(0); wait.Sleep(ctx, max(4*k.Duration.Renew(), pausePerWork*took)) == nil; {
		c := cmp.Or(k.current(), &claim{})
		began := k.Now()
		took = 0
		if c.Standby == "" {
			continue
		}
		flows, err := k.Network.Flows(c.Addresses, false)
		took = min(k.Now()-began, k.Duration.Renew())
		if err == nil {
			call, cancel := context.WithTimeout(ctx, k.Duration.Grant())
			err = k.Peers.Call(call, c.Standby, api.RoutePeerFloatingFlows,
				flowsRequest{Network: k.network, Flows: flows}, nil)
			cancel()
		}
		if err != nil {
			k.Log.Debug("failed to send the connections of a floating address", "network", k.network, "to", c.Standby,
				"error", err)
		}
	}
}
