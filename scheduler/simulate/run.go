package simulate

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/scheduler"
)

// Kinds of simulation.
const (
	Place       = "place"
	Replay      = "replay"
	Consolidate = "consolidate"
)

// Plans lists the kinds of simulation.
func Plans() []string { return []string{Place, Replay, Consolidate} }

// Options configures a run.
type Options struct {
	Plan            string
	Usage           *Usage // replay: the recorded use of the containers; nil: they use their limits
	Policy          cluster.Placement
	Seed            uint64
	MaxMoves        int     // for the whole run; 0: no limit other than MovesPerArrival
	MovesPerArrival float64 // replay: migrations allowed per arrival; 0: only MaxMoves applies, if set

	LinkSpeed cluster.BitRate // between any two hosts; 0: migrations take no time
	Disk      int64           // bytes of files in each container that has no disk size
}

// addCosts enters the files of all containers and the speed of the links in a snapshot.
func (o Options) addCosts(snap *scheduler.Snapshot, all []Container) {
	if o.LinkSpeed == 0 {
		return
	}
	snap.Speeds = map[scheduler.Link]float64{{}: float64(o.LinkSpeed) / 8}
	snap.Files = make(map[int]scheduler.Files, len(all))
	for i, c := range all {
		full := scheduler.Transfer{Send: cmp.Or(c.Need.Disk, o.Disk)}
		snap.Files[i+1] = scheduler.Files{Full: full, Copies: map[string]scheduler.Transfer{}}
	}
}

// count adds a migration to the sums, and returns its seconds.
func (r *Result) count(o Options, cost cluster.MoveCost) float64 {
	if o.LinkSpeed == 0 {
		return 0
	}
	r.MoveBytes += cost.Bytes
	r.MoveSeconds += cost.Seconds
	return cost.Seconds
}

// Result holds the statistics and output of a run.
type Result struct {
	HostsUsed    int     `json:"hosts_used"`             // hosts with containers at the end; replay: the maximum
	Watts        int64   `json:"watts,omitempty"`        // power draw of those hosts; 0 if no host has one
	WattSeconds  int64   `json:"watt_seconds,omitempty"` // replay: energy of the hosts with containers
	Placed       int     `json:"placed"`
	Unplaced     int     `json:"unplaced"`
	Moves        int     `json:"moves"`
	MoveBytes    int64   `json:"move_bytes,omitempty"`   // of all moves; only with a link speed
	MoveSeconds  float64 `json:"move_seconds,omitempty"` // likewise
	HostSeconds  int64   `json:"host_seconds"`           // replay: of hosts with containers
	LowerBound   int64   `json:"lower_bound"`            // hosts; replay: host-seconds
	Seconds      float64 `json:"seconds"`                // run time
	PerSecond    float64 `json:"placements_per_s"`
	*UsageResult         // of a replay with recorded use

	Placement []Placed `json:"-"`
	Plan      []Move   `json:"-"`
}

// Placed is one row of the placement. Host is empty if the container was never placed.
type Placed struct{ Container, Host string }

// Move is one migration. Moves with the same Step may run concurrently.
type Move struct {
	Step                int
	Container, From, To string
	// event is the index of the preceding event of a replay. With recorded use, it is the time in seconds of the
	// preceding sample.
	event int
}

// run is the state of a simulation.
type run struct {
	model        *scheduler.Model
	hosts        []*cluster.Host
	containers   []Container
	options      Options
	result       Result
	bound        *lowerBound
	start        time.Time
	costs        scheduler.Snapshot // only predicts migrations
	where        []int              // the last host of each container, -1: none
	demand       cluster.Resources
	step         int
	event        int     // replay: index of the current event
	backoffUntil int     // replay: no host is emptied before this event
	credit       float64 // migrations earned by arrivals and not yet used
}

// Run runs a simulation. It returns cluster.ErrInvalid if the plan does not match the input.
func Run(hosts []*cluster.Host, all []Container, o Options) (*Result, error) {
	if o.Usage != nil {
		return replayUsage(hosts, all, o)
	}
	r := &run{
		hosts: hosts, containers: all, options: o, bound: newLowerBound(hosts), where: make([]int, len(all)),
		start: time.Now(),
	}
	r.model = scheduler.NewModel(hosts, cluster.Policy{Placement: o.Policy}, o.Seed)
	o.addCosts(&r.costs, all)
	for i := range all {
		r.where[i] = -1
		r.model.Add(scheduler.Item{Need: all[i].Need, Rules: all[i].Rules})
	}
	var err error
	switch o.Plan {
	case Place:
		err = r.place()
	case Replay:
		err = r.replay()
	case Consolidate:
		err = r.consolidate()
	default:
		err = cluster.Refuse(cluster.ErrInvalid, "unknown plan %q; use place, replay or consolidate", o.Plan)
	}
	if err != nil {
		return nil, err
	}
	return r.finish(), nil
}

// placeAssigned places the containers whose host is given in the input.
func (r *run) placeAssigned() error {
	for i, c := range r.containers {
		if c.Host == "" {
			continue
		}
		h := r.model.Find(c.Host)
		if h < 0 {
			return cluster.Refuse(cluster.ErrInvalid, "%s:%d: column host: container %s is on unknown host %q", c.file,
				c.line, c.Name, c.Host)
		}
		if why := r.model.Check(i, h); why != "" {
			return cluster.Refuse(cluster.ErrInvalid, "%s:%d: column host: container %s cannot be on %s: %s", c.file,
				c.line, c.Name, c.Host, why)
		}
		r.put(i, h)
	}
	return nil
}

func (r *run) put(i, host int) {
	r.model.Put(i, host)
	r.model.KeepClass(i)
	r.where[i] = host
	r.result.Placed++
}

// place places the containers in file order, without lookahead.
func (r *run) place() error {
	if err := r.placeAssigned(); err != nil {
		return err
	}
	for i := range r.containers {
		r.demand = r.demand.Add(r.containers[i].Need)
		if r.where[i] < 0 {
			r.arrive(i)
		}
	}
	r.result.LowerBound = int64(r.bound.hosts(r.demand))
	r.result.HostsUsed = r.model.Used()
	r.result.Watts = r.model.Watts()
	return nil
}

func (r *run) arrive(i int) {
	r.model.Learn(i)
	if h := r.model.Choose(i, nil); h >= 0 {
		r.put(i, h)
	} else {
		r.result.Unplaced++
	}
}

// event is an arrival or a departure.
type event struct {
	at     int64
	arrive bool
	item   int
}

// replay follows arrivals and departures in time, departures first within a second.
func (r *run) replay() error {
	if err := r.placeAssigned(); err != nil {
		return err
	}
	var events []event
	end := int64(0)
	for i, c := range r.containers {
		events = append(events, event{c.Arrive, true, i})
		end = max(end, c.Arrive)
		if c.Depart != never {
			events = append(events, event{c.Depart, false, i})
			end = max(end, c.Depart)
		}
	}
	slices.SortStableFunc(events, func(a, b event) int {
		return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(eventOrder(a), eventOrder(b)))
	})
	now := int64(0)
	for k, e := range events {
		r.advance(now, e.at)
		now = e.at
		r.event = k
		if !e.arrive {
			r.depart(e.item)
		} else {
			r.demand = r.demand.Add(r.containers[e.item].Need)
			if r.where[e.item] < 0 {
				r.arrive(e.item)
			}
			if !r.containers[e.item].first {
				r.credit += r.options.MovesPerArrival
			}
		}
		r.improve(r.budget())
		r.result.HostsUsed = max(r.result.HostsUsed, r.model.Used())
		r.result.Watts = max(r.result.Watts, r.model.Watts())
	}
	return nil
}

// eventOrder sorts departures before arrivals within one second.
func eventOrder(e event) int {
	if e.arrive {
		return 1
	}
	return 0
}

func (r *run) advance(from, to int64) {
	r.result.HostSeconds += (to - from) * int64(r.model.Used())
	r.result.WattSeconds += (to - from) * r.model.Watts()
	r.result.LowerBound += (to - from) * int64(r.bound.hosts(r.demand))
}

func (r *run) depart(i int) {
	r.demand = r.demand.Sub(r.containers[i].Need)
	if r.model.Host(i) >= 0 {
		r.model.Take(i)
	}
}

// finish fills in the results common to all kinds of run.
func (r *run) finish() *Result {
	r.result.Seconds = time.Since(r.start).Seconds()
	if r.result.Seconds > 0 {
		r.result.PerSecond = float64(r.result.Placed) / r.result.Seconds
	}
	for i, c := range r.containers {
		p := Placed{Container: c.Name}
		if r.where[i] >= 0 {
			p.Host = r.model.Name(r.where[i])
		}
		r.result.Placement = append(r.result.Placement, p)
	}
	return &r.result
}

// budget returns the number of migrations that a replay may use now.
func (r *run) budget() int {
	left := math.MaxInt
	if r.options.MaxMoves > 0 {
		left = r.options.MaxMoves - r.result.Moves
	}
	if r.options.MovesPerArrival > 0 || r.options.MaxMoves == 0 {
		left = min(left, int(r.credit+1e-9))
	}
	return left
}

// improve spends the migration budget on emptying hosts. Moving single containers to reduce waste was tried, and was a
// worse use of the budget.
func (r *run) improve(budget int) {
	for budget > 0 && r.event >= r.backoffUntil {
		steps := r.emptyOne(budget)
		if len(steps) == 0 {
			r.backoffUntil = r.event + r.model.Used()/backoffDivisor
			return
		}
		r.record(steps)
		budget -= len(steps)
		r.credit -= float64(len(steps))
	}
}

// backoffDivisor sets the backoff after no host could be emptied: one event per this many used hosts. The budget
// accumulates meanwhile instead of going to the first lightly loaded host.
const backoffDivisor = 100

// emptyOne empties one of the least loaded hosts.
func (r *run) emptyOne(budget int) []scheduler.Step {
	for _, h := range scheduler.Lightest(r.model, emptyCandidates) {
		if steps := scheduler.Empty(r.model, h, budget); steps != nil {
			return steps
		}
	}
	return nil
}

// emptyCandidates is the number of hosts that emptyOne tries.
const emptyCandidates = 4

// record appends sequential moves to the result. The host that they empty counts as used until they have ended.
func (r *run) record(steps []scheduler.Step) {
	for _, s := range steps {
		r.step++
		c := r.containers[s.Item].running(s.Item + 1)
		seconds := int64(r.result.count(r.options, r.costs.Cost(&c, "")))
		r.result.HostSeconds += seconds
		r.result.WattSeconds += seconds * r.hosts[steps[len(steps)-1].From].Watts
		r.result.Plan = append(r.result.Plan,
			Move{r.step, r.containers[s.Item].Name, r.model.Name(s.From), r.model.Name(s.To), r.event})
		r.where[s.Item] = s.To
	}
	r.result.Moves += len(steps)
}

// consolidate lowers the cost of the hosts in use, starting from the given placement.
func (r *run) consolidate() error {
	if err := r.placeAssigned(); err != nil {
		return err
	}
	for i := range r.containers {
		if r.where[i] < 0 {
			r.result.Unplaced++
			continue
		}
		r.demand = r.demand.Add(r.containers[i].Need)
	}
	if r.result.Placed == 0 {
		return cluster.Refuse(cluster.ErrInvalid, "no container is on a host; use --placement or add a host column")
	}
	steps := r.planConsolidation()
	r.model.Redo(steps)
	for k, at := range scheduler.Waves(r.model, steps, movesPerHost) {
		s := steps[k]
		r.result.Plan = append(r.result.Plan,
			Move{at + 1, r.containers[s.Item].Name, r.model.Name(s.From), r.model.Name(s.To), 0})
		r.where[s.Item] = s.To
	}
	slices.SortStableFunc(r.result.Plan, func(a, b Move) int { return cmp.Compare(a.Step, b.Step) })
	r.result.Moves = len(steps)
	r.result.LowerBound = int64(r.bound.hosts(r.demand))
	r.result.HostsUsed = r.model.Used()
	r.result.Watts = r.model.Watts()
	return nil
}

// planConsolidation runs the agent's planner on a cluster of healthy hosts and running containers.
func (r *run) planConsolidation() (steps []scheduler.Step) {
	snap := scheduler.Snapshot{
		Policy: cluster.Policy{Placement: r.options.Policy}, Seed: r.options.Seed, MaxMoves: r.options.MaxMoves,
	}
	for _, h := range r.hosts {
		snap.Hosts = append(snap.Hosts, viewOf(h, snap.Policy))
	}
	for i, c := range r.containers {
		if r.where[i] < 0 {
			continue
		}
		ct := c.running(i + 1)
		host := &snap.Hosts[r.where[i]]
		snap.Containers = append(snap.Containers, ct)
		host.Reserved = host.Reserved.Add(ct.Need())
	}
	r.options.addCosts(&snap, r.containers)
	for _, m := range scheduler.Consolidate(snap, 0).Moves {
		r.result.count(r.options, m.Cost)
		steps = append(steps, scheduler.Step{Item: m.Container - 1, From: r.model.Find(m.From), To: r.model.Find(m.To)})
	}
	return steps
}

// viewOf returns the view of a healthy, empty host.
func viewOf(h *cluster.Host, p cluster.Policy) scheduler.HostView {
	return scheduler.HostView{
		Name: h.Name, State: cluster.HostActive, Alive: true, Labels: h.Labels, Watts: h.Watts, Capacity: p.Offer(h),
		CPUClass: h.CPUClass,
	}
}

// running returns the record of the container while it runs on its initial host.
func (c Container) running(ctid int) cluster.Container {
	limits := cluster.Limits{MilliCPU: cluster.Millicores(c.Need.MilliCPU), RAM: c.Need.RAM, Disk: c.Need.Disk}
	ct := cluster.Container{
		ID: ctid, Spec: cluster.Spec{Name: c.Name, Limits: limits},
		Status: cluster.Status{Host: c.Host, State: cluster.Running, Desired: cluster.WantRunning},
	}
	if c.Rules != nil {
		ct.Rules = *c.Rules
	}
	return ct
}

// movesPerHost limits the moves of one host within one step.
const movesPerHost = 4
