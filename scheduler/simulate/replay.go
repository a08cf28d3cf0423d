package simulate

import (
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/scheduler"
	history "github.com/vzcluster/vzcluster/scheduler/load"
)

// day is the length of a day in seconds. The first day of a replay with recorded use is not scored, because the cluster
// learns the demands then.
const day = 24 * 60 * 60

// UsageResult holds the figures of a replay with recorded use. They omit the first day, unless there is no other.
type UsageResult struct {
	// MeanHosts is the number of hosts with containers, averaged over the samples.
	MeanHosts float64 `json:"mean_hosts"`
	// OverloadedPercent is the share of those hosts' samples in which the use of CPU or memory exceeds the host.
	OverloadedPercent    float64 `json:"overloaded_percent"`
	MovesPerContainerDay float64 `json:"moves_per_container_day"`
	// ChangesPerContainerDay counts the demands that the cluster would have written to its log.
	ChangesPerContainerDay float64 `json:"demand_changes_per_container_day"`
}

// subject is a container of a replay.
type subject struct {
	record  cluster.Container // its host is empty while it is absent
	track   *history.Track
	now     sample
	cpuTime int64 // microseconds
	arrived bool
	left    map[string]time.Time // by host: when it left there
}

// flight is a migration that has not ended. It waits for the earlier ones of its two hosts.
type flight struct {
	cluster.Move
	began, ends time.Time
	after       int64 // the time of the last sample before its end
}

// cacheTime is how long a host keeps the copy of a container that has left, as by default.
const cacheTime = 7 * 24 * time.Hour

// usageReplay is a cluster that reserves by demand, consolidates and relieves its hosts, with the default settings. It
// keeps no spare capacity, and its migrations take no time without Options.LinkSpeed.
type usageReplay struct {
	hosts      []*cluster.Host
	containers []Container
	options    Options
	subjects   []subject
	automation cluster.Automation
	result     Result
	score      score

	flights   []*flight
	shortages scheduler.ShortageWatch
	needed    scheduler.Hold // a consolidation
	nextPlan  time.Time
	now       int64 // seconds
}

// score holds the sums from which a UsageResult follows.
type score struct {
	samples, hosts, overloaded, moves, changes int
	containerSeconds                           int64
}

// replayUsage scores each sample with the placement from before it, and only then shows it to the scheduler.
func replayUsage(hosts []*cluster.Host, all []Container, o Options) (*Result, error) {
	began := time.Now()
	start := &run{hosts: hosts, containers: all, where: make([]int, len(all))}
	start.model = scheduler.NewModel(hosts, cluster.Policy{}, o.Seed)
	r := &usageReplay{hosts: hosts, containers: all, options: o, automation: cluster.Automation{}.WithDefaults()}
	for i, c := range all {
		start.model.Add(scheduler.Item{Need: c.Need, Rules: c.Rules})
		s := subject{record: c.running(i + 1), track: history.NewTrack(), arrived: c.Host != ""}
		s.left = map[string]time.Time{}
		r.subjects = append(r.subjects, s)
		r.result.Placement = append(r.result.Placement, Placed{Container: c.Name, Host: c.Host})
	}
	if err := start.placeAssigned(); err != nil {
		return nil, err
	}

	times := o.Usage.times
	scoredFrom := times[0] + day
	if times[len(times)-1] < scoredFrom {
		scoredFrom = times[0]
	}
	bound := newLowerBound(hosts)
	for k, at := range times {
		r.now = at
		lasts := at - times[max(k-1, 0)]
		if k+1 < len(times) {
			lasts = times[k+1] - at
		}
		if at >= scoredFrom && times[max(k-1, 0)] < scoredFrom {
			r.score = score{}
		}
		r.land()
		r.arriveAndDepart()
		for _, s := range o.Usage.samples[at] {
			r.subjects[s.container].now = s
		}
		r.scoreSample(lasts, bound)
		r.measure(lasts)
		r.control()
	}
	r.result.Seconds = time.Since(began).Seconds()
	return r.finish(), nil
}

func (r *usageReplay) clock() time.Time { return time.Unix(day+r.now, 0) }

// arriveAndDepart removes the containers whose time is over, and places those whose time has come.
func (r *usageReplay) arriveAndDepart() {
	var arrivals []int
	for i, c := range r.containers {
		if s := &r.subjects[i]; c.Depart <= r.now {
			s.record.Host = ""
		} else if c.Arrive <= r.now && !s.arrived {
			arrivals = append(arrivals, i)
		}
	}
	if len(arrivals) == 0 {
		return
	}
	placer := scheduler.NewPlacer(r.snapshot())
	for _, i := range arrivals {
		s := &r.subjects[i]
		placed := placer.Place(scheduler.Request{Need: s.record.Need(), Rules: s.record.Rules})
		if placed.Host == "" {
			continue // it waits for capacity
		}
		placer.Put(placed)
		s.arrived = true
		s.record.Host = placed.Host
		r.result.Placement[i].Host = placed.Host
	}
}

func (r *usageReplay) scoreSample(lasts int64, bound *lowerBound) {
	used := map[string]cluster.Resources{}
	var total cluster.Resources
	for _, s := range r.subjects {
		if s.record.Host != "" {
			use := cluster.Resources{MilliCPU: s.now.cpu, RAM: s.now.ram}
			used[s.record.Host] = used[s.record.Host].Add(use)
			total = total.Add(use)
			r.score.containerSeconds += lasts
		}
	}
	var watts int64
	for _, h := range r.hosts {
		use, inUse := used[h.Name]
		if !inUse {
			continue
		}
		watts += h.Watts
		if use.MilliCPU > h.Capacity.MilliCPU || use.RAM > h.Capacity.RAM {
			r.score.overloaded++
		}
	}
	r.score.samples++
	r.score.hosts += len(used)
	r.result.HostsUsed = max(r.result.HostsUsed, len(used))
	r.result.Watts = max(r.result.Watts, watts)
	r.result.HostSeconds += lasts * int64(len(used))
	r.result.WattSeconds += lasts * watts
	r.result.LowerBound += lasts * int64(bound.hosts(total))
}

// measure adds the sample to the tracks, as the agents would.
func (r *usageReplay) measure(lasts int64) {
	end := r.clock().Add(time.Duration(lasts) * time.Second)
	for i := range r.subjects {
		s := &r.subjects[i]
		if s.record.Host == "" {
			continue
		}
		if len(s.track.Hour) == 0 {
			s.track.Tick(r.clock(), s.cpuTime)
			s.track.Record(r.clock(), history.Counters{CPU: s.cpuTime})
		}
		s.cpuTime += s.now.cpu * lasts * 1000
		s.track.Tick(end, s.cpuTime)
		s.track.Record(end, history.Counters{CPU: s.cpuTime, RAM: s.now.ram})
	}
}

// control does what the leader's duties do.
func (r *usageReplay) control() {
	now := r.clock()
	snap := r.snapshot()
	for id, demand := range snap.RevisedDemands() {
		c := &r.subjects[id-1].record
		c.Demand = demand
		c.UpdateDemand(snap.Policy)
		r.score.changes++
	}

	for _, short := range r.shortages.Find(snap.Hosts, now) {
		var leaving []scheduler.Departure
		for _, f := range r.flights {
			leaving = append(leaving, scheduler.Departure{Container: f.Container, To: f.To, Began: f.began})
		}
		r.apply(scheduler.Relieve(r.snapshot().Automatic(r.automation, now), short, leaving).Moves)
	}

	if now.Before(r.nextPlan) || len(r.flights) > 0 {
		return
	}
	snap = r.snapshot().Automatic(r.automation, now)
	plan := scheduler.NextConsolidation(snap, 0, nil, scheduler.Consolidate)
	if r.needed.Lasted(!plan.Empty(), now, time.Duration(r.automation.HoldMS)*time.Millisecond) {
		r.apply(plan.Moves)
		r.needed = scheduler.Hold{}
		r.nextPlan = now.Add(time.Duration(r.automation.CoolDownMS) * time.Millisecond)
	}
}

func (r *usageReplay) snapshot() scheduler.Snapshot {
	snap := scheduler.Snapshot{
		Policy: cluster.Policy{Placement: r.options.Policy, ReserveByDemand: true}, Seed: r.options.Seed,
		Uses: map[int]scheduler.Use{},
	}
	r.options.addCosts(&snap, r.containers)
	index := map[string]int{}
	for i, h := range r.hosts {
		view := viewOf(h, snap.Policy)
		view.Memory.Size = h.Capacity.RAM
		snap.Hosts = append(snap.Hosts, view)
		index[h.Name] = i
	}
	for _, s := range r.subjects {
		if s.record.Host == "" {
			continue
		}
		use := scheduler.UseOf(s.track)
		use.Memory = s.now.ram
		snap.Uses[s.record.ID] = use
		snap.Containers = append(snap.Containers, s.record)
		h := &snap.Hosts[index[s.record.Host]]
		h.Reserved = h.Reserved.Add(s.record.Need())
		h.Use += use.Mean
		h.RecentUse += use.Recent
		h.Memory.Used += use.Memory
		for host, at := range s.left {
			if r.options.LinkSpeed > 0 && r.clock().Sub(at) < cacheTime {
				snap.Files[s.record.ID].Copies[host] = scheduler.Transfer{}
			}
		}
	}
	for _, f := range r.flights {
		h := &snap.Hosts[index[f.To]]
		h.Reserved = h.Reserved.Add(r.subjects[f.Container-1].record.Need())
		h.Arriving += snap.Uses[f.Container].Memory
	}
	return snap
}

// apply begins moves in their order.
func (r *usageReplay) apply(moves []cluster.Move) {
	for _, m := range moves {
		f := &flight{Move: m, began: r.clock(), after: r.now}
		for _, earlier := range r.flights {
			sharesHost := slices.ContainsFunc([]string{m.From, m.To},
				func(h string) bool { return h == earlier.From || h == earlier.To })
			if sharesHost && earlier.ends.After(f.began) {
				f.began = earlier.ends
			}
		}
		f.ends = f.began.Add(time.Duration(r.result.count(r.options, m.Cost) * float64(time.Second)))
		r.flights = append(r.flights, f)
	}
	r.land()
}

// land completes the migrations that have ended.
func (r *usageReplay) land() {
	r.flights = slices.DeleteFunc(r.flights, func(f *flight) bool {
		s := &r.subjects[f.Container-1]
		if s.record.Host == "" { // it has departed
			return true
		}
		if f.ends.After(r.clock()) {
			s.record.Operation = "migration"
			f.after = r.now
			return false
		}
		s.left[f.From] = f.ends
		s.record.Host = f.To
		s.record.Operation = ""
		s.record.History = []cluster.Event{{What: cluster.EventMoved, At: f.ends, Why: f.Why}}
		r.result.Moves++
		r.score.moves++
		r.result.Plan = append(r.result.Plan,
			Move{Step: r.result.Moves, Container: s.record.Name, From: f.From, To: f.To, event: int(f.after)})
		return true
	})
}

func (r *usageReplay) finish() *Result {
	for _, p := range r.result.Placement {
		if p.Host == "" {
			r.result.Unplaced++
		}
	}
	r.result.Placed = len(r.result.Placement) - r.result.Unplaced
	ratio := func(n int, of float64) float64 {
		if of == 0 {
			return 0
		}
		return float64(n) / of
	}
	containerDays := float64(r.score.containerSeconds) / day
	r.result.UsageResult = &UsageResult{
		MeanHosts:              ratio(r.score.hosts, float64(r.score.samples)),
		OverloadedPercent:      100 * ratio(r.score.overloaded, float64(r.score.hosts)),
		MovesPerContainerDay:   ratio(r.score.moves, containerDays),
		ChangesPerContainerDay: ratio(r.score.changes, containerDays),
	}
	return &r.result
}
