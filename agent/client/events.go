package client

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// EventPage returns the first page of the events that q selects.
func (c *Client) EventPage(ctx context.Context, q api.EventQuery) (api.EventPage, error) {
	var out api.EventPage
	err := c.Call(ctx, api.RouteEvents.Query(q.Values()), nil, &out)
	return out, err
}

// Events returns all events that q selects, in the order of their IDs.
func (c *Client) Events(ctx context.Context, q api.EventQuery) (events []api.Event, err error) {
	for {
		page, err := c.EventPage(ctx, q)
		if err != nil {
			return nil, err
		}
		events = append(events, page.Events...)
		q.After = page.Next
		if !page.More {
			return events, nil
		}
	}
}

// EventHandler receives what FollowEvents reads. Only Event is required.
type EventHandler struct {
	Event       func(api.Event) error // an error ends FollowEvents
	Missed      func()                // events were deleted before they could be read
	Interrupted func(error)           // the connection was lost, and FollowEvents reconnects
}

// resumeDelay is the pause before FollowEvents connects again.
const resumeDelay = 500 * time.Millisecond

// FollowEvents passes each past and future event that q selects to h, once and in the order of the IDs. Once it has
// been connected, it reconnects until ctx is done or the agent denies the request. It always returns an error.
func (c *Client) FollowEvents(ctx context.Context, q api.EventQuery, h EventHandler) error {
	q.Limit = 0 // a stream has no pages, and its route refuses the parameter
	for connected := false; ; {
		attempt, cancel := context.WithCancel(ctx)
		idle := time.AfterFunc(3*api.StreamHeartbeat, cancel)
		resp, err := c.do(attempt, api.RouteEventStream.Query(q.Values()), "", nil)
		var failure error
		if err == nil {
			connected = true
			failure = readEvents(resp.Body, idle, &q.After, h)
			resp.Body.Close()
		}
		idle.Stop()
		cancel()
		code := api.CodeOf(err)
		switch {
		case failure != nil:
			return failure
		case ctx.Err() != nil:
			return c.transportError(ctx, ctx.Err())
		case !connected && errors.Is(err, context.Canceled):
			return api.Errorf(api.CodeTimeout, "", "the agent at %s did not answer in time", c.endpoint)
		case !connected, code.HTTP()/100 == 4 && code != api.CodeConflict:
			return err
		case err == nil && h.Interrupted != nil:
			h.Interrupted(api.Errorf(api.CodeFailed, "", "lost the connection to the agent at %s", c.endpoint))
		}
		_ = wait.Sleep(ctx, resumeDelay)
	}
}

// readEvents reads server-sent events until the stream ends, and keeps the last ID in after. It returns only errors
// that another connection would not cure. The timer idle runs while it waits for the agent.
func readEvents(stream io.Reader, idle *time.Timer, after *uint64, h EventHandler) error {
	fields := map[string]string{}
	for r := bufio.NewReader(stream); ; {
		idle.Reset(3 * api.StreamHeartbeat)
		line, err := r.ReadString('\n')
		idle.Stop()
		if err != nil {
			return nil // an incomplete message is sent again
		}
		if line != "\n" {
			name, value, _ := strings.Cut(line, ":")
			fields[name] = strings.TrimSpace(value)
			continue
		}
		switch {
		case fields["event"] == api.StreamMissed && h.Missed != nil:
			h.Missed()
		case fields["event"] == "" && fields["data"] != "":
			var e api.Event
			if err := json.Unmarshal([]byte(fields["data"]), &e); err != nil {
				return api.Errorf(api.CodeFailed, "check that the client and the agent have the same version",
					"failed to decode an event: %v", err)
			}
			if err := h.Event(e); err != nil {
				return err
			}
		}
		id, _ := strconv.ParseUint(fields["id"], 10, 64)
		*after = cmp.Or(id, *after)
		clear(fields)
	}
}
