package plans

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/leader/power"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
	"github.com/vzcluster/vzcluster/scheduler"
)

// consolidate plans to empty up to limit hosts (0: no limit). The plan may fill the given parked hosts, but only if
// that gains more and every freed host can be parked instead.
func consolidate(s *state.State, snap scheduler.Snapshot, limit int, parked []string) scheduler.Plan {
	plan := scheduler.Consolidate(snap, limit)
	if len(parked) == 0 {
		return plan
	}
	waking := scheduler.Consolidate(snap.AsIfAwake(parked), limit)
	woken := slices.DeleteFunc(targets(waking.Moves, waking.Standbys),
		func(h string) bool { return !slices.Contains(parked, h) })
	if len(woken) == 0 || waking.Gain <= plan.Gain || !canPark(s, waking.Freed, len(woken)) {
		return plan
	}
	waking.Why += "; it first wakes " + strings.Join(woken, ", ")
	return waking
}

// consolidateToPark is consolidate for a plan that parks the hosts that it frees. It empties a host without a power
// method only if leaving all such hosts in use would not park more of the others.
func consolidateToPark(s *state.State, snap scheduler.Snapshot, limit int, parked []string) scheduler.Plan {
	plan := consolidate(s, snap, limit, parked)
	staysOn := func(host string) bool {
		h := s.Host(host)
		return h == nil || h.Power.Method == ""
	}
	parkable := slices.DeleteFunc(slices.Clone(plan.Freed), staysOn)
	if len(parkable) == len(plan.Freed) {
		return plan
	}
	snap.MustPark = true
	if parking := consolidate(s, snap, limit, parked); len(parking.Freed) > len(parkable) {
		return parking
	}
	return plan
}

// wakeable returns the parked hosts that can be powered on.
func wakeable(s *state.State) (hosts []string) {
	for _, h := range s.Workers() {
		if h.State == cluster.HostParked && h.Power.Method != "" {
			hosts = append(hosts, h.Name)
		}
	}
	return hosts
}

// canPark reports whether the hosts can be parked once they are empty and others have been woken.
func canPark(s *state.State, hosts []string, woken int) bool {
	awake := woken
	all := s.Hosts()
	for _, h := range all {
		if slices.Contains(hosts, h.Name) {
			if h.Power.Method == "" {
				return false
			}
		} else if h.State.Awake() {
			awake++
		}
	}
	return awake >= min(cluster.VotersFor(len(all)), 3) // the state refuses to park more
}

// targets returns the hosts that receive a container or a standby, sorted. It ignores finished steps.
func targets(steps []cluster.Move, standbys []cluster.StandbyMove) (hosts []string) {
	for _, step := range steps {
		if step.Status == "" || step.Status == cluster.StepRunning {
			hosts = append(hosts, step.To)
		}
	}
	for _, m := range standbys {
		if m.To != "" {
			hosts = append(hosts, m.To)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(hosts)))
}

// wakeTimeout is how long a plan waits for the hosts that it wakes. It allows several attempts.
const wakeTimeout = 5 * power.WakeInterval

// wakeTargets wakes the parked hosts that a consolidation fills, and waits until they accept containers or the plan no
// longer runs. It returns why the plan must fail, or "".
func (ex *Executor) wakeTargets(ctx context.Context, plan *cluster.Operation) (failure string, err error) {
	if plan.Kind != cluster.OpConsolidate || !plan.Park {
		return "", nil
	}
	hosts := targets(plan.Steps, plan.Standbys)
	asleep := map[string]bool{}
	for start := time.Now(); ex.isRunning(plan.ID); {
		var late []string
		for _, name := range hosts {
			h := ex.Store.State().Host(name)
			if h == nil {
				continue
			}
			if h.State == cluster.HostParked && !stillShuttingDown(ex.Peers, ex.Timing, h, time.Now()) {
				if err := ex.Power.SetHostState(ctx, name, cluster.HostWaking,
					"needed by operation "+plan.ID); err != nil {
					return "", err
				}
			}
			if why := h.State.WhyNotWoken(h.Detail); why != "" {
				return fmt.Sprintf("failed to wake %s: %s; check the power control, and run the command again", name,
					why), nil
			}
			asleep[name] = asleep[name] || !h.State.Awake()
			ready := h.State.Awake() && ex.Peers.Healthy(name)
			if asleep[name] && !ready {
				late = append(late, name)
			}
		}
		if len(late) == 0 {
			break
		}
		if time.Since(start) > wakeTimeout {
			return fmt.Sprintf("failed to wake %s within %s; check the power control, and run the command again",
				strings.Join(late, ", "), wakeTimeout), nil
		}
		if wait.Sleep(ctx, ex.Timing.Retry) != nil {
			return "", ctx.Err()
		}
	}
	return "", nil
}
