package plans

import (
	"cmp"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/migrate"
	"github.com/vzcluster/vzcluster/scheduler"
)

// retarget returns a step with another target, if its target has refused a container that must leave its host.
// Otherwise it returns the step unchanged. The leader cannot foresee every refusal: it does not know the drivers of a
// kernel, and it learns late which kernel features a container uses.
func retarget(ps *placement.Service, s *state.State, plan *cluster.Operation, step cluster.Move) cluster.Move {
	if !wasRefused(step) || !mustLeave(s, plan, step) {
		return step
	}

	c := s.Container(step.Container)
	continues := c.State == cluster.Running && cluster.IsLiveMode(cmp.Or(step.Mode, cluster.ModeLive))
	keepsProcesses := continues || c.SavedCPUClass != ""
	snap := ps.Snapshot(c.Digest)
	for i, h := range snap.Hosts {
		hasRefused := slices.ContainsFunc(plan.Steps, func(earlier cluster.Move) bool {
			return routeOf(earlier) == route{c.ID, step.From, h.Name, step.Mode} && wasRefused(earlier)
		})
		wrongClass := keepsProcesses && !sameClass(s, cluster.Move{From: step.To, To: h.Name})
		if hasRefused || wrongClass {
			snap.Hosts[i].State = cluster.HostCordoned
		}
	}
	chosen := scheduler.Place(snap, scheduler.Request{
		ID: c.ID, Need: s.NeedElsewhere(c), Rules: s.Constrained(c).PlacementRules(), Exclude: c.Host,
	})
	if chosen.Host == "" {
		return step
	}
	_, restartCause, restarts := strings.Cut(step.Why, requiresRestart)
	step.Why = "to drain " + step.From + ", after " + step.To + " has refused the container"
	if restarts {
		step.Why += requiresRestart + restartCause
	}
	step.To = chosen.Host
	step.Cost = snap.Cost(c, chosen.Host)
	return step
}

// wasRefused reports whether the target of a step has refused the container.
func wasRefused(step cluster.Move) bool { return migrate.RefusedBy(step.To, step.Reason) }

// mustLeave reports whether a step empties its source, unlike one that frees capacity or returns a container.
func mustLeave(s *state.State, plan *cluster.Operation, step cluster.Move) bool {
	source := s.Host(step.From)
	return operation.KindOf(plan).Evacuates && source != nil && source.State != cluster.HostActive
}

// route identifies the attempts of one migration.
type route struct {
	container      int
	from, to, mode string
}

func routeOf(step cluster.Move) route { return route{step.Container, step.From, step.To, step.Mode} }
