package api

import (
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Event is one event of the timeline. A project's user gets no Host and no Detail, and gets User, Address and Request
// only for the requests of that project's users.
type Event struct {
	ID        uint64            `json:"id"` // grows with every event, but not by one
	Time      time.Time         `json:"time"`
	Type      cluster.EventType `json:"type"`
	Project   string            `json:"project,omitempty"`   // empty: the event belongs to the cluster
	Container int               `json:"container,omitempty"` // CTID
	Name      string            `json:"name,omitempty"`      // of the container, at that time
	Host      string            `json:"host,omitempty"`      // for a request: the host that received it
	Operation string            `json:"operation,omitempty"`
	Resource  string            `json:"resource,omitempty"` // limit.hit: the user beancounter
	Message   string            `json:"message"`            // a sentence, which Detail continues
	Detail    string            `json:"detail,omitempty"`
	Count     int64             `json:"count"` // occurrences that the event stands for, the first of them at Time
	User      string            `json:"user,omitempty"`
	Address   string            `json:"address,omitempty"`
	Request   string            `json:"request,omitempty"` // method and path
	Outcome   string            `json:"outcome,omitempty"` // OutcomeOK, OutcomeAccepted or an error code
}

// Text returns the message and its detail as one sentence.
func (e Event) Text() string {
	first, _, _ := strings.Cut(e.Detail, " ")
	switch first {
	case "":
		return e.Message
	case "on", "from", "with":
		return e.Message + " " + e.Detail
	}
	return e.Message + ": " + e.Detail
}

// The outcomes of a request that has not failed.
const (
	OutcomeOK       = "ok"
	OutcomeAccepted = "accepted" // it was still in progress; another event follows if it fails
)

// EventPage is a part of the timeline, in the order of the IDs.
type EventPage struct {
	Events []Event `json:"events"`
	Next   uint64  `json:"next"`             // pass it as after, to get the next page or to follow
	More   bool    `json:"more,omitempty"`   // another page is available now
	Missed bool    `json:"missed,omitempty"` // an event with an ID above after has been deleted
}

// MaxEventPage is the default and the maximum number of events in an EventPage.
const MaxEventPage = 1000

// EventQuery selects events. Its zero value selects all that the caller may see.
type EventQuery struct {
	Container string    // name or CTID, also of a destroyed container
	Types     []string  // types, or groups such as "host"
	User      string    // who sent the request
	Since     time.Time // earliest time
	After     uint64    // only events with a higher ID
	Limit     int       // events in a page
}

// Values returns the query parameters for q.
func (q EventQuery) Values() url.Values {
	v := url.Values{}
	set := func(name, value string, given bool) {
		if given {
			v.Set(name, value)
		}
	}
	set("ct", q.Container, q.Container != "")
	set("type", strings.Join(q.Types, ","), len(q.Types) > 0)
	set("user", q.User, q.User != "")
	set("since", q.Since.UTC().Format(time.RFC3339Nano), !q.Since.IsZero())
	set("after", strconv.FormatUint(q.After, 10), q.After != 0)
	set("limit", strconv.Itoa(q.Limit), q.Limit != 0)
	return v
}

// ParseSince reads a time in RFC 3339 format, a date in UTC, or a time before now such as 30m, 12h or 7d.
func ParseSince(s string, now time.Time) (time.Time, error) {
	for _, layout := range []string{time.RFC3339, time.DateOnly} {
		if t, err := time.Parse(layout, s); err == nil {
			return t, nil
		}
	}
	if number, ok := strings.CutSuffix(s, "d"); ok {
		if days, err := strconv.ParseUint(number, 10, 16); err == nil {
			return now.UTC().AddDate(0, 0, -int(days)), nil
		}
	}
	if d, err := time.ParseDuration(s); err == nil && d >= 0 {
		return now.Add(-d), nil
	}
	return time.Time{}, Errorf(CodeUsage, "use for example 30m, 1d or 2026-03-01T12:00:00Z", "invalid time %q", s)
}

// MediaEventStream is the media type of server-sent events. The data of an unnamed message is an Event.
const MediaEventStream MediaType = "text/event-stream"

// StreamMissed names the message that says that events were deleted before the stream could send them.
const StreamMissed = "missed"

// StreamHeartbeat is the longest time for which an event stream sends nothing.
const StreamHeartbeat = 15 * time.Second
