package agent

import (
	"bytes"
	"context"
	"encoding/gob"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/atomicfile"
	"github.com/vzcluster/vzcluster/scheduler/load"
)

// Times of what is measured. A container's CPU time is read every Timing.Measure, all else once a minute: a thousand idle
// containers cost next to nothing.
const (
	trackKept = 10 * time.Minute // how long a track is kept here for the host that the container has gone to
	savedEach = 15 * time.Minute // how often the tracks are written to disk
)

// usageWatch follows what the containers of this host use. The tracks outlive the agent, and go with their containers.
type usageWatch struct {
	m    *member
	file string
	told told

	mu     sync.Mutex
	tracks map[int]*followed
	saved  time.Time
}

type followed struct {
	*load.Track
	left time.Time // when its container did not run here any more; zero: it does
}

func newUsageWatch(m *member) *usageWatch {
	w := &usageWatch{m: m, file: filepath.Join(m.cfg.DataDir, "usage"), tracks: map[int]*followed{}, saved: time.Now()}
	f, err := os.Open(w.file)
	if err != nil {
		return w
	}
	defer f.Close()
	var tracks map[int]*load.Track
	if gob.NewDecoder(f).Decode(&tracks) == nil { // else it was torn by a crash: history is a courtesy
		for id, t := range tracks {
			w.tracks[id] = &followed{Track: t}
		}
	}
	return w
}

func (w *usageWatch) run(ctx context.Context) error {
	tick := time.NewTicker(w.m.timing.Measure)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			w.save()
			return nil
		case <-tick.C:
			now := time.Now()
			w.pass(ctx, now)
			w.tell(ctx, now)
		}
	}
}

// pass measures every running container once.
func (w *usageWatch) pass(ctx context.Context, now time.Time) {
	here, owned := map[int]bool{}, map[int]bool{}
	for _, c := range w.m.store.State().On(w.m.name) {
		owned[c.ID] = true
		if c.State != cluster.Running {
			continue
		}
		cpu, err := w.m.deps.Engine.CPUTime(c.ID)
		if err != nil {
			continue // it has just ended
		}
		here[c.ID] = true
		t := w.track(ctx, c, now)
		w.mu.Lock()
		t.Tick(now, cpu)
		due := t.Due(now) && !t.Rests(now, cpu)
		w.mu.Unlock()
		if !due {
			continue
		}
		if u, err := w.m.deps.Engine.Usage(c.ID); err == nil {
			w.mu.Lock()
			t.Note(now, counters(u))
			w.mu.Unlock()
		}
	}
	w.mu.Lock()
	for id, t := range w.tracks {
		switch {
		case here[id]:
			t.left = time.Time{}
		case t.left.IsZero():
			t.left = now
		case now.Sub(t.left) > trackKept && !owned[id]:
			delete(w.tracks, id)
		}
	}
	w.mu.Unlock()
	if now.Sub(w.saved) > savedEach {
		w.save()
	}
}

func counters(u runtime.Usage) load.Counters {
	c := load.Counters{CPU: u.CPUUsec, RAM: u.RAM, Read: u.Read, Written: u.Written, Received: u.Received, Sent: u.Sent}
	if p := u.Pressure; p != nil {
		c.Waited = &load.Waited{CPU: p.CPU, RAM: p.RAM, IO: p.IO}
	}
	return c
}

// track is what is known of a container: what this host knows, or of one that has come lately the host that it has come
// from. One that was away meanwhile brings what is newer.
func (w *usageWatch) track(ctx context.Context, c *cluster.Container, now time.Time) *followed {
	since, fresh := now.Add(-trackKept), true
	w.mu.Lock()
	t := w.tracks[c.ID]
	if t != nil && !t.Born.Equal(c.Created) {
		t = nil // its number was another one's
	}
	here := t != nil && t.left.IsZero()
	if t != nil {
		since = t.left.Add(-w.m.timing.Measure) // when it was seen last
	}
	w.mu.Unlock()
	if here {
		return t
	}
	if from := cameFrom(c, w.m.name, since); from != "" {
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		brought := load.NewTrack()
		if err := w.m.peers.call(ctx, from, api.RoutePeerUsageTrack.With(c.ID), nil, brought); err == nil && brought.Born.Equal(c.Created) {
			t, fresh = &followed{Track: brought}, false
		} else {
			w.m.log.Debug("what a container has used before it came is not known", "container", c.ID, "from", from, "error", err)
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if t == nil {
		t = &followed{Track: load.NewTrack()}
		t.Born = c.Created
	}
	if fresh {
		t.Starts(now)
		t.left = time.Time{}
	}
	w.tracks[c.ID] = t
	return t
}

// cameFrom is the host that a container has left for this one since a time, or "".
func cameFrom(c *cluster.Container, here string, since time.Time) string {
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

func (w *usageWatch) save() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.saved = time.Now()
	tracks := map[int]*load.Track{}
	for id, t := range w.tracks {
		tracks[id] = t.Track
	}
	if err := writeGob(w.file, tracks); err != nil {
		w.m.log.Warn("what containers have used cannot be noted", "error", err)
	}
}

func writeGob(file string, value any) error {
	var b bytes.Buffer
	if err := gob.NewEncoder(&b).Encode(value); err != nil {
		return err
	}
	return atomicfile.WriteFileNoSync(file, b.Bytes(), 0o600)
}

// known is the track of a container as it is now, an empty one if there is none.
func (w *usageWatch) known(id int) *load.Track {
	w.mu.Lock()
	defer w.mu.Unlock()
	if t := w.tracks[id]; t != nil {
		return t.Clone()
	}
	return load.NewTrack()
}

// handleTrack hands over what is known of a container to the host that it has gone to.
func (m *member) handleTrack(_ http.ResponseWriter, r *http.Request) (any, error) {
	id, err := strconv.Atoi(r.PathValue("id"))
	if err != nil {
		return nil, api.Errorf(api.CodeUsage, "", "%q is not a CTID", r.PathValue("id"))
	}
	return m.usage.known(id), nil
}
