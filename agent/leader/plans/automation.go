package plans

import (
	"context"
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/leader/power"
	"github.com/vzcluster/vzcluster/agent/leader/standbys"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/scheduler"
)

// Automation is the duty that rebalances, consolidates, parks and wakes hosts according to the cluster settings. It
// acts only on conditions that persist. Each term needs a new one.
type Automation struct {
	Store     *store.Store
	Peers     *peer.Client
	Placement *placement.Service
	Power     *power.Controller
	Standbys  *standbys.Assigner
	Timing    config.Timing

	neededSince time.Time            // since when a plan has been needed
	emptySince  map[string]time.Time // by host
}

// Tick parks or wakes hosts and starts at most one plan. A plan starts only inside the window, after the cooldown, and
// once it has been needed for the hold time.
func (au *Automation) Tick(ctx context.Context, now time.Time) error {
	s := au.Store.State()
	a := s.Automation().WithDefaults()
	if err := au.managePower(ctx, a, now); err != nil {
		return err
	}
	if !a.Rebalance && !a.Consolidate || !a.Window.Open(now) || !au.cooledDown(s, a, now) {
		au.neededSince = time.Time{}
		return nil
	}
	op, plan := cluster.Operation{Kind: cluster.OpRebalance, Automatic: true}, scheduler.Plan{}
	if a.Consolidate {
		op.Kind, op.Park = cluster.OpConsolidate, a.Park
		plan = au.consolidation(s, a, now)
	} else {
		plan = scheduler.Rebalance(au.SteadySnapshot(a, now), a.Imbalance)
	}
	switch {
	case plan.Empty():
		au.neededSince = time.Time{}
		return nil
	case au.neededSince.IsZero():
		au.neededSince = now
	}
	if now.Sub(au.neededSince) < time.Duration(a.HoldMS)*time.Millisecond {
		return nil
	}
	au.neededSince = time.Time{}
	op.ID, op.Started, op.Steps, op.Why, op.Freed, op.Kept = store.NewID(), now.UTC(), plan.Moves, plan.Why, plan.Freed, plan.Kept
	op.Standbys = plan.Standbys
	_, err := store.CommitAs[*cluster.Operation](ctx, au.Store, cluster.BeginPlan{Operation: op})
	return err
}

// cooledDown reports whether no plan is active and the cooldown after the last one has passed.
func (au *Automation) cooledDown(s *cluster.State, a cluster.Automation, now time.Time) bool {
	for _, op := range s.Operations() {
		if op.IsPlan() && (op.Active() || op.Final() && now.Sub(op.Ended) < time.Duration(a.CoolDownMS)*time.Millisecond) {
			return false
		}
	}
	return true
}

// SteadySnapshot returns the snapshot for automatic plans. It ignores load bursts, and protects recently migrated
// containers and recently woken or uncordoned hosts.
func (au *Automation) SteadySnapshot(a cluster.Automation, now time.Time) scheduler.Snapshot {
	snap := au.Placement.Snapshot("").Steady()
	snap.Now, snap.Cooldown = now, time.Duration(a.RestMS)*time.Millisecond
	s := au.Store.State()
	for i := range snap.Hosts {
		v := &snap.Hosts[i]
		if h := s.Host(v.Name); h != nil && now.Sub(h.Since) < snap.Cooldown {
			v.RecentlyOpened = true
		}
	}
	return snap
}

// consolidation plans to empty one host, if enough spare capacity remains. Hosts with pinned containers stay in use.
func (au *Automation) consolidation(s *cluster.State, a cluster.Automation, now time.Time) scheduler.Plan {
	plan := scheduler.Consolidate(au.SteadySnapshot(a, now), 1)
	if len(plan.Freed) != 1 || au.sparePercent(s, plan.Freed[0]) < a.Spare {
		return scheduler.Plan{}
	}
	return plan
}

// sparePercent returns the free percentage of memory or CPU, whichever is lower, on the active hosts except without.
func (au *Automation) sparePercent(s *cluster.State, without string) int {
	var capacity, used cluster.Resources
	for _, h := range s.Workers() {
		used = used.Add(s.Reserved(h.Name))
		if h.Name != without && h.State == cluster.HostActive && au.Peers.Healthy(h.Name) {
			capacity = capacity.Add(s.Policy().Offer(h))
		}
	}
	left := func(capacity, used int64) int {
		if capacity <= 0 {
			return 0
		}
		return int(max(capacity-used, 0) * 100 / capacity)
	}
	return min(left(capacity.RAM, used.RAM), left(capacity.MilliCPU, used.MilliCPU))
}

// managePower parks a host that has been idle long enough, and wakes one on a shortage. The threshold for waking is
// half the spare capacity, so that the next container does not wake a host that was just parked.
func (au *Automation) managePower(ctx context.Context, a cluster.Automation, now time.Time) error {
	s := au.Store.State()
	if !a.Park {
		au.emptySince = nil
		return nil
	}
	if why := au.shortage(s, a); why != "" {
		for _, host := range s.Hosts() {
			switch host.State {
			case cluster.HostWaking:
				return nil // one at a time
			case cluster.HostParked:
				if au.Peers.Alive(host.Name) && now.Sub(host.Since) < 2*au.Timing.DeadHost {
					return nil // still shutting down; it would miss the wake-up
				}
				return au.Power.SetHostState(ctx, host.Name, cluster.HostWaking, why)
			}
		}
	}
	since := map[string]time.Time{}
	for _, host := range s.Workers() {
		if host.State != cluster.HostActive || host.Power.Method == "" || !au.Peers.Follows(host.Name) || s.Reserved(host.Name) != (cluster.Resources{}) {
			continue
		}
		since[host.Name] = now
		if t, ok := au.emptySince[host.Name]; ok {
			since[host.Name] = t
		}
	}
	au.emptySince = since
	for _, host := range s.Hosts() {
		t, free := since[host.Name]
		if !free || now.Sub(t) < time.Duration(a.IdleMS)*time.Millisecond || au.sparePercent(s, host.Name) < a.Spare || len(s.Waiting()) > 0 || au.Standbys.Lacking() != nil {
			continue
		}
		parking := cluster.SetHostState{Name: host.Name, State: cluster.HostParking, Settled: true, At: now.UTC(), Detail: fmt.Sprintf("idle for %s", now.Sub(t).Round(time.Second))}
		if _, _, err := s.Apply(parking); err == nil {
			_, err = store.CommitAs[*cluster.Host](ctx, au.Store, parking)
			return err
		}
	}
	return nil
}

// shortage returns why another host is needed, or "".
func (au *Automation) shortage(s *cluster.State, a cluster.Automation) string {
	if w := s.Waiting(); len(w) > 0 {
		return w[0].Ref() + " is waiting for capacity"
	}
	if c := au.Standbys.Lacking(); c != nil {
		return "no host can take a standby of " + c.Ref()
	}
	if free := au.sparePercent(s, ""); free < a.Spare/2 {
		return fmt.Sprintf("only %d%% of the active hosts' capacity is free", free)
	}
	if au.Placement.RefusedWithin(power.WakeInterval) {
		return "no host had capacity for a container"
	}
	return ""
}
