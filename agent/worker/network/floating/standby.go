package floating

import (
	"cmp"
	"context"
	"errors"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// grant promises not to take over for the Duration. This host can promise that however old its replica is.
func (k *keeper) grant(from string, r grantRequest) (reply grantReply, err error) {
	f := k.Store.State().Floating(k.network)
	k.mu.Lock()
	defer k.mu.Unlock()
	tried := max(k.trying, k.takeovers.get(k.network))
	if !mayGrant(f, from, r.Term, tried) {
		return reply, api.Errorf(api.CodeStale, "", "term %d of the floating address of network %s has ended", r.Term,
			k.network)
	}
	k.granted = k.Now()
	unfit := cmp.Or(k.checkEligible(), k.unfit)
	if unfit == nil && k.fitAt == 0 {
		unfit = errors.New("its agent is starting")
	}
	if unfit != nil {
		reply.Unfit = unfit.Error()
	}
	return reply, nil
}

// takeOver claims the addresses once the last grant has expired.
func (k *keeper) takeOver(ctx context.Context, f *cluster.Floating) error {
	k.mu.Lock()
	due := takeoverDue(f.Term, k.trying, k.Now()-k.granted, k.Duration)
	if due {
		k.trying = max(k.trying, f.Term)
	}
	k.mu.Unlock()
	if !due {
		return nil
	}
	// After a reboot, the replica may again show this term. The old holder must not get a grant then.
	if k.takeovers.get(k.network) < f.Term {
		if err := k.takeovers.put(k.network, &f.Term); err != nil {
			return err
		}
	}
	if err := k.insertFlows(f); err != nil { // the address matters more
		k.Log.Warn("failed to restore the connections of a floating address", "network", k.network, "error", err)
	}
	return k.commit(ctx, f, "", false)
}

// receive keeps the holder's connections, and claims the addresses if the holder has yielded.
func (k *keeper) receive(ctx context.Context, r flowsRequest) error {
	if r.Yield != nil {
		if err := k.acting.Acquire(ctx, 1); err != nil {
			return err
		}
		defer k.acting.Release(1)
	}
	if r.Flows != nil {
		k.mu.Lock()
		k.flows = r.Flows
		k.mu.Unlock()
	}
	if r.Yield == nil {
		return nil
	}

	if termEnded(r.Yield.Term, k.latest(), k.claim) {
		return api.Errorf(api.CodeStale, "", "term %d of %s has ended", r.Yield.Term, r.Yield)
	}
	if err := k.release(); err != nil {
		return err
	}
	if err := k.Network.Check(r.Yield.Addresses); err != nil {
		return err
	}
	if err := k.insertFlows(r.Yield); err != nil {
		return err
	}
	return k.commit(ctx, r.Yield, "", true)
}

// insertFlows must precede the claim. After it, other hosts send their containers' packets here.
func (k *keeper) insertFlows(f *cluster.Floating) error {
	k.mu.Lock()
	flows := k.flows
	k.mu.Unlock()
	k.keepFlows(f.Addresses)
	return k.Network.SetFlows(f.Addresses, flows)
}

// nudge makes the sockets of this host's containers send a packet after each takeover. The new holder then tracks the
// connections that it did not know, or their peers reset them. An idle end would otherwise wait for ever.
func (k *keeper) nudge(ctx context.Context) {
	seen := -1
	left := 0
	for wait.Sleep(ctx, 2*k.Duration.Renew()) == nil { // this host must first have learned the way to the new holder
		state := k.Store.State()
		if left > 0 {
			left--
			for _, c := range state.On(k.Host) {
				if pid := k.PID(c.ID); pid != 0 {
					if err := k.Network.Nudge(pid); err != nil {
						k.Log.Debug("failed to probe the connections of a container", "container", c.ID, "error", err)
					}
				}
			}
		}
		if f := state.Floating(k.network); f != nil {
			if seen >= 0 && f.Takeovers > seen {
				left = 2
			}
			seen = f.Takeovers
		}
	}
}
