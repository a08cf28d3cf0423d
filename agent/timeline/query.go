package timeline

import (
	"cmp"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// query is a caller's selection of events.
type query struct {
	api.EventQuery
	caller rpc.Caller
	ctid   int    // of Container, if it is a CTID or the name of an existing container
	newest bool   // select the last Limit events instead of the first
	before uint64 // only events with a lower ID; 0: all
}

func parseQuery(v url.Values, caller rpc.Caller, now time.Time) (q query, err error) {
	q = query{
		caller: caller, EventQuery: api.EventQuery{
			Container: v.Get("ct"), User: v.Get("user"), Limit: api.MaxEventPage,
		},
	}
	for name := range strings.FieldsFuncSeq(strings.Join(v["type"], ","), func(r rune) bool { return r == ',' }) {
		if !slices.ContainsFunc(cluster.EventTypes(), func(t cluster.EventType) bool { return t.Is(name) }) {
			return q, api.Errorf(api.CodeUsage, "see 'vzcluster events --help'", "invalid event type %q", name)
		}
		if !slices.Contains(q.Types, name) {
			q.Types = append(q.Types, name)
		}
	}
	if s := v.Get("since"); s != "" {
		if q.Since, err = api.ParseSince(s, now); err != nil {
			return q, err
		}
	}
	if s := v.Get("after"); s != "" {
		if q.After, err = strconv.ParseUint(s, 10, 64); err != nil {
			return q, api.Errorf(api.CodeUsage, "use the id of an event", "invalid event ID %q", s)
		}
	}
	if s := v.Get("before"); s != "" {
		q.newest = true
		q.before, err = strconv.ParseUint(s, 10, 64)
		isID := err == nil && q.before != 0
		if !isID && s != "end" {
			return q, api.Errorf(api.CodeUsage, `use the id of an event, or "end"`, "invalid event ID %q", s)
		}
	}
	if s := v.Get("limit"); s != "" {
		if q.Limit, err = strconv.Atoi(s); err != nil || q.Limit < 1 || q.Limit > api.MaxEventPage {
			return q, api.Errorf(api.CodeUsage, "use 1 to "+strconv.Itoa(api.MaxEventPage), "invalid limit %q", s)
		}
	}
	return q, nil
}

// resolve looks up the selected container. A first request fails if the container neither exists nor has any event.
func (q *query) resolve(s *state.State) error {
	if q.Container == "" {
		return nil
	}
	if c := s.FindIn(q.caller.Project, q.Container); c != nil {
		q.ctid = c.ID
		return nil
	}
	q.ctid, _ = strconv.Atoi(q.Container)
	ever := query{caller: q.caller, ctid: q.ctid, EventQuery: api.EventQuery{Container: q.Container, Limit: 1}}
	if q.After == 0 && len(ever.page(s).Events) == 0 {
		return rpc.NotFound("container", q.Container, "vzcluster ls")
	}
	return nil
}

// page returns the first selected events. Its Next is never 0, so that a client that goes on is told what it has
// missed.
func (q *query) page(s *state.State) api.EventPage {
	events, dropped := s.Timeline().After(q.After, q.caller.Project)
	page := api.EventPage{Events: []api.Event{}, Next: max(q.After, 1), Missed: q.After != 0 && dropped > q.After}
	for _, stored := range events {
		if e, visible := view(stored, q.caller); visible && q.matches(e) {
			if page.More = len(page.Events) == q.Limit; page.More {
				return page
			}
			page.Events = append(page.Events, e)
		}
		page.Next = stored.ID
	}
	page.Next = max(page.Next, dropped)
	return page
}

// lastPage returns the last selected events. Its More says that there are older ones.
func (q *query) lastPage(s *state.State) api.EventPage {
	events, _ := s.Timeline().After(q.After, q.caller.Project)
	page := api.EventPage{Events: []api.Event{}, Next: max(q.After, 1)}
	for _, stored := range slices.Backward(events) {
		if q.before != 0 && stored.ID >= q.before {
			continue
		}
		page.Next = max(page.Next, stored.ID)
		if e, visible := view(stored, q.caller); visible && q.matches(e) {
			if page.More = len(page.Events) == q.Limit; page.More {
				break
			}
			page.Events = append(page.Events, e)
		}
	}
	slices.Reverse(page.Events)
	return page
}

// matches sees only what the caller may see, so that a filter reveals nothing.
func (q *query) matches(e api.Event) bool {
	project, name := cluster.SplitName(q.Container, q.caller.Project)
	named := e.Name == name && e.Project == cluster.ProjectName(project)
	numbered := q.ctid != 0 && e.Container == q.ctid
	switch {
	case q.Container != "" && !named && !numbered,
		q.User != "" && e.User != q.User,
		len(q.Types) > 0 && !slices.ContainsFunc(q.Types, e.Type.Is):
		return false
	}
	return !e.Time.Before(q.Since)
}

// view returns an event as a caller may see it.
func view(e *cluster.TimelineEvent, caller rpc.Caller) (_ api.Event, visible bool) {
	out := api.Event{
		ID: e.ID, Time: e.Time, Type: e.Type, Project: e.Project, Container: e.Container, Name: e.Name,
		Operation: e.Operation,
		Resource:  e.Resource, Count: cmp.Or(e.Count, 1), Outcome: e.Outcome,
	}
	if !caller.Confined || e.Confined {
		out.User = e.User
		out.Address = e.Address
		out.Request = e.Request
	}
	out.Message = sentence(e, out.User)
	if !caller.Confined {
		out.Host = e.Host
		out.Detail = e.Detail
		return out, true
	}
	// What others tried in vain is not the project's business.
	unsuccessful := e.Type == cluster.TypeRequestRefused || e.Type == cluster.TypeRequestFailed
	attempt := !e.Confined && unsuccessful
	return out, e.Project != "" && e.Project == caller.Project && !attempt
}
