package scheduler

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// classRule ties a container to the CPU class of its processes, and to kernels with the features that they use. The
// zero value allows every host.
type classRule struct {
	name      string
	needs     cluster.KernelFeatures
	suspended bool
	cloned    bool
	mayLeave  bool // other classes are a last resort, instead of forbidden
}

// Processes says what saved processes require of a host. The zero value stands for none.
type Processes struct {
	CPUClass    string
	KernelNeeds cluster.KernelFeatures
}

// classRuleOf returns the rule of a container whose host has the given class.
func (s Snapshot) classRuleOf(c *cluster.Container, cpu string) classRule {
	switch c.State {
	case cluster.Running:
		return classRule{name: cpu, needs: s.KernelNeeds[c.ID], mayLeave: s.MayRestart}
	case cluster.Suspended, cluster.Sleeping: // its host may have another CPU by now
		return classRule{name: cmp.Or(c.SavedCPUClass, cpu), needs: s.KernelNeeds[c.ID], suspended: true}
	}
	// A failed resume keeps the memory.
	return classRule{name: c.SavedCPUClass, needs: s.KernelNeeds[c.ID], suspended: true}
}

// hostClass holds the properties of a host on which processes depend.
type hostClass struct {
	cpu   string
	lacks cluster.KernelFeatures
}

func (m *Model) classOf(host int) hostClass {
	return hostClass{m.hosts[host].CPUClass, m.kernelLacks[host]}
}

// excludesAny reports whether a rule excludes one of the hosts.
func (m *Model) excludesAny(r classRule) bool {
	for host := range m.hosts {
		if r.excludes(m.classOf(host)) {
			return true
		}
	}
	return false
}

// excludes reports whether the processes could not continue on a host.
func (r classRule) excludes(h hostClass) bool {
	if r.name == "" {
		return false
	}
	return r.name != h.cpu || r.needs.Overlaps(h.lacks)
}

// difference says what a host has that the rule excludes.
func (r classRule) difference(h hostClass) string {
	if r.name == h.cpu {
		return "an older kernel"
	}
	return "another CPU class"
}

// KeepClass restricts the moves of a placed item to the CPU class of its host.
func (m *Model) KeepClass(item int) {
	m.items[item].class = classRule{name: m.hosts[m.Host(item)].CPUClass}
}

// leavesClass reports whether an item's processes could not continue on a host. A failover keeps no processes.
func (m *Model) leavesClass(it *Item, host int) bool {
	return !m.failingOver && it.class.excludes(m.classOf(host))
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
const NeedsRestart = needsRestartFor + otherClass

const (
	needsRestartFor = "it needs a restart for "
	otherClass      = "the other CPU class"
)

// refusal returns why the rule forbids a host that it excludes.
func (r classRule) refusal(h hostClass) string {
	target := otherClass
	if r.name == h.cpu {
		target = "the older kernel"
	}
	if r.cloned {
		return "the processes of the original cannot continue on " + target
	}
	if r.suspended {
		return "it is suspended, and must be resumed or stopped before it can go to " + target
	}
	return needsRestartFor + target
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

// markRestarts switches to near-live mode the moves of running containers whose processes could not continue.
func (s Snapshot) markRestarts(moves []cluster.Move) {
	if !s.MayRestart {
		return
	}
	hosts := map[string]hostClass{}
	running := map[int]cluster.KernelFeatures{}
	for _, h := range s.Hosts {
		hosts[h.Name] = hostClass{cpu: h.CPUClass, lacks: h.KernelLacks}
	}
	for _, c := range s.Containers {
		if c.State == cluster.Running {
			running[c.ID] = s.KernelNeeds[c.ID]
		}
	}
	for i := range moves {
		m := &moves[i]
		needs, runs := running[m.Container]
		rule := classRule{name: hosts[m.From].cpu, needs: needs}
		to := hosts[m.To]
		if runs && rule.excludes(to) && m.Mode != cluster.ModeNearLive {
			m.Mode = cluster.ModeNearLive
			m.Why += fmt.Sprintf("; requires a restart: %s has %s than %s", m.To, rule.difference(to), m.From)
		}
	}
}

// mixed reports whether the hosts differ in their CPU classes or kernel features.
func (s Snapshot) mixed() bool {
	otherKernel := func(h HostView) bool { return h.KernelLacks != s.Hosts[0].KernelLacks }
	return s.mixedCPUs() || slices.ContainsFunc(s.Hosts, otherKernel)
}

func (s Snapshot) mixedCPUs() bool {
	return slices.ContainsFunc(s.Hosts, func(h HostView) bool { return h.CPUClass != s.Hosts[0].CPUClass })
}

// classNote continues the explanation of an optional plan that has no moves.
func (s Snapshot) classNote() string {
	if !s.mixed() || s.MayRestart {
		return ""
	}
	if !s.mixedCPUs() {
		return "; a running container may need a restart (--offline) to go to a host with an older kernel"
	}
	return "; a running container needs a restart (--offline) to go to a host of another CPU class"
}
