package placement

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/scheduler"
)

// A failed preemption is retried with exponential backoff.
const (
	preemptRetry    = 10 * time.Second
	preemptMaxRetry = 10 * time.Minute
	preemptInterval = 3 * time.Second // delay after a search that found no migrations
	preemptTries    = 8               // maximum searches per round
)

// mayPreempt reports whether containers of lower priority may be migrated to free capacity for c. A preemption
// frees one host, which is not enough for a container with a standby.
func mayPreempt(c *cluster.Container) bool {
	return c.Rules.Preempt != cluster.PreemptNever && !c.HighlyAvailable()
}

// preempter returns a new model of the cluster for planning preemptions. The given hosts count as down.
func (ps *Service) preempter(unreachable ...string) *scheduler.Preempter {
	snap := ps.Snapshot("")
	for i, h := range snap.Hosts {
		snap.Hosts[i].Alive = h.Alive && !slices.Contains(unreachable, h.Name)
	}
	return scheduler.NewPreempter(snap)
}

// preemptionRound is the state of one pass over the waiting containers.
type preemptionRound struct {
	preempter *scheduler.Preempter // created on first use
	lowest    int                  // lowest priority of any container
	tries     int                  // searches left; each can take milliseconds
}

func (ps *Service) newPreemptionRound() *preemptionRound {
	if ps.noPreemption == nil {
		ps.noPreemption = map[int]time.Time{}
	}
	maps.DeleteFunc(ps.noPreemption, func(_ int, at time.Time) bool { return time.Since(at) > preemptInterval })
	round := &preemptionRound{lowest: cluster.MaxPriority, tries: preemptTries}
	for _, c := range ps.Store.State().Containers() {
		round.lowest = min(round.lowest, c.Rules.Priority)
	}
	return round
}

// preempt starts a plan that frees capacity for the waiting container c, if migrating containers of lower priority
// helps. It returns the updated reason why c waits.
func (ps *Service) preempt(
	ctx context.Context, round *preemptionRound, c *cluster.Container, why string,
) (string, error) {
	s := ps.Store.State()
	now := time.Now()
	if op := s.PreemptionFor(c.ID); op != nil {
		return waitingReason(op), nil
	}
	if !mayPreempt(c) || c.Rules.Priority <= round.lowest || s.VolumesAt(c) != "" {
		return why, nil
	}
	if slices.ContainsFunc(s.Operations(), func(o *cluster.Operation) bool { return o.IsPlan() && o.Active() }) {
		return why + "; preemption will be considered after the active plan finishes", nil
	}
	if again := nextPreemption(s, c, now); now.Before(again) {
		return fmt.Sprintf("%s; preemption failed and will be retried after %s", why, again.Format(time.RFC3339)), nil
	}
	if round.tries == 0 || now.Sub(ps.noPreemption[c.ID]) < preemptInterval {
		return why, nil
	}
	round.tries--
	if round.preempter == nil {
		round.preempter = ps.preempter()
	}
	result := round.preempter.Preempt(requestFor(s, c, ""))
	if result.Host == "" {
		ps.noPreemption[c.ID] = now
		return why, nil
	}
	op := cluster.Operation{
		ID: store.NewID(), Kind: cluster.OpPreempt, Container: c.ID, Plan: cluster.Plan{
			Host: result.Host, Automatic: true,
			Steps: result.Moves, Parallel: api.DefaultParallel,
			Offline: c.Rules.Preempt == cluster.PreemptOffline,
		}, Started: now.UTC(), Why: fmt.Sprintf("%s for %s, whose priority is %d", result.Why, c.Ref(),
			c.Rules.Priority),
	}
	started, err := store.CommitAs[*cluster.Operation](ctx, ps.Store, state.BeginPlan{Operation: op})
	switch {
	case errors.Is(err, cluster.ErrConflict), errors.Is(err, cluster.ErrNotFound), errors.Is(err, cluster.ErrStale):
		return why, nil // retried at the next state change
	case err != nil:
		return why, err
	}
	ps.Log.Info("started preemption for a waiting container", "container", c.Name, "host", op.Host, "moves",
		len(op.Steps), "operation", op.ID)
	return waitingReason(started), nil
}

func waitingReason(op *cluster.Operation) string {
	return fmt.Sprintf("waiting for plan %s, which frees capacity on %s by %s of lower priority", op.ID, op.Host,
		migrationsText(len(op.Steps)))
}

func migrationsText(n int) string {
	if n == 1 {
		return "migrating 1 container"
	}
	return fmt.Sprintf("migrating %d containers", n)
}

// nextPreemption returns the earliest time of the next preemption for c. The backoff is derived from the recorded
// plans, so it survives a change of leader.
func nextPreemption(s *state.State, c *cluster.Container, now time.Time) (at time.Time) {
	wait := preemptRetry
	for _, op := range s.Operations() {
		if op.Kind != cluster.OpPreempt || op.Container != c.ID || !op.Final() || cluster.IsInFuture(op.Ended, now) {
			continue
		}
		switch op.Status {
		case cluster.OpDone:
			at = time.Time{}
			wait = preemptRetry
			continue
		case cluster.OpAborted: // stopped by a user
			wait = preemptMaxRetry
		}
		at = op.Ended.Add(wait)
		wait = min(2*wait, preemptMaxRetry)
	}
	return at
}

// reservedCapacity returns, by host, the capacity that preemptions have reserved for waiting containers.
func reservedCapacity(s *state.State) map[string]cluster.Resources {
	reserved := map[string]cluster.Resources{}
	for _, op := range s.Preemptions() {
		if c := s.Container(op.Container); c != nil && c.Waiting() {
			reserved[op.Host] = reserved[op.Host].Add(c.Need())
		}
	}
	return reserved
}
