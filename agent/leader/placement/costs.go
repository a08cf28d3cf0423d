package placement

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/scheduler"
)

const (
	// A survey and a speed count for this long. Nothing repeats them unless a plan needs them.
	surveyTTL, speedTTL = 5 * time.Minute, time.Hour
	// measureTimeout limits the surveys and probes of one round.
	measureTimeout = 4 * time.Second
	// maxProbes limits the links that one round probes, and maxRounds the rounds of one plan.
	maxProbes, maxRounds = 6, 3
	// A migration shows the speed of its link only if it has sent this many bytes, for this many milliseconds.
	leastSampleBytes, leastSampleMS = 64 << 20, 1000
)

// Freshness says how old the measurements of a plan may be, and how long it waits for new ones.
type Freshness struct{ MaxAge, Patience time.Duration }

// ForRequest is the Freshness of what a user has asked for. The link may have changed a moment ago.
func ForRequest() Freshness { return Freshness{MaxAge: 2 * time.Second, Patience: measureTimeout} }

// CostCache holds what the leader knows about the cost of migrations. The zero value is ready for use.
type CostCache struct {
	probing sync.Mutex // two probes could share a link

	mu      sync.Mutex
	asked   map[scheduler.Link]time.Time // the last attempt to probe a link; without To, to survey a host
	surveys map[string]survey            // by host
	links   map[scheduler.Link]linkSpeed
}

type survey struct {
	files map[int]scheduler.Files
	state *state.State // from before the survey
	at    time.Time
}

// linkSpeed is in bytes per second.
type linkSpeed struct {
	probed float64 // 0: never
	speed  float64 // of migrations, which the disks limit too
	limit  cluster.BitRate
	at     time.Time
}

// Measured calls plan with a snapshot. It then measures the sources and the links of the returned moves, and calls plan
// again if that was due. So the last call counts. It first measures the given hosts. A measurement that takes longer
// than f.Patience continues for later plans.
func (ps *Service) Measured(f Freshness, hosts []string, plan func(scheduler.Snapshot) []cluster.Move) {
	since := time.Now().Add(-f.MaxAge)
	patience, cancel := context.WithTimeout(ps.Context, f.Patience)
	defer cancel()
	var moves []cluster.Move
	for _, host := range hosts {
		moves = append(moves, cluster.Move{From: host})
	}
	ps.measure(patience, since, moves)
	for round := 1; ; round++ {
		moves = plan(ps.Snapshot(""))
		if round == maxRounds || !ps.measure(patience, since, moves) {
			return
		}
	}
}

// Predict sets the cost of each move.
func (ps *Service) Predict(moves []cluster.Move) {
	ps.Measured(ForRequest(), nil, func(snap scheduler.Snapshot) []cluster.Move {
		for i, m := range moves {
			if c := ps.Store.State().Container(m.Container); c != nil {
				moves[i].Cost = snap.Cost(c, m.To)
			}
		}
		return moves
	})
}

// PredictFullCopy returns the cost of a move that can use no copy on its target, as into another storage pool.
func (ps *Service) PredictFullCopy(c *cluster.Container, to string) (cost cluster.MoveCost) {
	ps.Measured(ForRequest(), nil, func(snap scheduler.Snapshot) []cluster.Move {
		if files, measured := snap.Files[c.ID]; measured {
			snap.Files = map[int]scheduler.Files{c.ID: {Full: files.Full}}
		}
		cost = snap.Cost(c, to)
		return []cluster.Move{{Container: c.ID, From: c.Host, To: to}}
	})
	return cost
}

// Survey measures the files and the memory of the containers on a host for the next snapshots.
func (ps *Service) Survey(host string) {
	ps.measure(ps.Context, time.Now().Add(-ForRequest().MaxAge), []cluster.Move{{From: host}})
}

// MeasureLater starts the measurements for an automatic plan, for its next search.
func (ps *Service) MeasureLater(moves []cluster.Move) {
	patience, cancel := context.WithCancel(ps.Context)
	cancel()
	ps.measure(patience, time.Now().Add(-surveyTTL/2), moves)
}

// measure starts the measurements for moves that were not tried since a time. It reports whether it has waited for any.
func (ps *Service) measure(patience context.Context, since time.Time, moves []cluster.Move) bool {
	s := ps.Store.State()
	hosts, links := ps.Costs.claim(s, since, moves)
	if len(hosts)+len(links) == 0 {
		return false
	}
	waits := patience.Err() == nil
	ctx, done := context.WithTimeout(ps.Context, measureTimeout)
	go func() {
		defer done()
		var surveys sync.WaitGroup
		for _, host := range slices.DeleteFunc(hosts, func(h string) bool { return !ps.Peers.Alive(h) }) {
			surveys.Go(func() {
				var files map[int]scheduler.Files
				if ps.Peers.Call(ctx, host, api.RoutePeerSurvey, nil, &files) == nil {
					ps.Costs.recordSurvey(host, survey{files, s, time.Now()})
				}
			})
		}
		surveys.Wait()
		for _, link := range links {
			ps.probe(ctx, link, s.Policy().HostRateLimit())
		}
	}()
	select {
	case <-ctx.Done():
	case <-patience.Done():
	}
	return waits
}

func (ps *Service) probe(ctx context.Context, link scheduler.Link, limit cluster.BitRate) {
	if !ps.Peers.Alive(link.From) || !ps.Peers.Alive(link.To) {
		return
	}
	ps.Costs.probing.Lock()
	defer ps.Costs.probing.Unlock()
	var speed float64
	if err := ps.Peers.Call(ctx, link.From, api.RoutePeerProbe.With(link.To), nil, &speed); err != nil {
		ps.Log.Debug("failed to measure a link", "from", link.From, "to", link.To, "error", err)
		return
	}
	ps.Costs.recordProbe(link, speed, limit, time.Now())
}

// claim returns the hosts to survey and the links to probe, and notes the attempt. It leaves out a known link that a
// migration is using.
func (k *CostCache) claim(
	s *state.State, since time.Time, moves []cluster.Move,
) (hosts []string, links []scheduler.Link) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.asked == nil {
		k.asked = map[scheduler.Link]time.Time{}
		k.surveys = map[string]survey{}
		k.links = map[scheduler.Link]linkSpeed{}
	}
	now := time.Now()
	for _, m := range moves {
		if source := (scheduler.Link{From: m.From}); k.asked[source].Before(since) {
			k.asked[source] = now
			hosts = append(hosts, m.From)
		}
		link := scheduler.Link{From: m.From, To: m.To}
		if len(links) == maxProbes || !k.asked[link].Before(since) {
			continue
		}
		if _, known := k.links[link]; !known || sharing(s.Operations(), link, now, now) == 0 {
			k.asked[link] = now
			links = append(links, link)
		}
	}
	return hosts, links
}

// sharing counts the migrations that have used an end of a link between two times.
func sharing(ops []*cluster.Operation, link scheduler.Link, from, until time.Time) (n int) {
	for _, op := range ops {
		sameEnd := op.From == link.From || op.To == link.To
		endedBefore := op.Final() && op.Ended.Before(from)
		if op.Kind == cluster.OpMigrate && sameEnd && !endedBefore && op.Started.Before(until) {
			n++
		}
	}
	return n
}

func (k *CostCache) recordSurvey(host string, result survey) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.surveys[host] = result
}

// recordProbe keeps the speed that migrations have shown, unless the link has changed since the previous probe.
func (k *CostCache) recordProbe(link scheduler.Link, probed float64, limit cluster.BitRate, now time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	was := k.links[link]
	is := linkSpeed{probed: probed, speed: min(probed, scheduler.DiskRate), limit: limit, at: now}
	if unchanged := max(probed, was.probed) < 1.25*min(probed, was.probed); unchanged {
		is.probed = was.probed
		is.speed = was.speed
	}
	k.links[link] = is
}

// learn takes the speed from the live migrations that had their link to themselves and sent all of their data. A
// migration that skips or compresses data is not limited by its link. It needs mu.
func (k *CostCache) learn(ops []*cluster.Operation) {
	for _, op := range ops {
		link := scheduler.Link{From: op.From, To: op.To}
		known, probed := k.links[link]
		r := op.Result
		if !probed || known.limit > 0 || r == nil || r.Memory == 0 || !op.Started.After(known.at) {
			continue
		}
		copying := r.TotalMS - r.DowntimeMS
		for _, phase := range r.Phases {
			if phase.Name == "hello" { // it includes fetching the template
				copying -= phase.MS
			}
		}
		large := r.Bytes >= leastSampleBytes && copying >= leastSampleMS
		complete := r.Bytes >= (r.Layer+r.Memory)*3/4
		if large && complete && sharing(ops, link, op.Started, op.Ended) == 1 {
			known.speed = float64(r.Bytes) / copying * 1000
			known.at = op.Ended
			k.links[link] = known
		}
	}
}

// addTo enters the valid measurements in a snapshot of s.
func (k *CostCache) addTo(snap *scheduler.Snapshot, s *state.State) {
	k.mu.Lock()
	defer k.mu.Unlock()
	maps.DeleteFunc(k.surveys, func(_ string, v survey) bool { return snap.Now.Sub(v.at) > surveyTTL })
	snap.Files = map[int]scheduler.Files{}
	for _, v := range k.surveys {
		for id, files := range v.files {
			was := v.state.Container(id)
			is := s.Container(id)
			if was != nil && is != nil && was.Generation == is.Generation && was.Created.Equal(is.Created) {
				snap.Files[id] = files
			}
		}
	}

	maps.DeleteFunc(k.links, func(_ scheduler.Link, l linkSpeed) bool {
		return snap.Now.Sub(l.at) > speedTTL || l.limit != s.Policy().HostRateLimit()
	})
	k.learn(s.Operations())
	snap.Speeds = map[scheduler.Link]float64{}
	newest := map[scheduler.Link]time.Time{}
	for link, l := range k.links {
		for _, key := range []scheduler.Link{link, {From: link.From}, {}} {
			if l.at.After(newest[key]) {
				newest[key] = l.at
				snap.Speeds[key] = l.speed
			}
		}
	}
}
