package lease

import (
	"context"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	protocol "github.com/vzcluster/vzcluster/cluster/lease"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
)

// Run renews and enforces the leases until ctx is done. It needs neither a leader nor a current replica.
func (r *Enforcer) Run(ctx context.Context) error {
	defer r.tasks.Wait()
	r.tasks.Go(func() { r.claimMissing(ctx) })
	tick := time.NewTicker(r.Duration.Renew())
	defer tick.Stop()

	due := true
	woken := false
	ticks := tick.C
	for {
		replicated := r.Store.Changed()
		r.apply(func(h *protocol.Holder, now time.Duration) {
			s := r.Store.State()
			for _, l := range h.Leases() {
				h.Observe(now, protocol.ViewOf(s, l.ID))
			}
		})
		if due || woken {
			r.renew(ctx, due)
		}
		changed, expires := r.enforce(ctx, due || woken)
		due = false
		woken = false
		if r.unused() {
			ticks = nil // a new lease signals changed, and a new standby replicated
		} else if ticks == nil {
			tick.Reset(r.Duration.Renew())
			ticks = tick.C
		}
		select {
		case <-ctx.Done():
			return nil
		case at := <-ticks:
			due = true
			if time.Since(at) > r.Duration.Renew()/5 && r.needed() {
				r.late(time.Since(at))
			}
		case <-r.wake:
			woken = true
		case <-replicated:
		case <-changed:
		case <-expires:
		}
	}
}

// claimMissing claims the leases that the state expects this host to hold. A reboot erases those of stopped containers,
// and a new cluster epoch can bring back a standby that was already given up.
func (r *Renewer) claimMissing(ctx context.Context) {
	if !r.Store.WaitReplayed(ctx) {
		return
	}
	for _, c := range r.Store.State().On(r.Host) {
		if _, held := r.lease(c.ID); c.HA.Leased() && !held {
			if err := r.own(c); err != nil {
				r.Log.Warn("failed to claim a lease", "container", c.ID, "error", err)
			}
		}
	}
}

// apply is update for changes that cannot fail and that no caller waits for.
func (r *Renewer) apply(change func(h *protocol.Holder, now time.Duration)) {
	err := r.update(func(h *protocol.Holder, now time.Duration) error {
		change(h, now)
		return nil
	})
	if err != nil {
		r.Log.Error("failed to apply the leases", "error", err)
	}
}

// unused reports whether this host has no record of a lease, and grants none.
func (r *Renewer) unused() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.holder.Leases()) == 0 && len(r.stored) == 0 && len(r.Store.State().StandbysOn(r.Host)) == 0
}

// needed reports whether this host holds or grants any lease.
func (r *Renewer) needed() bool {
	requests, _ := r.requests()
	return len(requests) > 0 || len(r.Store.State().StandbysOn(r.Host)) > 0
}

// late slows this host's other work. A peer that does not answer is no reason for that.
func (r *Renewer) late(delay time.Duration) {
	if r.Pacer.Slow(r.Duration.Grant()) {
		r.Log.Info("slowed starts, syncs and transfers, because a lease renewal was late", "delay",
			delay.Round(time.Millisecond))
	}
}

// requests returns the requests of one renewal by standby, and the time from which their grants count.
func (r *Renewer) requests() (byStandby map[string][]protocol.Request, asked time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	byStandby = map[string][]protocol.Request{}
	for _, request := range r.holder.Requests() {
		byStandby[request.Standby] = append(byStandby[request.Standby], request)
	}
	return byStandby, kernel.BootTime()
}

// renew starts one request to each standby. A renewal that is due does not wait for earlier ones, so a lost message
// costs one interval. The others run one at a time, so many starts share a few requests.
func (r *Renewer) renew(ctx context.Context, due bool) {
	byStandby, asked := r.requests()
	for standby, requests := range byStandby {
		r.tasks.Go(func() {
			if due {
				r.ask(ctx, asked, standby, requests)
				return
			}
			r.extra.do(standby, func() {
				if byStandby, asked := r.requests(); len(byStandby[standby]) > 0 {
					r.ask(ctx, asked, standby, byStandby[standby])
				}
			})
		})
	}
}

// ask asks the standby, and the quorum for the leases that the standby does not renew quickly. Each request to the
// quorum appends to the raft log. A request runs for as long as its grant could be valid, because canceling it closes
// its connection.
func (r *Renewer) ask(ctx context.Context, asked time.Duration, standby string, requests []protocol.Request) {
	refused := make(chan []protocol.Request, 1)
	r.tasks.Go(func() { refused <- r.askStandby(ctx, asked, standby, slices.Clone(requests)) })
	open := requests
	select {
	case open = <-refused:
	case <-time.After(r.Duration.Renew() / 2):
	}
	if len(open) > 0 {
		r.askQuorum(ctx, open)
	}
}

// askStandby returns the requests that did not renew a lease.
func (r *Renewer) askStandby(
	ctx context.Context, asked time.Duration, standby string, requests []protocol.Request,
) (refused []protocol.Request) {
	ctx, cancel := context.WithTimeout(ctx, r.Duration.Valid())
	defer cancel()
	var replies []protocol.Reply
	if err := r.Peers.Call(ctx, standby, api.RoutePeerLeaseGrant, requests, &replies); err != nil ||
		len(replies) != len(requests) {
		r.Log.Debug("failed to ask a standby for leases", "standby", standby, "error", err)
		return requests
	}
	r.apply(func(h *protocol.Holder, now time.Duration) {
		for i, reply := range replies {
			if !h.FromStandby(asked, now, requests[i], reply) {
				refused = append(refused, requests[i])
			}
		}
	})
	if took := kernel.BootTime() - asked; took > r.Duration.Renew()/2 {
		r.late(took)
	}
	return refused
}

func (r *Renewer) askQuorum(ctx context.Context, requests []protocol.Request) {
	ctx, cancel := context.WithTimeout(ctx, r.Duration.Valid())
	defer cancel()
	ids := make([]int, len(requests))
	for i, request := range requests {
		ids[i] = request.ID
	}
	asked := kernel.BootTime()
	views, err := r.Store.ReadLeases(ctx, ids)
	if err != nil {
		r.Log.Debug("failed to ask the quorum for leases", "error", err)
		return
	}
	r.apply(func(h *protocol.Holder, now time.Duration) {
		for _, v := range views {
			h.FromQuorum(asked, now, v)
		}
	})
}
