package timeline

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion/formattest"
)

// replica applies commands to a real state, without raft.
type replica struct {
	mu      sync.Mutex
	state   *state.State
	commits int
	unknown bool // commands are applied, but their outcome is not reported
}

func newReplica(t *testing.T) *replica {
	s, err := state.ReadState(strings.NewReader(`{"version": 1, "settings": {}, "hosts": [{"name": "host1"}],
		"containers": [{"id": 101, "name": "web", "project": "a", "host": "host1"}, {"id": 102, "name": "db", "project": "b", "host": "host1"}]}`))
	if err != nil {
		t.Fatal(err)
	}
	return &replica{state: s}
}

func (r *replica) State() *state.State {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state
}

func (*replica) Changed() <-chan struct{} { return nil }

func (r *replica) Commit(_ context.Context, c state.Command) (_ any, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.commits++
	if r.state, _, err = r.state.ApplyAt(c, time.Now()); r.unknown {
		err = errors.New("no leader")
	}
	return nil, err
}

func (r *replica) seenBy(caller rpc.Caller) []api.Event {
	q := query{caller: caller, EventQuery: api.EventQuery{Limit: -1}}
	return q.page(r.State()).Events
}

func runRecorder(r *replica, file string) (rc *Recorder, stop func()) {
	rc = NewRecorder("host1", r, file, slog.New(slog.DiscardHandler))
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = rc.Run(ctx) })
	return rc, func() { cancel(); running.Wait() }
}

func TestFloodIsCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReplica(t)
		rc, stop := runRecorder(r, filepath.Join(t.TempDir(), "events"))
		defer stop()
		const attempts = 3000
		for i := range attempts {
			rc.Record(cluster.TimelineEvent{
				Type: cluster.TypeRequestRefused, Address: fmt.Sprint("2001:db8::", i), Request: "GET /",
			})
			time.Sleep(20 * time.Millisecond)
		}
		time.Sleep(3 * maxHold)
		events, total := r.seenBy(rpc.Caller{}), int64(0)
		for _, e := range events {
			total += e.Count
		}
		commits := r.commits
		if total != attempts || len(events) > 40 || commits > 40 {
			t.Errorf("%d commits have %d events that count %d of %d attempts", commits, len(events), total, attempts)
		}
		if time.Sleep(time.Hour); r.commits != commits {
			t.Error("an idle recorder commits")
		}
	})
}

// Events that wait for a quorum survive a restart, and one that was committed unknowingly is not repeated.
func TestEventsWaitOnDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, file := newReplica(t), filepath.Join(t.TempDir(), "events")
		r.unknown = true
		rc, stop := runRecorder(r, file)
		for range 3 {
			rc.Record(cluster.TimelineEvent{Type: cluster.TypeRequestAccess, User: "root", Request: "GET /"})
			time.Sleep(2 * commitTimeout)
		}
		crashed, err := os.ReadFile(file)
		stop()
		if err = errors.Join(err, os.WriteFile(file, crashed, 0o600)); err != nil {
			t.Fatal(err)
		}
		r.unknown = false
		rc, stop = runRecorder(r, file)
		rc.Flush(t.Context())
		stop()
		if _, err := os.Stat(file); len(r.seenBy(rpc.Caller{})) != 3 || err == nil {
			t.Errorf("the events are %+v; the file: %v", r.seenBy(rpc.Caller{}), err)
		}
	})
}

func TestAudit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReplica(t)
		rc, stop := runRecorder(r, filepath.Join(t.TempDir(), "events"))
		defer stop()
		auditor := &Auditor{Recorder: rc, State: r.State, Forwarded: func(context.Context) bool { return false }}
		call := func(
			caller rpc.Caller, route api.Route, target api.Route, body string, takes time.Duration, failure error,
		) {
			info := api.Routes()[slices.IndexFunc(api.Routes(), func(i api.RouteInfo) bool { return i.Route == route })]
			var mux http.ServeMux
			mux.HandleFunc(string(route), func(w http.ResponseWriter, r *http.Request) {
				auditor.Observe(info, w, r, func(w http.ResponseWriter, r *http.Request) {
					_, _ = io.Copy(io.Discard, r.Body)
					time.Sleep(takes)
					rpc.Respond(w, nil, failure)
				})
			})
			mux.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(rpc.WithCaller(t.Context(), caller),
				target.Method(), target.Path(), strings.NewReader(body)))
			time.Sleep(time.Second)
		}
		admin := rpc.Caller{User: "boss", Address: "192.0.2.1"}
		ann := rpc.Caller{User: "ann", Address: "192.0.2.2", Project: "a", Confined: true}
		bob := rpc.Caller{User: "bob", Address: "192.0.2.3", Project: "b", Confined: true}
		call(ann, api.RouteContainer, api.RouteContainer.With("web"), "", 0, nil)
		call(ann, api.RouteCustomize, api.RouteCustomize.With("web"), `{"passwords": {"root": "SECRET"}}`, 0,
			api.Errorf(api.CodeFailed, "", "SECRET"))
		call(ann, api.RouteFiles, api.RouteFiles.With("web")+"?path=/etc/a%0Ab", "", 0, nil)
		call(ann, api.RouteContainer, api.RouteContainer.With(102), "", 0, rpc.NotFound("container", "102", "ls"))
		call(admin, api.RouteMigrate, api.RouteMigrate.With(101), `{"to": "host1", "note": "SECRET"}`, time.Minute,
			api.Errorf(api.CodeNoFit, "", "host1 is full"))
		call(admin, api.RouteMigrate, api.RouteMigrate.With(101), `{"check_only": true}`, time.Minute, nil)
		call(admin, api.RouteDrain, api.RouteDrain.With("host1"), `{"dry_run": true}`, 0,
			api.Errorf(api.CodeNoFit, "", "host2 is full"))
		call(admin, api.RouteTemplateGC, api.RouteTemplateGC, `{"dry_run": true}`, 0, nil)
		call(admin, api.RouteRebalance, api.RouteRebalance, `{"dry_run": true}`, 0,
			api.Errorf(api.CodeDenied, "", "not allowed"))
		call(admin, api.RouteAPITokenRevoke, api.RouteAPITokenRevoke.With(api.APITokenPrefix+"01_SECRET"),
			`{"dry_run": true}`, 0, nil)
		call(rpc.Caller{Address: "192.0.2.4"}, api.RouteDestroy, api.RouteDestroy.With(101), "", time.Minute,
			api.Errorf(api.CodeUnauthenticated, "", "log in"))

		for _, tc := range []struct {
			caller rpc.Caller
			want   []string
			hidden []string
		}{
			{admin, []string{
				"request.failed 101 ann failed", "request.access 101 ann ok", "request.refused 0 ann not_found",
				"request.change 101 boss accepted",
				"request.refused 101 boss cannot_be_placed", "request.refused 0 boss denied",
				"request.change 0 boss ok", "request.refused 0  unauthenticated",
			}, []string{"SECRET", `\n`}},
			{ann, []string{
				"request.failed 101 ann failed", "request.access 101 ann ok", "request.refused 0 ann not_found",
				"request.change 101  accepted",
			}, []string{"host1", "boss", "192.0.2.1", `"db"`}},
			{bob, nil, nil},
		} {
			var got []string
			events := r.seenBy(tc.caller)
			for _, e := range events {
				got = append(got, fmt.Sprintf("%s %d %s %s", e.Type, e.Container, e.User, e.Outcome))
			}
			text, _ := json.Marshal(events)
			if !slices.Equal(got, tc.want) ||
				slices.ContainsFunc(tc.hidden, func(s string) bool { return strings.Contains(string(text), s) }) {
				t.Errorf("%s sees %q, want %q without %q: %s", tc.caller.User, got, tc.want, tc.hidden, text)
			}
		}
	})
}

func TestStreamReportsMissedEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReplica(t)
		failures := slices.Repeat([]cluster.TimelineEvent{
			{Type: cluster.TypeContainerFailed, Project: "a", Container: 101},
		}, 300)
		if _, err := r.Commit(t.Context(),
			state.RecordEvents{Host: "host1", Run: "r", Batch: 1, Events: failures}); err != nil {
			t.Fatal(err)
		}
		last := r.State().Timeline().LastID()
		for behind, missed := range map[uint64]int{5: 0, 200: 0, 201: 1} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			w, req := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil)
			req.Header.Set("Last-Event-ID", fmt.Sprint(last-behind))
			stream(r, w, req)
			cancel()
			if text := w.Body.String(); strings.Count(text, "event: missed") != missed ||
				strings.Count(text, "id: ") != int(min(behind, 200)) {
				t.Errorf("a client that is %d events behind gets %.300s", behind, text)
			}
		}
	})
}

func TestReadBackwards(t *testing.T) {
	r := newReplica(t)
	events := slices.Repeat([]cluster.TimelineEvent{
		{Type: cluster.TypeContainerFailed, Project: "a", Container: 101},
		{Type: cluster.TypeContainerFailed, Project: "b", Container: 102},
	}, 7)
	if _, err := r.Commit(t.Context(),
		state.RecordEvents{Host: "host1", Run: "r", Batch: 1, Events: events}); err != nil {
		t.Fatal(err)
	}
	for _, caller := range []rpc.Caller{{}, {Project: "a", Confined: true}} {
		var got []api.Event
		for before, more := "end", true; more; before = fmt.Sprint(got[0].ID) {
			q, err := parseQuery(url.Values{"before": {before}, "limit": {"3"}}, caller, time.Now())
			if err != nil {
				t.Fatal(err)
			}
			page := q.lastPage(r.State())
			got, more = append(page.Events, got...), page.More
		}
		if want := r.seenBy(caller); len(want) < 7 || !slices.Equal(got, want) {
			t.Errorf("the pages of %+v hold %v, want %v", caller, got, want)
		}
	}
	for _, before := range []string{"0", "-1", "now"} {
		if _, err := parseQuery(url.Values{"before": {before}}, rpc.Caller{}, time.Now()); err == nil {
			t.Errorf("before=%s is accepted", before)
		}
	}
}

func TestFixtureSpool(t *testing.T) {
	open := func(dir string) *Recorder {
		return NewRecorder("host1", nil, filepath.Join(dir, "events.json"), slog.New(slog.DiscardHandler))
	}
	formattest.Fixture(t, "events", func(dir string) {
		rc := open(dir)
		rc.Record(cluster.TimelineEvent{Type: "limit.hit", Container: 101, Name: "web", Resource: "numproc"})
		rc.next(time.Now())
		rc.Record(cluster.TimelineEvent{Type: "limit.hit", Container: 102, Name: "db", Resource: "physpages"})
		rc.save()
	}, func(_ *testing.T, dir string) any {
		rc := open(dir)
		return []any{rc.batch, rc.queue.waiting}
	})
}
