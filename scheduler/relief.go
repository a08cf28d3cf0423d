package scheduler

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Relief is the answer to a Shortage. The zero value means that the host needs nothing.
type Relief struct {
	// Moves are independent of each other, and the most useful comes first.
	Moves []cluster.Move
	// Wake is a parked host that could take what still has to leave.
	Wake string
	// Stuck says why the host stays short. It is empty if the moves suffice, or if a host that wakes will help.
	Stuck string

	running []float64 // the remaining seconds of each departure
}

// Departure is a migration away from a host that is running.
type Departure struct {
	Container int
	To        string
	Began     time.Time
}

const (
	// slowMove is the number of seconds above which a migration is never in time.
	slowMove = 60.0
	// briefMove is the number of seconds up to which a migration hardly delays another one.
	briefMove = 2.0
	// maxParallel limits the brief migrations away from one host. Each of them needs memory and CPU there.
	maxParallel = 2
)

// Startable returns the moves that may begin now. Migrations share the host's link, and free nothing until they end. So
// a move starts beside others only if it is brief, or ends long before them.
func (r Relief) Startable(policy cluster.Policy) (moves []cluster.Move) {
	running := slices.Clone(r.running)
	for _, m := range r.Moves {
		if policy.MovesPerHost > 0 && len(running) >= policy.MovesPerHost {
			break
		}
		brief := m.Cost.Seconds <= briefMove && len(running) < maxParallel
		if brief || len(running) == 0 || overtakes(m.Cost.Seconds, slices.Min(running)) {
			moves = append(moves, m)
			running = append(running, m.Cost.Seconds)
		}
	}
	return moves
}

// overtakes reports whether a move ends before another one with which it shares a link. Each has the seconds that it
// would need alone.
func overtakes(seconds, other float64) bool { return 2*seconds < other }

// Relieve chooses the containers that leave a host, until it is no fuller than RelievedPercent. It prefers those that
// leave before the memory runs out, and among them those that free the most for the cost of their migration. It obeys
// the rules of each container. A departure that ends too late does not keep a much quicker move from starting.
//
// A target stays below FullPercent, so that it does not become short itself. Its reservations are exceeded only if no
// other host can take the container. A host that would still lack memory also sends containers that were migrated
// recently, and fills its targets a little further. Relief does not keep the spare capacity of Policy.Survive.
func Relieve(snap Snapshot, short Shortage, leaving []Departure) Relief {
	snap.keepApart = true
	r := newReliever(snap, short, leaving)
	if r == nil || !r.fills[r.host].with(r.late).Short() {
		return Relief{}
	}
	relief := Relief{Moves: r.plan(), running: r.running}
	if !r.isShort() || r.deferred {
		return relief
	}

	asleep := snap.asleepHosts()
	for _, m := range newReliever(snap.AsIfAwake(asleep), short, leaving).plan() {
		if slices.Contains(asleep, m.To) {
			relief.Wake = m.To
			return relief
		}
	}
	relief.Stuck = r.whyStuck()
	return relief
}

// soon returns the snapshot after each container has grown for Lookahead, at most to its limit.
func (s Snapshot) soon() Snapshot {
	s.Hosts = s.sortedHosts()
	s.Uses = maps.Clone(s.Uses)
	grown := map[string]int64{}
	for _, c := range s.Containers {
		use := s.Uses[c.ID]
		more := min(use.Growth*int64(Lookahead/time.Second), c.Limits.RAM-use.Memory)
		if more > 0 {
			use.Memory += more
			s.Uses[c.ID] = use
			grown[c.Host] += more
		}
	}
	for i, h := range s.Hosts {
		s.Hosts[i].Memory.Used += grown[h.Name]
	}
	return s
}

// asleepHosts returns the hosts that are waking and not overdue, or else the parked ones that can be woken.
func (s Snapshot) asleepHosts() []string {
	var waking, parked []string
	for _, h := range s.Hosts {
		if h.State == cluster.HostWaking && !h.WakeOverdue {
			waking = append(waking, h.Name)
		}
		if h.State == cluster.HostParked && h.Power != "" {
			parked = append(parked, h.Name)
		}
	}
	if len(waking) > 0 {
		return waking
	}
	return parked
}

// reliever plans the relief of one host. Its amounts are bytes of memory, or millicores.
type reliever struct {
	*planner
	cpu   bool
	host  int
	fills []Fill // by host; they follow the planned moves

	expected int64   // the part of the host's fill that is only expected
	timeLeft float64 // seconds until the host's memory runs out, at most slowMove
	deferred bool    // a slow move waits until the host is really short

	running []float64 // as in Relief
	late    int64     // what the departures free that end after timeLeft; fills does not contain it
	wait    float64   // seconds until the first of them ends
}

// newReliever returns nil for an unknown host.
func newReliever(snap Snapshot, short Shortage, leaving []Departure) *reliever {
	present := snap.sortedHosts()
	snap = snap.soon()
	r := &reliever{planner: newPlanner(snap), cpu: short.CPU, timeLeft: slowMove, wait: math.Inf(1)}
	if r.host = r.model.Find(short.Host); r.host < 0 {
		return nil
	}
	for _, h := range snap.sortedHosts() {
		fill := h.Memory.with(h.Arriving)
		if h.Name == short.Host {
			fill = h.Memory
		}
		if r.cpu {
			fill = h.cpuFill()
		}
		r.fills = append(r.fills, fill)
	}
	if memory := present[r.host].Memory; !r.cpu && r.fills[r.host].Used > memory.Used {
		r.expected = r.fills[r.host].Used - memory.Used
		growth := float64(r.expected) / Lookahead.Seconds()
		r.timeLeft = min(float64(memory.Size-memory.Used)/growth, slowMove)
	}
	for _, d := range leaving {
		r.depart(d)
	}
	r.model.lendHeadroom() // accepts applies the levels
	return r
}

// depart takes a container that is leaving off the host's fill.
func (r *reliever) depart(d Departure) {
	item := slices.IndexFunc(r.containers, func(c cluster.Container) bool { return c.ID == d.Container })
	if item < 0 || r.model.Host(item) != r.host {
		return
	}
	r.fills[r.host].Used -= r.amount(d.Container)
	predicted := r.snap.Cost(&r.containers[item], d.To).Seconds
	remaining := math.Abs(predicted - r.snap.Now.Sub(d.Began).Seconds()) // the more overdue, the longer it will take
	r.running = append(r.running, remaining)
	if remaining > r.timeLeft {
		r.late += r.amount(d.Container)
		r.wait = min(r.wait, remaining)
	}
}

func (r *reliever) amount(ctid int) int64 {
	if r.cpu {
		return r.snap.Uses[ctid].Recent
	}
	return r.snap.Uses[ctid].Memory
}

func (r *reliever) isShort() bool { return r.fills[r.host].Short() }

// reliefStage is one of the rounds of a relief. Each allows more than the one before.
type reliefStage struct {
	until          int64 // percent to which the host is emptied
	upTo           int64 // percent to which a target is filled
	beyondReserved bool
	noCooldown     bool // containers within their cooldown may move
}

const (
	// maxReliefMoves limits the work for one plan. The next plan continues.
	maxReliefMoves = 32
	// leastReliefPercent is the least share of a host that is worth migrations if the host stays short.
	leastReliefPercent = 3
)

// plan applies the moves to the model and returns them.
func (r *reliever) plan() (moves []cluster.Move) {
	stages := []reliefStage{
		{until: RelievedPercent, upTo: FullPercent},
		{until: RelievedPercent, upTo: FullPercent, beyondReserved: true},
	}
	if !r.cpu {
		last := reliefStage{until: ShortPercent, upTo: ShortPercent - 2, beyondReserved: true, noCooldown: true}
		stages = append(stages, last)
	}
	before := r.fills[r.host]
	why := r.describe(before.with(r.late))
	for _, stage := range stages {
		r.model.relieving = stage.beyondReserved
		for len(moves) < maxReliefMoves {
			step, found := r.bestStep(stage)
			if !found {
				break
			}
			amount := r.amount(r.containers[step.Item].ID)
			r.model.Redo([]Step{step})
			r.fills[step.From].Used -= amount
			r.fills[step.To].Used += amount
			moves = append(moves, r.move(step, why, float64(amount)/float64(before.Size)*100))
		}
	}
	freed := before.Used - r.fills[r.host].Used
	futile := r.isShort() && freed < before.level(leastReliefPercent) && len(moves) < maxReliefMoves
	if futile {
		return nil
	}
	return moves
}

// forRelief begins the reason of every move of a relief.
const forRelief = "to relieve "

func (r *reliever) describe(f Fill) string {
	host := forRelief + r.model.Name(r.host)
	if r.cpu {
		return fmt.Sprintf("%s, which was short of CPU: %d%% of its cores were busy", host, f.Percent())
	}
	return fmt.Sprintf("%s, which was short of memory: its containers were about to use %s", host, f)
}

// bestStep returns the move that frees the excess most cheaply, if it were repeated as often as necessary. If no move
// ends in time, it returns the one that frees it most quickly.
func (r *reliever) bestStep(stage reliefStage) (best Step, found bool) {
	fill := r.fills[r.host]
	if fill.Used+r.late <= fill.level(stage.until) {
		return best, false
	}
	least := math.Inf(1)
	bestInTime := false
	for _, i := range slices.Clone(r.model.hostItems[r.host]) {
		item := int(i)
		c := &r.containers[item]
		amount := r.amount(c.ID)
		if amount <= 0 || c.State != cluster.Running || r.blocker(*c, stage.noCooldown) != "" {
			continue
		}
		repeats := math.Ceil(float64(fill.Used-fill.level(stage.until)) / float64(amount))
		if bestInTime && repeats*r.model.items[item].leastPrice() >= least { // finding a target visits all hosts
			continue
		}
		to := r.target(item, stage)
		if to < 0 {
			continue
		}
		cost := r.snap.Cost(c, r.model.Name(to))
		excess := r.excess(stage, cost.Seconds)
		if excess <= 0 {
			continue
		}
		inTime := r.cpu || cost.Seconds <= r.timeLeft
		total := cost.Seconds / float64(min(amount, excess))
		if inTime {
			total = math.Ceil(float64(excess)/float64(amount)) * price(cost)
		}
		better := inTime
		if inTime == bestInTime {
			better = total < least
		}
		if better {
			best = Step{item, r.host, to}
			least = total
			bestInTime = inTime
			found = true
		}
	}
	return best, found
}

// excess returns how much a move that takes some seconds should free. A slow one is not begun for a mere forecast, or
// only to reach RelievedPercent.
func (r *reliever) excess(stage reliefStage, seconds float64) int64 {
	fill := r.fills[r.host]
	if overtakes(seconds, r.wait) {
		fill = fill.with(r.late)
	}
	if !r.cpu && seconds > slowMove && !fill.with(-r.expected).Short() {
		r.deferred = r.deferred || fill.Short()
		return 0
	}
	return fill.Used - fill.level(stage.until)
}

// blocker returns the rule that keeps a container on its host, or "".
func (r *reliever) blocker(c cluster.Container, noCooldown bool) string {
	snap := r.snap
	if noCooldown {
		snap.Cooldown = 0
	}
	return snap.autoMoveBlocker(c)
}

// target returns the emptiest host that accepts an item, or one that it reaches more quickly, or -1. An empty host
// comes last, so that it can stay parked.
func (r *reliever) target(item int, stage reliefStage) int {
	m := r.model
	m.Take(item)
	defer m.Put(item, r.host)
	c := &r.containers[item]
	apart := m.items[item].apart
	best := scoredHost{host: -1}
	for h := range m.hosts {
		if h == r.host || !r.accepts(h, item, stage.upTo) {
			continue
		}
		candidate := scoredHost{h, r.snap.preference(c, m.Name(h)) - float64(r.fills[h].Percent())/100}
		if len(m.hostItems[h]) == 0 {
			candidate.score--
		}
		if r.snap.swapsWithStandby(c, m.Name(h)) {
			m.items[item].apart = nil
		}
		if m.better(candidate, best) && m.Check(item, h) == "" {
			best = candidate
		}
		m.items[item].apart = apart
	}
	return best.host
}

// accepts reports whether a host stays within a level, in memory and in the resource that is short.
func (r *reliever) accepts(h, item int, percent int64) bool {
	use := r.snap.Uses[r.containers[item].ID]
	size := r.model.capacity[h].UsedRAM
	memory := Fill{Size: size, Used: size - r.model.free[h].UsedRAM + use.Memory}
	if memory.Used > memory.level(percent) {
		return false
	}
	cpu := r.fills[h].with(use.Recent)
	return !r.cpu || cpu.Used <= cpu.level(percent)
}

// whyStuck names the reasons of the largest containers that stay.
func (r *reliever) whyStuck() string {
	items := slices.Clone(r.model.hostItems[r.host])
	slices.SortStableFunc(items, func(x, y int32) int {
		return cmp.Compare(r.amount(r.containers[y].ID), r.amount(r.containers[x].ID))
	})
	var reasons []string
	for _, i := range items[:min(len(items), 3)] {
		c := r.containers[i]
		reasons = append(reasons, c.Name+": "+cmp.Or(r.blocker(c, !r.cpu), "no other host can take it"))
	}
	return strings.Join(reasons, "; ")
}
