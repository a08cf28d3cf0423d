package timeline

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

const (
	// acceptAfter is the time after which a request is recorded although it has not ended.
	acceptAfter = time.Second
	// maxCaptured limits the part of a JSON body that is kept while its request lasts, in bytes.
	maxCaptured = 64 << 10

	// Each change and access of a project's user is written to the raft log, so their rate is limited on each host.
	changesPerSecond, changeBurst = 20, 500
	maxChangeDelay                = 5 * time.Second
)

// Auditor records changes, accesses to containers and refusals, on the host that receives them from their user.
type Auditor struct {
	Recorder  *Recorder
	State     func() *state.State
	Forwarded func(context.Context) bool // reports whether another host has received, and records, the request

	rates sync.Map // of *rate.Limiter, by user
}

// Observe serves a request with next, and records it. It implements auth.Observer.
func (au *Auditor) Observe(route api.RouteInfo, w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
	internal := route.Access == api.PeersOnly || route.Access == api.HostCertificate
	betweenHosts := internal && rpc.Peer(r) != ""
	if au.Forwarded(r.Context()) || betweenHosts {
		next(w, r)
		return
	}
	x := &exchange{ResponseWriter: w, auditor: au, request: newRequest(route, r, au.State())}
	defer x.finish()
	caller := x.request.caller
	switch {
	case caller.User == "": // anybody can keep a request open, so that proves nothing
	case route.Route == api.RouteEvents: // a user expects to find the previous request
		ctx, cancel := context.WithTimeout(r.Context(), commitTimeout)
		au.Recorder.Flush(ctx)
		cancel()
	case x.request.kind != "":
		if err := au.pace(r.Context(), caller); err != nil {
			w.Header().Set("Retry-After", "5")
			rpc.Respond(x, nil, err)
			return
		}
		if _, raw := route.Request.(api.MediaType); !raw && r.Body != http.NoBody {
			r = r.WithContext(r.Context())
			r.Body = capturedBody{r.Body, x}
		}
		defer time.AfterFunc(acceptAfter, func() { x.record(false) }).Stop()
	}
	next(x, r)
}

// pace delays a request of a project's user who sends too many, or refuses it.
func (au *Auditor) pace(ctx context.Context, caller rpc.Caller) error {
	if !caller.Confined {
		return nil
	}
	limiter, _ := au.rates.LoadOrStore(caller.User, rate.NewLimiter(changesPerSecond, changeBurst))
	ctx, cancel := context.WithTimeout(ctx, maxChangeDelay)
	defer cancel()
	if limiter.(*rate.Limiter).Wait(ctx) != nil {
		return api.Errorf(api.CodeRateLimited, "wait, and try again", "user %s sends more than %d changes per second",
			caller.User, changesPerSecond)
	}
	return nil
}

// exchange watches the response to a request.
type exchange struct {
	http.ResponseWriter
	auditor *Auditor

	mu       sync.Mutex
	request  request
	ended    bool
	recorded *cluster.TimelineEvent // while the request was in progress
}

// Unwrap serves http.ResponseController.
func (x *exchange) Unwrap() http.ResponseWriter { return x.ResponseWriter }

// Flush implements http.Flusher.
func (x *exchange) Flush() { _ = x.FlushError() }

// FlushError serves http.ResponseController.
func (x *exchange) FlushError() error {
	x.respond(http.StatusOK, nil)
	return http.NewResponseController(x.ResponseWriter).Flush()
}

// Hijack implements http.Hijacker.
func (x *exchange) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	x.respond(http.StatusSwitchingProtocols, nil)
	return http.NewResponseController(x.ResponseWriter).Hijack()
}

func (x *exchange) WriteHeader(status int) {
	if status >= http.StatusOK || status == http.StatusSwitchingProtocols {
		x.respond(status, nil)
	}
	x.ResponseWriter.WriteHeader(status)
}

func (x *exchange) Write(p []byte) (int, error) {
	x.respond(http.StatusOK, p)
	return x.ResponseWriter.Write(p)
}

// respond notes a part of the response. An access is recorded before its data flows.
func (x *exchange) respond(status int, p []byte) {
	x.mu.Lock()
	q := &x.request
	first := q.status == 0
	if first {
		q.status = status
	}
	if q.failed() || q.kind == cluster.TypeRequestChange {
		q.response = capture(q.response, p)
	}
	granted := first && q.kind == cluster.TypeRequestAccess && !q.failed()
	x.mu.Unlock()
	if granted {
		x.record(false)
	}
}

func (x *exchange) finish() { x.record(true) }

// record records the request. One that was recorded in progress is recorded again only if its end adds something.
func (x *exchange) record(end bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.ended {
		return
	}
	onlyAtEnd := x.recorded != nil || x.request.failed()
	if onlyAtEnd && !end {
		return
	}
	x.ended = end
	e, wanted := x.request.event(x.auditor.State())
	repeats := x.recorded != nil && e.Type == x.recorded.Type && e.Container == x.recorded.Container
	if !wanted || repeats {
		return
	}
	if x.recorded != nil {
		e.Time = time.Now()
	}
	x.recorded = &e
	x.auditor.Recorder.Record(e)
}

// capturedBody keeps what the handler reads of a request's body.
type capturedBody struct {
	io.ReadCloser
	x *exchange
}

func (b capturedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.x.mu.Lock()
	defer b.x.mu.Unlock()
	b.x.request.body = capture(b.x.request.body, p[:n])
	return n, err
}

func capture(kept, p []byte) []byte { return append(kept, p[:min(len(p), maxCaptured-len(kept))]...) }
