package plans

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/leader/power"
	"github.com/vzcluster/vzcluster/agent/leader/standbys"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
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

	needed     scheduler.Hold       // a plan
	wanted     []string             // the hosts that this plan fills
	emptySince map[string]time.Time // by host
	nextSearch time.Time            // after a slow search
}

// Tick parks or wakes hosts and starts at most one plan. A plan starts only inside the window, after the cooldown, and
// once it has been needed for the hold time.
func (au *Automation) Tick(ctx context.Context, now time.Time) error {
	s := au.Store.State()
	a := s.Automation().WithDefaults()
	if err := au.managePower(ctx, a, now); err != nil {
		return err
	}
	enabled := a.Rebalance || a.Consolidate
	if !enabled || !a.Window.Open(now) || !au.cooledDown(s, a, now) {
		au.needed = scheduler.Hold{}
		au.wanted = nil
		return nil
	}
	if now.Before(au.nextSearch) {
		return nil
	}
	op := cluster.Operation{Kind: cluster.OpRebalance, Plan: cluster.Plan{Automatic: true}}
	plan := scheduler.Plan{}
	began := time.Now()
	if a.Consolidate {
		op.Kind = cluster.OpConsolidate
		op.Park = a.Park
		plan = au.consolidation(s, a, now)
	} else {
		plan = scheduler.Rebalance(au.SteadySnapshot(a, now), a.Imbalance)
	}
	au.nextSearch = now.Add(pauseAfterSearch(time.Since(began)))
	au.wanted = targets(plan.Moves, plan.Standbys)
	au.Placement.MeasureLater(plan.Moves)
	if !au.needed.Lasted(!plan.Empty(), now, time.Duration(a.HoldMS)*time.Millisecond) {
		return nil
	}
	au.needed = scheduler.Hold{}
	op.ID = store.NewID()
	op.Started = now.UTC()
	op.Steps = plan.Moves
	op.Why = plan.Why + scheduler.DescribeCost(plan.Moves, scheduler.Duration(plan.Moves, op.Parallel, s.Policy()))
	op.Freed = plan.Freed
	op.Kept = plan.Kept
	op.Standbys = plan.Standbys
	_, err := store.CommitAs[*cluster.Operation](ctx, au.Store, state.BeginPlan{Operation: op})
	return err
}

// pauseAfterSearch returns how long to wait after a search. The other duties wait during a search, so slow searches
// get at most 5% of the time.
func pauseAfterSearch(took time.Duration) time.Duration {
	if took < 200*time.Millisecond {
		return 0
	}
	return 19 * took
}

// cooledDown reports whether no plan is active and the cooldown after the last one has passed.
func (au *Automation) cooledDown(s *state.State, a cluster.Automation, now time.Time) bool {
	for _, op := range s.Operations() {
		if !op.IsPlan() {
			continue
		}
		coolingDown := op.Final() && cluster.Age(op.Ended, now) < time.Duration(a.CoolDownMS)*time.Millisecond
		if op.Active() || coolingDown {
			return false
		}
	}
	return true
}

// SteadySnapshot returns the snapshot for automatic plans. It ignores load bursts, and protects recently migrated
// containers and recently woken or uncordoned hosts.
func (au *Automation) SteadySnapshot(a cluster.Automation, now time.Time) scheduler.Snapshot {
	snap := au.Placement.Snapshot("").Automatic(a, now)
	s := au.Store.State()
	for i := range snap.Hosts {
		v := &snap.Hosts[i]
		if h := s.Host(v.Name); h != nil && cluster.Age(h.Since, now) < snap.Cooldown {
			v.RecentlyOpened = true
		}
	}
	return snap
}

// consolidation plans to empty one host, if enough spare capacity remains. Otherwise it tries to exchange several hosts
// for empty ones. Hosts with pinned containers stay in use.
func (au *Automation) consolidation(s *state.State, a cluster.Automation, now time.Time) scheduler.Plan {
	snap := au.SteadySnapshot(a, now)
	var parked []string
	plan := consolidate
	if a.Park {
		plan = consolidateToPark
		parked = slices.DeleteFunc(wakeable(s), func(host string) bool { return failedToFill(s, host, now) })
	}
	return scheduler.NextConsolidation(snap, a.Spare, parked,
		func(snap scheduler.Snapshot, limit int) scheduler.Plan { return plan(s, snap, limit, parked) })
}

// wakeBackoff is how long automatic plans do not wake a host that a plan failed to fill. Otherwise a lasting fault
// would power the host on and off again and again.
const wakeBackoff = 24 * time.Hour

// failedToFill reports whether a recent consolidation did not complete a migration to the host.
func failedToFill(s *state.State, host string, now time.Time) bool {
	return slices.ContainsFunc(s.Operations(), func(op *cluster.Operation) bool {
		recent := op.Kind == cluster.OpConsolidate && op.Final() && cluster.Age(op.Ended, now) < wakeBackoff
		return recent && slices.ContainsFunc(latestSteps(op.Steps),
			func(m cluster.Move) bool { return m.To == host && m.Status != cluster.StepDone })
	})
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
				if !power.Overdue(host, now) { // one at a time, but a host that does not start blocks no other
					return nil
				}
			case cluster.HostParked:
				if stillShuttingDown(au.Peers, au.Timing, host, now) {
					return nil
				}
				return au.Power.SetHostState(ctx, host.Name, cluster.HostWaking, why)
			}
		}
	}
	since := map[string]time.Time{}
	awaited := au.awaited(s)
	for _, host := range s.Workers() {
		canPark := host.State == cluster.HostActive && host.Power.Method != "" && au.Peers.Follows(host.Name)
		isEmpty := s.Reserved(host.Name) == cluster.Resources{} && s.CountOn(host.Name) == 0
		if !canPark || !isEmpty || slices.Contains(awaited, host.Name) {
			continue
		}
		if s.CheckNoUnusedVolumes(host.Name) != nil { // a request for such a volume would not wake the host
			continue
		}
		since[host.Name] = now
		if t, ok := au.emptySince[host.Name]; ok {
			since[host.Name] = t
		}
	}
	au.emptySince = since
	// The spare capacity may allow only some idle hosts to be parked.
	for _, host := range slices.SortedStableFunc(slices.Values(s.Hosts()),
		func(x, y *cluster.Host) int { return cmp.Compare(y.Watts, x.Watts) }) {
		t, free := since[host.Name]
		if !free || now.Sub(t) < time.Duration(a.IdleMS)*time.Millisecond {
			continue
		}
		neededAsSpare := scheduler.SparePercent(au.Placement.Hosts(), []string{host.Name}, nil) < a.Spare
		if neededAsSpare || len(s.Waiting()) > 0 || au.Standbys.Lacking() != nil {
			continue
		}
		parking := state.SetHostState{
			Name: host.Name, State: cluster.HostParking, Settled: true, At: now.UTC(),
			Detail: fmt.Sprintf("idle for %s", now.Sub(t).Round(time.Second)),
		}
		if _, _, err := s.Apply(parking); err == nil {
			_, err = store.CommitAs[*cluster.Host](ctx, au.Store, parking)
			return err
		}
	}
	return nil
}

// stillShuttingDown reports whether a parked host would miss a wake-up.
func stillShuttingDown(peers *peer.Client, timing config.Timing, h *cluster.Host, now time.Time) bool {
	return peers.Alive(h.Name) && cluster.Age(h.Since, now) < 2*timing.DeadHost
}

// awaited returns the hosts that an active plan, or the one that is about to start, has yet to fill.
func (au *Automation) awaited(s *state.State) []string {
	hosts := slices.Clone(au.wanted)
	for _, op := range s.Operations() {
		if op.IsPlan() && op.Active() {
			hosts = append(hosts, targets(op.Steps, op.Standbys)...)
		}
	}
	return hosts
}

// shortage returns why another host is needed, or "".
func (au *Automation) shortage(s *state.State, a cluster.Automation) string {
	if w := s.Waiting(); len(w) > 0 {
		return w[0].Ref() + " is waiting for capacity"
	}
	if c := au.Standbys.Lacking(); c != nil {
		return "no host can take a standby of " + c.Ref()
	}
	if free := scheduler.SparePercent(au.Placement.Hosts(), nil, nil); free < a.Spare/2 {
		return fmt.Sprintf("only %d%% of the active hosts' capacity is free", free)
	}
	if au.Placement.RefusedWithin(power.WakeInterval) {
		return "no host had capacity for a container"
	}
	return ""
}
