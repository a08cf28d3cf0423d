package monitor

import (
	"bytes"
	"context"
	"encoding/gob"
	"log/slog"
	"net/http"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
	"github.com/vzcluster/vzcluster/scheduler"
	"github.com/vzcluster/vzcluster/scheduler/load"
)

// CPU time is sampled every Timing.Measure and everything else once a minute, so that idle containers are cheap.
const (
	trackTTL     = 10 * time.Minute // how long a migrated container's track is kept for its new host
	saveInterval = 15 * time.Minute // how often the tracks are written to disk
)

// UsageTracker records the usage of this host's containers. The tracks survive agent restarts, migrations and
// failovers.
type UsageTracker struct {
	Host   string
	Store  *store.Store
	Peers  *peer.Client
	Reader *Reader
	Timing config.Timing
	Log    *slog.Logger
	File   string // stores the tracks
	// Traffic returns the traffic of a container since its creation.
	Traffic func(*cluster.Container) cluster.Traffic
	// Gauge and Space ring Measured after each reading.
	Gauge    *Gauge
	Space    *SpaceGauge
	Measured wait.Bell

	reported lastReport
	exchange *exchange

	mu      sync.Mutex
	tracks  map[int]*trackEntry
	saved   time.Time
	unsaved bool // a track has arrived with its container
}

// Open reads the stored tracks. Call it first.
func (ut *UsageTracker) Open() {
	ut.exchange = newExchange(ut.Host, ut.Peers, ut.Log, ut.Timing.Measure)
	ut.tracks = map[int]*trackEntry{}
	ut.saved = time.Now()
	var tracks map[int]*load.Track
	if raw, err := os.ReadFile(ut.File); err != nil || gob.NewDecoder(bytes.NewReader(raw)).Decode(&tracks) != nil {
		return // missing, or truncated by a crash
	}
	for id, t := range tracks {
		ut.tracks[id] = &trackEntry{Track: t}
	}
}

// Handlers returns the handlers of the routes that ut serves.
func (ut *UsageTracker) Handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RoutePeerUsageTrack:   rpc.JSON(ut.handleTrack),
		api.RoutePeerStandbyTrack: rpc.WithBody(ut.handleStandbyTrack),
		api.RoutePeerStats:        rpc.JSON(ut.handleStats),
		api.RoutePeerUsageHistory: rpc.JSON(ut.handleHistory),
		api.RouteHostUsage:        rpc.JSON(ut.handleHostHistory),
		api.RoutePeerFirewall:     rpc.JSON(ut.handleFirewallDrops),
	}
}

// Run samples and reports the usage until ctx is done.
func (ut *UsageTracker) Run(ctx context.Context) error {
	tick := time.NewTicker(ut.Timing.Measure)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			ut.exchange.wait()
			ut.save()
			return nil
		case <-ut.Measured:
			ut.report(ctx, time.Now())
		case <-tick.C:
			now := time.Now()
			ut.Sample(ctx, now)
			ut.Report(ctx, now)
		}
	}
}

// Sample measures every running container once.
func (ut *UsageTracker) Sample(ctx context.Context, now time.Time) {
	here := map[int]bool{}
	s := ut.Store.State()
	owned := s.On(ut.Host)
	for _, c := range owned {
		ut.fetchTrack(ctx, c, now)
		if c.State != cluster.Running {
			continue
		}
		cpu, err := ut.Reader.Stats.CPUTime(c.ID)
		if err != nil {
			continue // it just exited
		}
		here[c.ID] = true
		t := ut.runningTrack(c, now)
		ut.mu.Lock()
		t.Tick(now, cpu)
		due := t.Due(now) && !t.RecordIfIdle(now, cpu)
		ut.mu.Unlock()
		if !due {
			continue
		}
		if u, err := ut.Reader.usage(c, time.Now()); err == nil {
			u.value.RAM = max(u.value.RAM, ut.Gauge.Reading().Containers[c.ID].workingSet())
			ut.mu.Lock()
			t.Record(now, counters(u.value))
			ut.mu.Unlock()
		}
	}
	ut.mu.Lock()
	ut.recordHost(now, here)
	for id, t := range ut.tracks {
		t.paused = !here[id]
		c := s.Container(id)
		belongsHere := c != nil && (c.Host == ut.Host || c.HA.Standby == ut.Host)
		switch {
		case belongsHere, id == hostTrack, t.needed.IsZero():
			t.needed = now
		case now.Sub(t.needed) > trackTTL:
			delete(ut.tracks, id)
		}
	}
	saveDue := ut.unsaved || now.Sub(ut.saved) > saveInterval
	ut.mu.Unlock()
	ut.exchange.sendToStandbys(ctx, owned, ut.Track, now)
	if saveDue {
		ut.save()
	}
}

// Track returns a copy of the usage history of a container, which is empty if the container is unknown.
func (ut *UsageTracker) Track(id int) *load.Track {
	ut.mu.Lock()
	defer ut.mu.Unlock()
	if t := ut.tracks[id]; t != nil {
		return t.Clone()
	}
	return load.NewTrack()
}

// Demand returns the measured demand of a container, which is zero if too little is known.
func (ut *UsageTracker) Demand(id int) cluster.Demand { return ut.Track(id).Demand() }

// runningTrack returns the track of a running container, and creates it if there is none.
func (ut *UsageTracker) runningTrack(c *cluster.Container, now time.Time) *trackEntry {
	ut.mu.Lock()
	defer ut.mu.Unlock()
	t := ut.tracks[c.ID]
	if t == nil || !t.Born.Equal(c.Created) { // CTIDs are reused
		t = &trackEntry{Track: load.NewTrack(), paused: true}
		t.Born = c.Created
		ut.tracks[c.ID] = t
	}
	if t.paused {
		t.Started(now)
		t.paused = false
	}
	return t
}

// fetchTrack gets the track of a container that has just migrated here, in any state.
func (ut *UsageTracker) fetchTrack(ctx context.Context, c *cluster.Container, now time.Time) {
	if t := ut.exchange.fetch(ctx, c, now); t != nil {
		ut.adopt(c, t, now)
	}
}

// adopt replaces the track of c with one from another host, unless this host has a better one.
func (ut *UsageTracker) adopt(c *cluster.Container, t *load.Track, now time.Time) {
	ut.mu.Lock()
	defer ut.mu.Unlock()
	had := ut.tracks[c.ID]
	if had != nil && had.Born.Equal(c.Created) && !t.Supersedes(had.Track) {
		return
	}
	runsHere := c.Host == ut.Host && c.State == cluster.Running
	ut.tracks[c.ID] = &trackEntry{Track: t, paused: !runsHere, needed: now}
	ut.unsaved = ut.unsaved || c.Host == ut.Host // the source is about to forget it
}

type trackEntry struct {
	*load.Track
	paused bool      // the container did not run here at the last sample
	needed time.Time // when this host was last the container's owner or the host of its standby
}

func counters(u runtime.Usage) load.Counters {
	c := load.Counters{CPU: u.CPUUsec, RAM: u.RAM, Read: u.Read, Written: u.Written, Received: u.Received, Sent: u.Sent}
	if p := u.Pressure; p != nil {
		c.Waited = &load.Pressure{CPU: p.CPU, RAM: p.RAM, IO: p.IO}
	}
	return c
}

// handleTrack sends the track of a migrated container to its new host.
func (ut *UsageTracker) handleTrack(r *http.Request) (any, error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return nil, err
	}
	return ut.Track(id), nil
}

// handleStandbyTrack keeps the track of a container whose standby is on this host.
func (ut *UsageTracker) handleStandbyTrack(r *http.Request, t load.Track) (any, error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return nil, err
	}
	c := ut.Store.State().Container(id)
	if c == nil || c.HA.Standby != ut.Host || !t.Born.Equal(c.Created) {
		return nil, api.Errorf(api.CodeConflict, "", "%s has no standby of container %d", ut.Host, id)
	}
	ut.adopt(c, &t, time.Now())
	return nil, nil
}

// handleStats measures the running containers of this host.
func (ut *UsageTracker) handleStats(r *http.Request) (any, error) {
	only := r.URL.Query().Get("ct")
	out := []api.Stats{}
	s := ut.Store.State()
	drops, err := ut.Reader.Stats.Drops()
	if err != nil {
		return nil, err
	}
	for _, c := range s.On(ut.Host) {
		selected := only == "" || only == strconv.Itoa(c.ID)
		if c.State != cluster.Running || !selected {
			continue
		}
		u, err := ut.Reader.Stats.Usage(c.ID)
		if err != nil {
			continue // it just exited
		}
		use := scheduler.UseOf(ut.Track(c.ID))
		out = append(out, api.Stats{
			ID: c.ID, Name: c.Name, Project: cluster.ProjectName(c.Project), Host: ut.Host, At: time.Now().UTC(),
			CPUUsec: u.CPUUsec, MilliCPU: int64(c.Limits.MilliCPU),
			RAM: u.RAM, RAMLimit: c.Limits.RAM, PIDs: u.PIDs, OOMKills: u.OOMKills,
			Read: u.Read, Written: u.Written, Received: u.Received, Sent: u.Sent, Waited: (*api.StallTime)(u.Pressure),
			UsualCPU: use.Mean, PeakCPU: use.Peak, PeakRAM: use.PeakRAM, Demand: use.Demand.Within(&c.Spec),
			Traffic: ut.Traffic(c), Dropped: describeDrops(s, c, drops[c.ID]),
		})
		if only != "" {
			out[0].RelaxedUnits = ut.Reader.Stats.RelaxedUnits(c.ID)
		}
	}
	return out, nil
}

func (ut *UsageTracker) handleHistory(r *http.Request) (any, error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return nil, err
	}
	if c := ut.Store.State().Container(id); c != nil && c.Host == ut.Host {
		ut.fetchTrack(r.Context(), c, time.Now())
	}
	t := ut.Track(id)
	return api.UsageHistory{Host: ut.Host, Minutes: points(t.Hour), Day: points(t.Day)}, nil
}

func points(ps []load.Point) []api.UsagePoint {
	out := make([]api.UsagePoint, len(ps))
	for i, p := range ps {
		out[i] = api.UsagePoint{
			End: time.Unix(int64(p.End), 0).UTC(), Seconds: int64(p.Seconds), MilliCPU: int64(p.CPU),
			RAM:  int64(p.RAM) << 10,
			Read: int64(p.Read), Written: int64(p.Written), Received: int64(p.Received), Sent: int64(p.Sent),
		}
		if w := p.Waited; w[0] >= 0 {
			out[i].Pressure = &api.Pressure{CPU: float64(w[0]) / 10, RAM: float64(w[1]) / 10, IO: float64(w[2]) / 10}
		}
	}
	return out
}

func (ut *UsageTracker) save() {
	ut.mu.Lock()
	defer ut.mu.Unlock()
	ut.saved = time.Now()
	ut.unsaved = false
	tracks := map[int]*load.Track{}
	for id, t := range ut.tracks {
		tracks[id] = t.Track
	}
	var encoded bytes.Buffer
	err := gob.NewEncoder(&encoded).Encode(tracks)
	if err == nil {
		err = atomicfile.WriteFileNoSync(ut.File, encoded.Bytes(), 0o600)
	}
	if err != nil {
		ut.Log.Warn("failed to save usage history", "error", err)
	}
}
