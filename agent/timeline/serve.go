package timeline

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// writeTimeout is how long a stream waits for a client that does not read.
const writeTimeout = time.Minute

// Replica is the host's copy of the state; see store.Store.
type Replica interface {
	State() *state.State
	Changed() <-chan struct{}
}

// Handlers returns the handlers of the routes that read the timeline.
func Handlers(st Replica) rpc.Handlers {
	return rpc.Handlers{
		api.RouteEvents: rpc.JSON(func(r *http.Request) (any, error) {
			q, err := queryOf(r, st.State())
			if err != nil {
				return nil, err
			}
			if q.newest {
				return q.lastPage(st.State()), nil
			}
			return q.page(st.State()), nil
		}),
		api.RouteEventStream: func(w http.ResponseWriter, r *http.Request) { stream(st, w, r) },
	}
}

func queryOf(r *http.Request, s *state.State) (query, error) {
	values := r.URL.Query()
	if id := r.Header.Get("Last-Event-ID"); id != "" {
		values.Set("after", id)
	}
	q, err := parseQuery(values, rpc.CallerOf(r.Context()), time.Now())
	if err != nil {
		return q, err
	}
	return q, q.resolve(s)
}

// stream sends events from this host's replica. Every replica has the same events under the same IDs, so the stream
// outlasts a change of leader, and a client can resume it on any host.
func stream(st Replica, w http.ResponseWriter, r *http.Request) {
	q, err := queryOf(r, st.State())
	if err != nil {
		rpc.Respond(w, nil, err)
		return
	}
	w.Header().Set("Content-Type", string(api.MediaEventStream))
	w.Header().Set("Cache-Control", "no-store")
	control := http.NewResponseController(w)
	send := func(text []byte) bool {
		_ = control.SetWriteDeadline(time.Now().Add(writeTimeout))
		if r.Context().Err() != nil { // the caller may have lost the right to read
			return false
		}
		_, err := w.Write(text)
		return err == nil && control.Flush() == nil
	}
	heartbeat := time.NewTicker(api.StreamHeartbeat)
	defer heartbeat.Stop()
	q.Limit = -1 // the pages of one state would each repeat the same loss
	var seen uint64
	open := send([]byte(":\n\n"))
	for open {
		changed := st.Changed()
		s := st.State()
		if last := s.Timeline().LastID(); last != seen {
			page := q.page(s)
			if !sendPage(page, q.After, send) {
				return
			}
			seen = last
			q.After = page.Next
		}
		select {
		case <-r.Context().Done():
			return
		case <-changed:
		case <-heartbeat.C:
			open = send([]byte(":\n\n"))
		}
	}
}

// sendPage sends a page that follows an ID as server-sent events, and reports whether the client is still there.
func sendPage(page api.EventPage, after uint64, send func([]byte) bool) bool {
	const chunk = 32 << 10
	var b bytes.Buffer
	if page.Missed {
		fmt.Fprintf(&b, "event: %s\ndata: {\"after\":%d}\n\n", api.StreamMissed, after)
	}
	for _, e := range page.Events {
		data, _ := json.Marshal(e) // it was decoded from JSON
		fmt.Fprintf(&b, "id: %d\ndata: %s\n\n", e.ID, data)
		after = e.ID
		if b.Len() >= chunk {
			if !send(b.Bytes()) {
				return false
			}
			b.Reset()
		}
	}
	if page.Next != after { // the client need not resume before the events that it has not selected
		fmt.Fprintf(&b, "id: %d\n\n", page.Next)
	}
	return b.Len() == 0 || send(b.Bytes())
}
