package scheduler

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// classRule ties a container to the CPU class of its processes. The zero value allows every host.
type classRule struct {
	name      string
	suspended bool
	mayLeave  bool // other classes are a last resort, instead of forbidden
}

// classRuleOf returns the rule of a container whose host has the given class.
func (s Snapshot) classRuleOf(c *cluster.Container, hostClass string) classRule {
	switch c.State {
	case cluster.Running:
		return classRule{name: hostClass, mayLeave: s.MayRestart}
	case cluster.Suspended, cluster.Sleeping: // its host may have another CPU by now
		return classRule{name: cmp.Or(c.SavedCPUClass, hostClass), suspended: true}
	}
	return classRule{name: c.SavedCPUClass, suspended: true} // a failed resume keeps the memory
}

// KeepClass restricts the moves of a placed item to the CPU class of its host.
func (m *Model) KeepClass(item int) {
	m.items[item].class = classRule{name: m.hosts[m.Host(item)].CPUClass}
}

// leavesClass reports whether an item's processes could not continue on a host. A failover keeps no processes.
func (m *Model) leavesClass(it *Item, host int) bool {
	return it.class.name != "" && !m.failingOver && it.class.name != m.hosts[host].CPUClass
}

// classAllows reports whether the class rule of an item allows it on a host.
func (m *Model) classAllows(it *Item, host int) bool {
	return it.class.mayLeave || !m.leavesClass(it, host)
}

// restartPenalty outweighs all other parts of a score.
const restartPenalty = 1000

// classPenalty returns what a host's score loses because the item would be restarted there.
func (m *Model) classPenalty(it *Item, host int) float64 {
	if m.leavesClass(it, host) {
		return restartPenalty
	}
	return 0
}

// NeedsRestart is part of the reason why a running container stays, if only the CPU class rules a host out.
const NeedsRestart = "it needs a restart for the other CPU class"

// refusal returns why the rule forbids the hosts of other classes.
func (r classRule) refusal() string {
	if r.suspended {
		return "it is suspended, and must be resumed or stopped before it can go to the other CPU class"
	}
	return NeedsRestart
}

// restartIfBetter returns the plan that keeps all containers within their CPU class. If the snapshot allows restarts,
// and the plan with them is better, it returns that one.
func (s Snapshot) restartIfBetter(plan func(Snapshot) Plan, better func(with, without Plan) bool) Plan {
	strict := s
	strict.MayRestart = false
	without := plan(strict)
	if !s.MayRestart || !s.mixed() {
		return without
	}
	with := plan(s)
	if !better(with, without) {
		return without
	}
	s.markRestarts(with.Moves)
	return with
}

// markRestarts switches the moves of running containers to another CPU class to near-live mode.
func (s Snapshot) markRestarts(moves []cluster.Move) {
	if !s.MayRestart {
		return
	}
	class := map[string]string{}
	running := map[int]bool{}
	for _, h := range s.Hosts {
		class[h.Name] = h.CPUClass
	}
	for _, c := range s.Containers {
		running[c.ID] = c.State == cluster.Running
	}
	for i := range moves {
		if m := &moves[i]; running[m.Container] && class[m.From] != class[m.To] && m.Mode != cluster.ModeNearLive {
			m.Mode = cluster.ModeNearLive
			m.Why += fmt.Sprintf("; requires a restart: %s has another CPU class than %s", m.To, m.From)
		}
	}
}

// mixed reports whether the hosts have several CPU classes.
func (s Snapshot) mixed() bool {
	return slices.ContainsFunc(s.Hosts, func(h HostView) bool { return h.CPUClass != s.Hosts[0].CPUClass })
}

// classNote continues the explanation of an optional plan that has no moves.
func (s Snapshot) classNote() string {
	if !s.mixed() || s.MayRestart {
		return ""
	}
	return "; a running container needs a restart (--offline) to go to a host of another CPU class"
}
