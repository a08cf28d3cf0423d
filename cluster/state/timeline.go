package state

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// maxTimelineUnits limits the whole timeline. An event takes at least one unit; see eventUnit.
const maxTimelineUnits = 50_000

// Timeline holds the cluster's recent events. It is immutable, like the State that contains it.
type Timeline struct {
	budgets tree[*budget] // by TimelineEvent.Budget
	units   int
	lastID  uint64
	hosts   map[string]hostLog
}

// budget holds the events of one class in one project.
type budget struct {
	Name    string                   `json:"name"`
	Project string                   `json:"project,omitempty"`
	Events  []*cluster.TimelineEvent `json:"events"`            // by ID; never empty
	Dropped uint64                   `json:"dropped,omitempty"` // the highest ID that was pushed out
	Units   int                      `json:"-"`
}

// hostLog is what the timeline remembers about a host.
type hostLog struct {
	Run       string            `json:"run,omitempty"` // with Batch, the host's last RecordEvents
	Batch     uint64            `json:"batch,omitempty"`
	Condition cluster.EventType `json:"condition,omitempty"` // of the last ReportCondition; empty: TypeHostUp
	Totals    cluster.Totals    `json:"totals,omitzero"`
}

// Timeline returns the recent events.
func (s *State) Timeline() *Timeline { return &s.timeline }

// LastID returns the ID of the newest event, or 0.
func (t *Timeline) LastID() uint64 { return t.lastID }

// Condition returns TypeHostUp, TypeHostDown or TypeHostUnhealthy, whichever was last recorded for a host.
func (t *Timeline) Condition(host string) cluster.EventType {
	return cmp.Or(t.hosts[host].Condition, cluster.TypeHostUp)
}

// After returns the events with an ID above id, in the order of their IDs, and the highest ID that was pushed out.
// Unless project is empty, both cover only that project. The events must not be modified.
func (t *Timeline) After(id uint64, project string) (events []*cluster.TimelineEvent, dropped uint64) {
	prefix := ""
	if project != "" {
		prefix = project + "/"
	}
	t.budgets.walk([]byte(prefix), func(_ []byte, b *budget) bool {
		first := sort.Search(len(b.Events), func(i int) bool { return b.Events[i].ID > id })
		events = append(events, b.Events[first:]...)
		dropped = max(dropped, b.Dropped)
		return false
	})
	slices.SortFunc(events, func(a, b *cluster.TimelineEvent) int { return cmp.Compare(a.ID, b.ID) })
	return events, dropped
}

// retiredPrefix starts the budgets of a deleted project whose name is in use again. Only a reader of all projects sees
// them.
const retiredPrefix = "~"

// retire sets aside the events of any former project with this name.
func (t *Timeline) retire(project string) {
	t.budgets.walk([]byte(project+"/"), func(key []byte, old *budget) bool {
		b := *old
		b.Name = fmt.Sprintf("%s%s/%d", retiredPrefix, old.Name, t.lastID)
		t.budgets.drop(key)
		t.budgets.put([]byte(b.Name), &b)
		return false
	})
}

// addEvents stores events that were committed at a time. It copies only the budgets that it changes, each of them once.
func (s *State) addEvents(at time.Time, events []cluster.TimelineEvent) {
	t := &s.timeline
	copied := map[string]*budget{}
	writable := func(name, project string) *budget {
		if copied[name] == nil {
			b := budget{Name: name, Project: project}
			if old, ok := t.budgets.get([]byte(name)); ok {
				b = *old
				b.Events = append(make([]*cluster.TimelineEvent, 0, len(old.Events)+1), old.Events...)
			}
			copied[name] = &b
			t.budgets.put([]byte(name), &b)
		}
		return copied[name]
	}
	for _, event := range events {
		event.Time = cmp.Or(event.Time, at)
		e := new(event.Clean())
		t.lastID = max(t.lastID+1, uint64(max(0, at.UnixMicro())))
		e.ID = t.lastID
		name := e.Budget()
		// It was delayed on its host.
		if p := s.projects[e.Project]; p != nil && !event.Time.Equal(at) && event.Time.Before(p.Created) {
			name = retiredPrefix + name
		}
		t.units += writable(name, e.Project).add(e)
	}
	for t.units > maxTimelineUnits {
		b := s.budgetToShrink()
		b = writable(b.Name, b.Project)
		t.units -= b.drop(0)
		if len(b.Events) == 0 {
			t.budgets.drop([]byte(b.Name))
		}
	}
}

// budgetToShrink returns a budget of a deleted project or, without one, the largest.
func (s *State) budgetToShrink() (chosen *budget) {
	s.timeline.budgets.walk(nil, func(_ []byte, b *budget) bool {
		unknownProject := b.Project != "" && b.Project != cluster.DefaultProject && s.projects[b.Project] == nil
		deleted := strings.HasPrefix(b.Name, retiredPrefix) || unknownProject
		if chosen == nil || b.Units > chosen.Units || deleted {
			chosen = b
		}
		return deleted
	})
	return chosen
}

// add appends an event and returns the change in units. A source that has used its share loses its own oldest events.
func (b *budget) add(e *cluster.TimelineEvent) (grown int) {
	before := b.Units
	class := e.Class()
	b.Events = append(b.Events, e)
	b.Units += e.Units()
	used := 0
	for _, o := range b.Events {
		if e.SameSource(o) {
			used += o.Units()
		}
	}
	for used > class.PerSource {
		used -= b.drop(slices.IndexFunc(b.Events, e.SameSource))
	}
	for b.Units > class.Units {
		b.drop(0)
	}
	return b.Units - before
}

// drop removes an event and returns its units.
func (b *budget) drop(i int) int {
	e := b.Events[i]
	b.Events = slices.Delete(b.Events, i, i+1)
	b.Units -= e.Units()
	b.Dropped = max(b.Dropped, e.ID)
	return e.Units()
}

func (t *Timeline) setHost(name string, log hostLog) {
	hosts := map[string]hostLog{}
	maps.Copy(hosts, t.hosts)
	hosts[name] = log
	if log == (hostLog{}) {
		delete(hosts, name)
	}
	t.hosts = hosts
}

// storedTimeline is the Timeline in a snapshot.
type storedTimeline struct {
	LastID  uint64             `json:"last_id,omitempty"`
	Budgets []*budget          `json:"budgets,omitempty"`
	Hosts   map[string]hostLog `json:"hosts,omitempty"`
}

func (t *Timeline) stored() storedTimeline {
	st := storedTimeline{LastID: t.lastID}
	if len(t.hosts) > 0 {
		st.Hosts = t.hosts
	}
	t.budgets.walk(nil, func(_ []byte, b *budget) bool {
		st.Budgets = append(st.Budgets, b)
		return false
	})
	return st
}

func (st storedTimeline) load() Timeline {
	t := Timeline{budgets: newTree[*budget](), lastID: st.LastID, hosts: st.Hosts}
	for _, b := range st.Budgets {
		if b == nil {
			continue
		}
		b.Events = slices.DeleteFunc(b.Events, func(e *cluster.TimelineEvent) bool { return e == nil })
		for _, e := range b.Events {
			b.Units += e.Units()
		}
		t.units += b.Units
		t.budgets.put([]byte(b.Name), b)
	}
	return t
}

// MaxEventBatch limits the events in one RecordEvents.
const MaxEventBatch = 500

// RecordEvents adds the events that a host has observed. A host numbers the batches of each run from 1, and a batch
// that is repeated changes nothing.
type RecordEvents struct {
	Host   string                  `json:"host"`
	Run    string                  `json:"run"`
	Batch  uint64                  `json:"batch"`
	Events []cluster.TimelineEvent `json:"events"`
}

func (c RecordEvents) apply(s *State) (any, error) {
	if _, err := s.mustHost(c.Host); err != nil {
		return nil, err
	}
	if len(c.Events) > MaxEventBatch {
		return nil, cluster.Refuse(cluster.ErrInvalid, "a batch has at most %d events, not %d", MaxEventBatch,
			len(c.Events))
	}
	log := s.timeline.hosts[c.Host]
	if log.Run == c.Run && c.Batch <= log.Batch {
		return nil, nil
	}
	log.Run = c.Run
	log.Batch = c.Batch
	s.timeline.setHost(c.Host, log)
	s.reported = c.Events
	s.changed = true
	return nil, nil
}

// ReportCondition records that the leader sees a host as down, unhealthy or up, unless that is the recorded condition.
// Nothing but the timeline depends on it.
type ReportCondition struct {
	Host      string            `json:"host"`
	Condition cluster.EventType `json:"condition"`
	Why       string            `json:"why,omitempty"`
}

func (c ReportCondition) apply(s *State) (any, error) {
	if _, err := s.mustHost(c.Host); err != nil {
		return nil, err
	}
	word := map[cluster.EventType]string{
		cluster.TypeHostDown: "down", cluster.TypeHostUnhealthy: "unhealthy", cluster.TypeHostUp: "up",
	}[c.Condition]
	if word == "" {
		return nil, cluster.Refuse(cluster.ErrInvalid, "invalid host condition %q", c.Condition)
	}
	if s.timeline.Condition(c.Host) == c.Condition {
		return nil, nil
	}
	log := s.timeline.hosts[c.Host]
	log.Condition = c.Condition
	s.timeline.setHost(c.Host, log)
	s.reported = []cluster.TimelineEvent{
		{Type: c.Condition, Host: c.Host, Message: c.Host + " is " + word, Detail: c.Why},
	}
	s.changed = true
	return nil, nil
}
