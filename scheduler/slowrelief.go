package scheduler

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// SlowReliefs returns a warning for each overcommitted host whose relief would take too long, after some moves. It also
// returns the migrations that it has assumed.
func SlowReliefs(snap Snapshot, after []cluster.Move) (warnings []string, assumed []cluster.Move) {
	if !snap.Policy.OvercommitsMemory() {
		return nil, nil
	}
	snap = snap.after(after)
	running := map[string][]cluster.Container{}
	for _, c := range snap.Containers {
		if c.State == cluster.Running {
			running[c.Host] = append(running[c.Host], c)
		}
	}
	for i, h := range snap.Hosts {
		moves := snap.quickestRelief(h, running[h.Name], snap.Hosts[(i+1)%len(snap.Hosts)].Name)
		assumed = append(assumed, moves...)
		if took := Duration(moves, maxParallel, snap.Policy); took > slowMove*time.Second {
			warnings = append(warnings, fmt.Sprintf("%s is overcommitted, and its relief would take about %s, "+
				"so processes can be killed before it ends", h.Name, roughly(took)))
		}
	}
	return limitKept(warnings), assumed
}

// quickestRelief returns the quickest moves from ShortPercent to RelievedPercent, if the containers of a host grew in
// proportion to their limits. It returns none if their limits keep the host from running short.
func (s *Snapshot) quickestRelief(h HostView, containers []cluster.Container, to string) (moves []cluster.Move) {
	var limits int64
	for _, c := range containers {
		limits += c.Limits.RAM
	}
	if h.Memory.Size <= 0 || limits <= h.Memory.Size || to == h.Name {
		return nil
	}
	grown := *s
	grown.Uses = map[int]Use{}
	for _, c := range containers {
		use := s.Uses[c.ID]
		use.Memory = max(use.Memory, int64(float64(h.Memory.level(ShortPercent))*float64(c.Limits.RAM)/float64(limits)))
		grown.Uses[c.ID] = use
		if !c.Rules.Stay && c.Rules.Pinned == "" && s.moveBlocker(c) == "" {
			moves = append(moves, cluster.Move{Container: c.ID, From: h.Name, To: to, Cost: grown.Cost(&c, to)})
		}
	}
	perByte := func(m cluster.Move) float64 { return m.Cost.Seconds / float64(grown.Uses[m.Container].Memory) }
	slices.SortStableFunc(moves, func(a, b cluster.Move) int { return cmp.Compare(perByte(a), perByte(b)) })
	excess := h.Memory.level(ShortPercent - RelievedPercent)
	for i, m := range moves {
		if excess -= grown.Uses[m.Container].Memory; excess <= 0 {
			return moves[:i+1]
		}
	}
	return moves
}
