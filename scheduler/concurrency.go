package scheduler

import "github.com/vzcluster/vzcluster/cluster"

// ConcurrencyLimits decides which moves of a plan may run concurrently.
type ConcurrencyLimits struct {
	Zone  map[string]string // by host
	Group map[int]string    // by CTID, for containers in a group
	// PerHost limits the concurrent moves of one host. HostRate and Rate limit the bytes per second of one host and of
	// the cluster. Zero means no limit. One move is always allowed.
	PerHost        int
	HostRate, Rate float64
}

// ConcurrencyLimits returns the limits for plans based on the snapshot.
func (s Snapshot) ConcurrencyLimits() ConcurrencyLimits {
	t := ConcurrencyLimits{
		Zone: map[string]string{}, Group: map[int]string{},
		PerHost: s.Policy.MovesPerHost, HostRate: float64(s.Policy.HostMoveRate) / 8,
		Rate: float64(s.Policy.MoveRate) / 8,
	}
	for _, h := range s.Hosts {
		t.Zone[h.Name] = h.Labels[cluster.ZoneLabel]
	}
	for _, c := range s.Containers {
		if c.Rules.Group != "" {
			t.Group[c.ID] = c.Group()
		}
	}
	return t
}

// Next returns the first unstarted step that depends on no unfinished step and has bandwidth, or -1. No host is then
// ever fuller than in the plan's order.
func (t ConcurrencyLimits) Next(steps []cluster.Move, started, finished []bool) int {
	var running []cluster.Move
	for i := range steps {
		if started[i] && !finished[i] {
			running = append(running, steps[i])
		}
	}
	for i, step := range steps {
		if started[i] || !t.hasBandwidth(step, running) {
			continue
		}
		free := true
		for j, earlier := range steps[:i] {
			if !finished[j] && t.dependsOn(step, earlier) {
				free = false
				break
			}
		}
		if free {
			return i
		}
	}
	return -1
}

// dependsOn reports whether step must wait for an earlier step. It must if that step moves the same container, or frees
// capacity on the target host or in the group's target zone.
func (t ConcurrencyLimits) dependsOn(step, earlier cluster.Move) bool {
	if earlier.Container == step.Container || earlier.From == step.To {
		return true
	}
	group := t.Group[step.Container]
	return group != "" && group == t.Group[earlier.Container] && t.Zone[earlier.From] == t.Zone[step.To]
}

// hasBandwidth reports whether the limits allow one more move.
func (t ConcurrencyLimits) hasBandwidth(step cluster.Move, running []cluster.Move) bool {
	total := rate(step)
	for _, host := range []string{step.From, step.To} {
		moves := 0
		bytes := rate(step)
		for _, u := range running {
			if u.From == host || u.To == host {
				moves++
				bytes += rate(u)
			}
		}
		tooMany := t.PerHost > 0 && moves >= t.PerHost
		tooFast := t.HostRate > 0 && moves > 0 && bytes > t.HostRate
		if tooMany || tooFast {
			return false
		}
	}
	for _, u := range running {
		total += rate(u)
	}
	return t.Rate <= 0 || len(running) == 0 || total <= t.Rate
}

// rate returns the expected bytes per second of a move.
func rate(m cluster.Move) float64 {
	if m.Cost.Seconds <= 0 {
		return assumedRate
	}
	return float64(m.Cost.Bytes) / m.Cost.Seconds
}
