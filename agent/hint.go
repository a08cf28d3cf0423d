package agent

import (
	"context"
	"maps"
	"net/http"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/scheduler"
)

// What containers use is a hint: hosts tell the leader over a plain request, no log keeps it, and a new leader is told anew.
const (
	tellAllEach   = 5 * time.Minute  // how often the leader is told of containers too that use what they did
	tellEach      = time.Minute      // how often it hears of the host's pressure at least
	hintForgotten = 12 * time.Minute // after how long without a word a use is not counted any more
)

// usageReport is what a host tells the leader.
type usageReport struct {
	Uses     map[int]scheduler.Use `json:"uses"` // of containers for which it has changed
	Pressure *api.Pressure         `json:"pressure,omitempty"`
}

// told is what this host has told a leader.
type told struct {
	leader    string
	all, last time.Time
	uses      map[int]scheduler.Use
	pressure  *runtime.Pressure // as it was read last, and when
	read      time.Time
}

// tell reports to the leader what has changed.
func (w *usageWatch) tell(ctx context.Context, now time.Time) {
	leader, _ := w.m.leader()
	if leader == "" {
		return
	}
	if leader != w.told.leader || now.Sub(w.told.all) >= tellAllEach {
		w.told.leader, w.told.all, w.told.uses = leader, now, map[int]scheduler.Use{}
	}
	r := usageReport{Uses: map[int]scheduler.Use{}}
	w.mu.Lock()
	for id, t := range w.tracks {
		if use := useOf(t.Track); t.left.IsZero() && differs(w.told.uses, id, use) {
			r.Uses[id] = use
		}
	}
	w.mu.Unlock()
	if len(r.Uses) == 0 && now.Sub(w.told.last) < tellEach {
		return
	}
	r.Pressure = w.pressure(now)
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	if err := w.m.peers.call(ctx, leader, api.RoutePeerUsageReport, r, nil); err != nil {
		w.told.leader = "" // all is told again
		w.m.log.Debug("the leader was not told what containers use", "leader", leader, "error", err)
		return
	}
	w.told.last = now
	maps.Copy(w.told.uses, r.Uses)
}

// differs says whether a use is worth telling.
func differs(told map[int]scheduler.Use, id int, now scheduler.Use) bool {
	was, known := told[id]
	far := func(a, b, least int64) bool { return max(a-b, b-a) > max(least, max(a, b)/10) }
	return !known || far(was.Mean, now.Mean, 20) || far(was.Steady, now.Steady, 20) || far(was.Peak, now.Peak, 20) || far(was.PeakRAM, now.PeakRAM, 16<<20)
}

// pressure is for which part of the time something has waited on this host since it was asked last.
func (w *usageWatch) pressure(now time.Time) *api.Pressure {
	was, before := w.told.pressure, w.told.read
	w.told.pressure, w.told.read = w.m.deps.Engine.Pressure(), now
	return api.PressureOver(now.Sub(before), (*api.Waited)(was), (*api.Waited)(w.told.pressure))
}

// heard is what the hosts have told this one. Only a leader has use for it.
type heard struct {
	mu       sync.Mutex
	uses     map[int]heardUse
	pressure map[string]*api.Pressure
	purged   time.Time
	sums     map[string]int64 // by host: what its containers use, as it was when it was summed up
	summed   time.Time
}

type heardUse struct {
	scheduler.Use
	at time.Time
}

// handleUsage hears what a host tells of its containers.
func (m *member) handleUsage(_ http.ResponseWriter, r *http.Request) (any, error) {
	var report usageReport
	if err := readJSON(r, &report); err != nil {
		return nil, err
	}
	m.heard.note(m.store.State(), peerOf(r), report, time.Now())
	return struct{}{}, nil
}

// note keeps what a host says of containers that it owns.
func (h *heard) note(s *cluster.State, host string, r usageReport, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.uses == nil {
		h.uses, h.pressure = map[int]heardUse{}, map[string]*api.Pressure{}
	}
	for id, use := range r.Uses {
		if c := s.Container(id); c != nil && c.Host == host {
			h.uses[id] = heardUse{use, now}
		}
	}
	h.pressure[host], h.summed = r.Pressure, time.Time{}
	if now.Sub(h.purged) > tellEach {
		maps.DeleteFunc(h.uses, func(_ int, use heardUse) bool { return now.Sub(use.at) > hintForgotten })
		h.purged = now
	}
}

// each calls do with every running container of which a use is known.
func (h *heard) each(s *cluster.State, do func(c *cluster.Container, use scheduler.Use)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, use := range h.uses {
		if c := s.Container(id); c != nil && c.State == cluster.Running {
			do(c, use.Use)
		}
	}
}

// onHosts is what the containers of each host use together, in thousandths of a core, as it was a moment ago: a placement
// does not cost in proportion to the containers.
func (h *heard) onHosts(s *cluster.State) map[string]int64 {
	h.mu.Lock()
	sums, fresh := h.sums, time.Since(h.summed) < leaderTick
	h.mu.Unlock()
	if fresh {
		return sums
	}
	sums = map[string]int64{}
	h.each(s, func(c *cluster.Container, use scheduler.Use) { sums[c.Host] += use.Mean })
	h.mu.Lock()
	h.sums, h.summed = sums, time.Now()
	h.mu.Unlock()
	return sums
}

// pressureOn is how long something waits on a host; nil: it is not known.
func (h *heard) pressureOn(host string) *api.Pressure {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.pressure[host]
}
