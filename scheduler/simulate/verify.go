package simulate

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// Verify replays a result against its input and returns the first violation. It shares no code with the scheduler, and
// checks capacity, per-host limits and move budgets itself. Moves of one step run concurrently and reserve capacity on
// both hosts until the step ends.
func Verify(hosts []*cluster.Host, all []Container, o Options, r *Result) error {
	v := &verifier{
		options: o, result: r, all: all, hosts: map[string]*hostState{}, index: map[string]int{},
		at: make([]string, len(all)),
	}
	for _, h := range hosts {
		v.hosts[h.Name] = &hostState{name: h.Name, free: h.Capacity, groups: map[string][]int{}}
	}
	for i, c := range all {
		v.index[c.Name] = i
	}
	if err := v.findInitialHosts(); err != nil {
		return err
	}
	var err error
	if o.Plan == Replay {
		err = v.events()
	} else {
		err = v.static()
	}
	if err != nil {
		return err
	}
	return v.checkTotals()
}

type verifier struct {
	options Options
	result  *Result
	all     []Container
	hosts   map[string]*hostState
	index   map[string]int
	at      []string // current host of each container; empty: unplaced
	final   []string // final host
	initial []string // initial host
	next    int      // index of the next move
	busy    int      // hosts with containers
	maxBusy int      // maximum of busy
	hostSec int64
}

// hostState is a host's free capacity and, per group, the limits of its containers (0: none).
type hostState struct {
	name   string
	free   cluster.Resources
	groups map[string][]int
	count  int
}

// findInitialHosts derives each container's initial host from its first move, or else its final host.
func (v *verifier) findInitialHosts() error {
	r := v.result
	if len(r.Placement) != len(v.all) {
		return fmt.Errorf("the placement has %d containers, want %d", len(r.Placement), len(v.all))
	}
	v.final = make([]string, len(v.all))
	v.initial = make([]string, len(v.all))
	placed := 0
	for i, p := range r.Placement {
		if p.Container != v.all[i].Name {
			return fmt.Errorf("line %d of the placement is about %s, not about %s", i+1, p.Container, v.all[i].Name)
		}
		v.final[i] = p.Host
		v.initial[i] = p.Host
		if p.Host != "" {
			placed++
		}
	}
	if placed != r.Placed || len(v.all)-placed != r.Unplaced || len(r.Plan) != r.Moves {
		return fmt.Errorf("reported %d placed, %d unplaced, %d moves; counted %d, %d, %d", r.Placed, r.Unplaced,
			r.Moves, placed, len(v.all)-placed, len(r.Plan))
	}
	for _, m := range slices.Backward(r.Plan) {
		i, ok := v.index[m.Container]
		if !ok {
			return fmt.Errorf("step %d moves %s, which does not exist", m.Step, m.Container)
		}
		v.initial[i] = m.From
	}
	if limit := v.options.MaxMoves; limit > 0 && len(r.Plan) > limit {
		return fmt.Errorf("%d moves, %d are allowed", len(r.Plan), limit)
	}
	return nil
}

// static verifies a run without time: it places everything and then applies the moves.
func (v *verifier) static() error {
	for i, c := range v.all {
		hostGiven := v.options.Plan == Consolidate || c.Host != ""
		if hostGiven && c.Host != v.initial[i] {
			return fmt.Errorf("%s is on %q, but the result begins with %q", c.Name, c.Host, v.initial[i])
		}
		if err := v.put(i, v.initial[i]); err != nil {
			return err
		}
	}
	if err := v.moves(len(v.result.Plan)); err != nil {
		return err
	}
	v.maxBusy = v.busy
	return nil
}

// moment is an arrival or departure.
type moment struct {
	at    int64
	leave bool
	item  int
}

// events replays arrivals and departures, and applies each move after its event.
func (v *verifier) events() error {
	var all []moment
	for i, c := range v.all {
		all = append(all, moment{c.Arrive, false, i})
		if c.Depart != never {
			all = append(all, moment{c.Depart, true, i})
		}
	}
	slices.SortStableFunc(all, func(a, b moment) int {
		before := 0
		if a.leave && !b.leave {
			before = -1
		} else if b.leave && !a.leave {
			before = 1
		}
		return cmp.Or(cmp.Compare(a.at, b.at), before)
	})
	arrived := 0
	now := int64(0)
	for k, m := range all {
		v.hostSec += int64(v.busy) * (m.at - now)
		now = m.at
		if err := v.apply(m); err != nil {
			return fmt.Errorf("at %d s: %w", m.at, err)
		}
		if !m.leave && m.at > 0 {
			arrived++
		}
		n := v.next
		for n < len(v.result.Plan) && v.result.Plan[n].event == k {
			n++
		}
		rate := v.options.MovesPerArrival
		rateApplies := rate > 0 || v.options.MaxMoves == 0
		if rateApplies && float64(n) > rate*float64(arrived)+1e-6 {
			return fmt.Errorf("at %d s: %d moves after %d arrivals, %g are allowed for each", m.at, n, arrived, rate)
		}
		if err := v.moves(n); err != nil {
			return fmt.Errorf("at %d s: %w", m.at, err)
		}
		v.maxBusy = max(v.maxBusy, v.busy)
	}
	if v.next < len(v.result.Plan) {
		return fmt.Errorf("step %d follows no event", v.result.Plan[v.next].Step)
	}
	return nil
}

func (v *verifier) apply(m moment) error {
	if !m.leave {
		return v.put(m.item, v.initial[m.item])
	}
	if v.at[m.item] != "" {
		if v.at[m.item] != v.final[m.item] {
			return fmt.Errorf("%s leaves from %s, the placement has it on %s", v.all[m.item].Name, v.at[m.item],
				v.final[m.item])
		}
		v.leave(m.item, v.at[m.item])
		v.at[m.item] = ""
	}
	return nil
}

// moves applies the moves before index n, step by step.
func (v *verifier) moves(n int) error {
	plan := v.result.Plan
	for v.next < n {
		end := v.next
		for ; end < n && plan[end].Step == plan[v.next].Step; end++ {
			m := plan[end]
			i := v.index[m.Container]
			if v.at[i] != m.From || m.From == m.To || m.From == "" {
				return fmt.Errorf("step %d moves %s from %q to %q, but it is on %q", m.Step, m.Container, m.From, m.To,
					v.at[i])
			}
			if err := v.put(i, m.To); err != nil {
				return fmt.Errorf("step %d: %w", m.Step, err)
			}
		}
		if end < len(plan) && plan[end].Step <= plan[v.next].Step {
			return fmt.Errorf("step %d comes after step %d", plan[end].Step, plan[v.next].Step)
		}
		for ; v.next < end; v.next++ {
			v.leave(v.index[plan[v.next].Container], plan[v.next].From)
		}
	}
	return nil
}

// put reserves capacity for a container and fails if the host has too little.
func (v *verifier) put(i int, host string) error {
	if host == "" {
		return nil
	}
	c := &v.all[i]
	s := v.hosts[host]
	if s == nil {
		return fmt.Errorf("%s is put on %s, which does not exist", c.Name, host)
	}
	s.free = s.free.Sub(c.Need)
	if s.free.MilliCPU < 0 || s.free.RAM < 0 || s.free.Disk < 0 {
		return fmt.Errorf("%s does not fit on %s", c.Name, host)
	}
	if c.Rules != nil && c.Rules.Group != "" {
		limits := append(s.groups[c.Rules.Group], c.Rules.MaxPerHost)
		s.groups[c.Rules.Group] = limits
		for _, most := range limits {
			if most > 0 && len(limits) > most {
				return fmt.Errorf("%s is container number %d of group %s on %s, where %d are allowed", c.Name,
					len(limits), c.Rules.Group, host, most)
			}
		}
	}
	s.count++
	if s.count == 1 {
		v.busy++
	}
	v.at[i] = host
	return nil
}

// leave releases a container's capacity on a host.
func (v *verifier) leave(i int, host string) {
	c := &v.all[i]
	s := v.hosts[host]
	s.free = s.free.Add(c.Need)
	if c.Rules != nil && c.Rules.Group != "" {
		limits := s.groups[c.Rules.Group]
		at := slices.Index(limits, c.Rules.MaxPerHost)
		s.groups[c.Rules.Group] = slices.Delete(limits, at, at+1)
	}
	s.count--
	if s.count == 0 {
		v.busy--
	}
}

// checkTotals compares the final state with the reported result.
func (v *verifier) checkTotals() error {
	r := v.result
	for i, host := range v.at {
		departed := host == "" && v.options.Plan == Replay
		if host != v.final[i] && !departed {
			return fmt.Errorf("%s is on %q after the moves, the placement has it on %q", v.all[i].Name, host,
				v.final[i])
		}
	}
	if v.maxBusy != r.HostsUsed || v.hostSec != r.HostSeconds {
		return fmt.Errorf("%d hosts and %d host-seconds are reported; counted %d and %d", r.HostsUsed, r.HostSeconds,
			v.maxBusy, v.hostSec)
	}
	return nil
}
