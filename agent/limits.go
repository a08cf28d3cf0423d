package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/atomicfile"
)

// Bounds of what is kept of limits that were met.
const (
	maxLimitEvents = 500
	sameEvent      = time.Minute // what is met again within it is the same event, counted
)

// limitWatch notes when a container of this host meets one of its limits. What it has noted outlives the agent.
type limitWatch struct {
	m         *member
	file      string
	inherited map[int]acted // what ran when this agent began: an earlier one has noted what that had met

	looking sync.Mutex // guards seen
	seen    map[int]seenBeans

	mu     sync.Mutex
	events []api.LimitEvent // oldest first
}

// beanProcesses is the beancounter of processes and threads.
const beanProcesses = "numproc"

// seenBeans are the counters of one run of a container: another generation or epoch counts from zero.
type seenBeans struct {
	generation, epoch uint64
	cpu               int64 // time that it had computed
	beans             map[string]runtime.Bean
	full              error // of its disk
	at                time.Time
	had               map[string]int64 // of its rates
}

func newLimitWatch(m *member) *limitWatch {
	w := &limitWatch{m: m, file: filepath.Join(m.cfg.DataDir, "limit-events.json"), inherited: maps.Clone(m.rec.acted), seen: map[int]seenBeans{}}
	if raw, err := os.ReadFile(w.file); err == nil && json.Unmarshal(raw, &w.events) != nil {
		w.events = nil // torn by a crash: events are a courtesy
	}
	return w
}

func (w *limitWatch) run(ctx context.Context) error {
	tick := time.NewTicker(max(w.m.timing.Survey/10, 10*time.Millisecond))
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			w.pass(time.Now().UTC())
		}
	}
}

// pass looks at the counters of every running container once.
func (w *limitWatch) pass(now time.Time) {
	w.looking.Lock()
	defer w.looking.Unlock()
	here, changed := map[int]bool{}, false
	for _, c := range w.m.store.State().Containers() {
		if c.Host != w.m.name || c.State != cluster.Running {
			continue
		}
		cpu, err := w.m.deps.Engine.CPUTime(c.ID)
		if err != nil {
			continue // it has just ended
		}
		here[c.ID] = true
		if old, known := w.seen[c.ID]; known && old.cpu == cpu && old.epoch == c.Epoch && old.generation == c.Generation {
			continue // what stands still meets no limit
		}
		if beans, err := w.m.deps.Engine.Beans(c.ID); err == nil {
			changed = w.compare(c, beans, now) || changed
			seen := w.seen[c.ID]
			seen.cpu = cpu
			w.seen[c.ID] = seen
		}
	}
	for id := range w.seen {
		if !here[id] {
			delete(w.seen, id)
		}
	}
	if changed {
		w.save()
	}
}

// last looks at a container that has ended by itself, before its counters go, and says whether it was killed for want of memory.
func (w *limitWatch) last(c *cluster.Container) (starved bool) {
	w.looking.Lock()
	defer w.looking.Unlock()
	beans, err := w.m.deps.Engine.Beans(c.ID)
	if err != nil {
		return false
	}
	killed := func() int64 { return w.seen[c.ID].beans[runtime.BeanOOM].Failures }
	before := killed()
	if w.compare(c, beans, time.Now().UTC()) {
		w.save()
		starved = killed() > before
	}
	delete(w.seen, c.ID) // the next run counts from zero
	return starved
}

// compare notes what has failed since the last look, and says whether there is something new. The first look at a run that began
// under an earlier agent only takes the counters down; of other ones it notes what was refused for good, since every start is short of
// something for a moment.
func (w *limitWatch) compare(c *cluster.Container, beans []runtime.Bean, now time.Time) (changed bool) {
	old, known := w.seen[c.ID]
	if known = known && old.generation == c.Generation && old.epoch == c.Epoch; !known {
		old = seenBeans{}
	}
	of := func(a acted) bool { return a.Generation == c.Generation && a.Epoch == c.Epoch }
	if !of(w.m.rec.actedOn(c.ID)) { // it is about to be started again: the counters are those of the run before
		return false
	}
	fresh := !known && !of(w.inherited[c.ID])
	next := seenBeans{
		generation: c.Generation, epoch: c.Epoch, at: now, beans: map[string]runtime.Bean{}, had: map[string]int64{}, full: w.m.deps.Engine.DiskFull(c.ID),
	}
	note := func(resource, what string, times int64) {
		w.note(api.LimitEvent{First: now, Last: now, Host: w.m.name, Container: c.ID, Name: c.Name, Resource: resource, What: what, Times: times})
		changed = true
	}
	if known && next.full != nil && old.full == nil {
		note("disk", filled(next.full), 1)
	}
	for _, b := range beans {
		next.beans[b.Name] = b
		was := old.beans[b.Name]
		refused := b.Name == runtime.BeanOOM || b.Name == beanProcesses
		if text := met(b, b.Held-was.Held, b.Failures-was.Failures); (known || fresh && refused) && text != "" {
			note(b.Name, text, b.Failures-was.Failures)
		}
	}
	if hasRates(c.Limits) {
		if u, err := w.m.deps.Engine.Usage(c.ID); err == nil {
			for _, r := range ratesOf(c, u) {
				if before, counted := old.had[r.name]; known && counted && r.reached(before, now.Sub(old.at)) {
					note(r.name, r.what, 1)
				}
				next.had[r.name] = r.had
			}
		}
	}
	w.seen[c.ID] = next
	return changed
}

// filled says in plain words of what a disk was full.
func filled(why error) string {
	if errors.Is(why, runtime.ErrOwnFiles) {
		return "its disk had as many files as it can hold; raise --disk, which brings room for more, or delete some"
	}
	return "its disk was full; raise --disk or delete files in it"
}

// met says in plain words what it means that a resource has failed so often, or "" when it means nothing. The CPU limit is
// met all the time; it is worth a word when it ends most periods.
func met(b runtime.Bean, held, failures int64) string {
	const most = 10
	switch {
	case failures <= 0:
		return ""
	case b.Name == runtime.BeanCPU && (failures < most || 2*failures < held):
		return ""
	case b.Name == runtime.BeanCPU:
		return "it wanted more CPU time than its limit most of the time; raise --cpus"
	case b.Name == runtime.BeanOOM:
		return "a process was killed because there was no memory left for it; raise --ram"
	case b.Name == runtime.BeanSoft:
		return "it had more memory than its soft limit and was slowed down while some was taken back; raise --ram-soft"
	case b.Name == beanProcesses:
		return fmt.Sprintf("it could not make another process, %d is its limit; raise --pids", b.Limit)
	case b.Name == "physpages", b.Name == "privvmpages":
		return "its memory was full and some was taken back; raise --ram"
	case b.Name == "swappages":
		return "its swap was full; raise --swap"
	}
	return "the kernel refused it more of " + b.Name
}

func (w *limitWatch) note(e api.LimitEvent) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, old := range slices.Backward(w.events) {
		if old.Container == e.Container && old.Resource == e.Resource && e.First.Sub(old.Last) < sameEvent {
			e.First, e.Times = old.First, e.Times+old.Times
			w.events = slices.Delete(w.events, i, i+1)
			break
		}
	}
	w.events = append(w.events, e)
	w.events = w.events[max(0, len(w.events)-maxLimitEvents):]
}

// lastMet is zero if nothing is noted.
func (w *limitWatch) lastMet(container int, resource string) time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, e := range slices.Backward(w.events) {
		if e.Container == container && e.Resource == resource {
			return e.Last
		}
	}
	return time.Time{}
}

func (w *limitWatch) save() {
	w.mu.Lock()
	defer w.mu.Unlock()
	raw, err := json.Marshal(w.events)
	if err == nil {
		err = atomicfile.WriteFileNoSync(w.file, raw, 0o600)
	}
	if err != nil {
		w.m.log.Warn("the limits that containers have met cannot be noted", "error", err)
	}
}

// handleLocalEvents answers with what was noted on this host.
func (m *member) handleLocalEvents(http.ResponseWriter, *http.Request) (any, error) {
	m.limits.mu.Lock()
	defer m.limits.mu.Unlock()
	return append([]api.LimitEvent{}, m.limits.events...), nil
}

// handleEvents gathers what was noted on all hosts that answer, of all containers or of ?ct=.
func (m *member) handleEvents(_ http.ResponseWriter, r *http.Request) (any, error) {
	only := 0
	if ct := r.URL.Query().Get("ct"); ct != "" {
		c, err := m.find(ct)
		if err != nil {
			return nil, err
		}
		only = c.ID
	}
	ctx, cancel := context.WithTimeout(r.Context(), progressTime)
	defer cancel()
	var all errgroup.Group
	hosts := m.store.State().Hosts()
	found := make([][]api.LimitEvent, len(hosts))
	for i, h := range hosts {
		if h.Name == m.name || m.alive(h.Name) {
			all.Go(func() error {
				if err := m.peers.call(ctx, h.Name, api.RoutePeerEvents, nil, &found[i]); err != nil {
					m.log.Warn("a host does not say which limits were met on it", "host", h.Name, "error", err)
				}
				return nil
			})
		}
	}
	_ = all.Wait() // none fails
	out := slices.DeleteFunc(slices.Concat(found...), func(e api.LimitEvent) bool { return only != 0 && e.Container != only })
	slices.SortStableFunc(out, func(a, b api.LimitEvent) int { return a.Last.Compare(b.Last) })
	return append([]api.LimitEvent{}, out...), nil
}

// handleBeans passes on to the owner, which counts.
func (m *member) handleBeans(w http.ResponseWriter, r *http.Request) {
	c, err := m.find(r.PathValue("ct"))
	if err != nil {
		respond(w, nil, err)
		return
	}
	m.passToOwner(c, api.RoutePeerBeancounters, w, r)
}

func (m *member) handleOwnerBeans(_ http.ResponseWriter, r *http.Request) (any, error) {
	id, err := strconv.Atoi(r.PathValue("id"))
	if err != nil {
		return nil, api.Errorf(api.CodeUsage, "", "%q is not a CTID", r.PathValue("id"))
	}
	beans, err := m.deps.Engine.Beans(id)
	if err != nil {
		return nil, api.Errorf(api.CodeConflict, "'vzcluster start' starts it", "container %d does not run, so nothing of it is counted", id)
	}
	if c := m.store.State().Container(id); c != nil {
		beans = slices.Concat(beans, m.soft.look(c, true))
	}
	out := []api.Bean{}
	for _, b := range beans {
		out = append(out, api.Bean{
			Name: b.Name, Held: b.Held, MaxHeld: b.MaxHeld, Barrier: b.Barrier, Limit: b.Limit, Failures: b.Failures, Last: m.limits.lastMet(id, b.Name),
		})
	}
	return out, nil
}
