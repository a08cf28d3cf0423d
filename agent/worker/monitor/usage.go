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

// UsageTracker records the usage of this host's containers. The tracks survive agent restarts and follow migrations.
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

	mu     sync.Mutex
	tracks map[int]*trackEntry
	saved  time.Time
}

// Open reads the stored tracks. Call it first.
func (ut *UsageTracker) Open() {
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
		api.RoutePeerStats:        rpc.JSON(ut.handleStats),
		api.RoutePeerUsageHistory: rpc.JSON(ut.handleHistory),
		api.RouteHostUsage:        rpc.JSON(ut.handleHostHistory),
	}
}

// Run samples and reports the usage until ctx is done.
func (ut *UsageTracker) Run(ctx context.Context) error {
	tick := time.NewTicker(ut.Timing.Measure)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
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
	owned := map[int]bool{}
	for _, c := range ut.Store.State().On(ut.Host) {
		owned[c.ID] = true
		if c.State != cluster.Running {
			continue
		}
		cpu, err := ut.Reader.Stats.CPUTime(c.ID)
		if err != nil {
			continue // it just exited
		}
		here[c.ID] = true
		t := ut.loadTrack(ctx, c, now)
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
		switch {
		case here[id], id == hostTrack:
			t.left = time.Time{}
		case t.left.IsZero():
			t.left = now
		case now.Sub(t.left) > trackTTL && !owned[id]:
			delete(ut.tracks, id)
		}
	}
	ut.mu.Unlock()
	if now.Sub(ut.saved) > saveInterval {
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

// loadTrack returns the track of c. If c recently migrated here, it fetches the newer track from the source host.
func (ut *UsageTracker) loadTrack(ctx context.Context, c *cluster.Container, now time.Time) *trackEntry {
	since := now.Add(-trackTTL)
	fresh := true
	ut.mu.Lock()
	t := ut.tracks[c.ID]
	if t != nil && !t.Born.Equal(c.Created) {
		t = nil // the CTID was reused
	}
	here := t != nil && t.left.IsZero()
	if t != nil {
		since = t.left.Add(-ut.Timing.Measure) // when it was last seen
	}
	ut.mu.Unlock()
	if here {
		return t
	}
	if from := previousHost(c, ut.Host, since); from != "" {
		ctx, cancel := context.WithTimeout(ctx, peer.DialTimeout)
		defer cancel()
		fetched := load.NewTrack()
		if err := ut.Peers.Call(ctx, from, api.RoutePeerUsageTrack.With(c.ID), nil,
			fetched); err == nil && fetched.Born.Equal(c.Created) {
			t = &trackEntry{Track: fetched}
			fresh = false
		} else {
			ut.Log.Debug("failed to fetch usage history from the source host", "container", c.ID, "from", from,
				"error", err)
		}
	}
	ut.mu.Lock()
	defer ut.mu.Unlock()
	if t == nil {
		t = &trackEntry{Track: load.NewTrack()}
		t.Born = c.Created
	}
	if fresh {
		t.Started(now)
		t.left = time.Time{}
	}
	ut.tracks[c.ID] = t
	return t
}

type trackEntry struct {
	*load.Track
	left time.Time // when the container stopped running here; zero while it runs
}

func counters(u runtime.Usage) load.Counters {
	c := load.Counters{CPU: u.CPUUsec, RAM: u.RAM, Read: u.Read, Written: u.Written, Received: u.Received, Sent: u.Sent}
	if p := u.Pressure; p != nil {
		c.Waited = &load.Pressure{CPU: p.CPU, RAM: p.RAM, IO: p.IO}
	}
	return c
}

// previousHost returns the source of c's last migration if that brought c here after since, and otherwise "".
func previousHost(c *cluster.Container, here string, since time.Time) string {
	for i := len(c.History) - 1; i >= 0; i-- {
		if e := c.History[i]; e.What == cluster.EventMoved {
			if e.To == here && e.At.After(since) {
				return e.From
			}
			break
		}
	}
	return ""
}

// handleTrack sends the track of a migrated container to its new host.
func (ut *UsageTracker) handleTrack(r *http.Request) (any, error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return nil, err
	}
	return ut.Track(id), nil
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
	if c := ut.Store.State().Container(id); c != nil && c.Host == ut.Host && c.State == cluster.Running {
		ut.loadTrack(r.Context(), c, time.Now()) // fetches the history if it just migrated here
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
