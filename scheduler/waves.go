package scheduler

// Waves assigns each step to a wave, numbered from 0; the steps of a wave may run concurrently. A step waits for
// earlier steps that move the same container, or that free capacity on its target host or in its group's target zone.
// No host is then fuller than in sequential order. A host takes part in at most perHost steps per wave.
func Waves(m *Model, steps []Step, perHost int) []int {
	waves := make([]int, len(steps))
	left := map[int]int{}  // first wave after a host's departures
	moved := map[int]int{} // first wave after an item's moves
	type part struct {
		zone  int
		group string
	}
	zones := map[part]int{}
	busy := map[[2]int]int{}
	for k, s := range steps {
		w := max(left[s.To], moved[s.Item])
		group := m.items[s.Item].Rules.Group
		if g := m.groups[group]; group != "" && g != nil && g.zoneLimited {
			w = max(w, zones[part{m.zone[s.To], group}])
		}
		for busy[[2]int{w, s.From}] >= perHost || busy[[2]int{w, s.To}] >= perHost {
			w++
		}
		busy[[2]int{w, s.From}]++
		busy[[2]int{w, s.To}]++
		waves[k] = w
		left[s.From] = max(left[s.From], w+1)
		moved[s.Item] = w + 1
		if from := (part{m.zone[s.From], group}); group != "" {
			zones[from] = max(zones[from], w+1)
		}
	}
	return waves
}
