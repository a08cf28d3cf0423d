package scheduler

// Waves assigns each step to a wave, numbered from 0; the steps of a wave may run concurrently. A step waits for
// earlier steps that move the same container, or that free capacity on its target host or in its group's target zone.
// No host is then fuller than in sequential order. A host takes part in at most perHost steps per wave.
func (b *Model) Waves(steps []Step, perHost int) []int {
	waves := make([]int, len(steps))
	left, moved := map[int]int{}, map[int]int{} // first wave after a host's departures, or an item's moves
	type part struct {
		zone  int
		group string
	}
	zones := map[part]int{}
	busy := map[[2]int]int{}
	for k, s := range steps {
		w := max(left[s.To], moved[s.Item])
		group := b.items[s.Item].Rules.Group
		if g := b.groups[group]; group != "" && g != nil && g.zoneLimited {
			w = max(w, zones[part{b.zone[s.To], group}])
		}
		for busy[[2]int{w, s.From}] >= perHost || busy[[2]int{w, s.To}] >= perHost {
			w++
		}
		busy[[2]int{w, s.From}]++
		busy[[2]int{w, s.To}]++
		waves[k] = w
		left[s.From] = max(left[s.From], w+1)
		moved[s.Item] = w + 1
		if from := (part{b.zone[s.From], group}); group != "" {
			zones[from] = max(zones[from], w+1)
		}
	}
	return waves
}

// Lightest returns the n least loaded hosts that are in use and can be emptied.
func (b *Model) Lightest(n int) []int {
	var out []int
	for h := range b.hosts {
		if len(b.hostItems[h]) == 0 || b.mustStayInUse(h) {
			continue
		}
		at := len(out)
		for at > 0 && b.lighter(h, out[at-1]) {
			at--
		}
		if at < n {
			out = append(out, 0)
			copy(out[at+1:], out[at:])
			out[at] = h
			out = out[:min(len(out), n)]
		}
	}
	return out
}

func (b *Model) lighter(x, y int) bool {
	f, g := b.free[x].MilliCPU*b.capacity[y].MilliCPU, b.free[y].MilliCPU*b.capacity[x].MilliCPU
	return f > g || f == g && b.rank[x] < b.rank[y]
}
