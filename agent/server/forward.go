package server

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"strconv"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/server/auth"
	"github.com/vzcluster/vzcluster/agent/server/confine"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
)

// forwarder sends requests to the leader or to a container's host.
type forwarder struct {
	Host   string
	Store  *store.Store
	Peers  *peer.Client
	Timing config.Timing
	Log    *slog.Logger
}

// onLeader returns a handler that runs h on the leader. Without a leader it serves reads from the local replica, and
// fails writes with api.CodeNoQuorum.
func (fw *forwarder) onLeader(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			if err := fw.write(h, w, r); err != nil {
				rpc.Respond(w, nil, err)
			}
			return
		}
		if !rpc.Flag(r, "stale") && fw.tryLeader(fw.Timing.Stale, h, w, r) {
			return
		}
		w.Header().Set(api.HeaderStale, "1")
		h(w, r.WithContext(context.WithValue(r.Context(), staleKey{}, true)))
	}
}

// electionWaits is how often a write waits for Timing.Quorum while most voters respond. Busy hosts can split the vote,
// and two such elections take longer than one wait.
const electionWaits = 3

// write runs h on the leader. It returns an error, with nothing written, if there is none.
func (fw *forwarder) write(h http.HandlerFunc, w http.ResponseWriter, r *http.Request) error {
	for range electionWaits {
		if fw.tryLeader(fw.Timing.Quorum, h, w, r) {
			return nil
		}
		if err := fw.Store.CheckElectable(r.Context()); err != nil {
			return err
		}
	}
	return api.Errorf(api.CodeNoQuorum, "check their load, disks and network with 'vzcluster status', and try again",
		"no leader was found, although most of the voting hosts respond")
}

// tryLeader runs h on the leader. It returns false, with nothing written, if it finds none in time.
func (fw *forwarder) tryLeader(limit time.Duration, h http.HandlerFunc, w http.ResponseWriter, r *http.Request) bool {
	ctx, cancel := context.WithTimeout(r.Context(), limit)
	defer cancel()
	for ctx.Err() == nil {
		leader, isLeader := fw.Store.Leader()
		if isLeader {
			h(w, r)
			return true
		}
		anotherLeads := leader != "" && leader != fw.Host
		if anotherLeads && fw.forward(leader, w, r) {
			return true
		}
		_ = fw.Store.WaitForChange(ctx) // it fails only with ctx
	}
	return false
}

// staleKey marks a request that is served from the local replica instead of the leader's.
type staleKey struct{}

func isStale(r *http.Request) bool { return r.Context().Value(staleKey{}) != nil }

// ownerHandlers returns the handlers of the public routes that a container's host serves, and of the corresponding
// routes between agents. Local holds the handlers that do the work for the latter.
func (fw *forwarder) ownerHandlers(local rpc.Handlers) rpc.Handlers {
	handlers := rpc.Handlers{}
	for _, info := range api.Routes() {
		if info.Serves == "" {
			continue
		}
		here := local[info.Route]
		handlers[info.Serves] = func(w http.ResponseWriter, r *http.Request) { fw.toOwner(w, r, info.Route, here) }
		if here != nil {
			handlers[info.Route] = fw.whenKnown(here)
		}
	}
	return handlers
}

// whenKnown returns a handler that runs h once the replica has the container of a forwarded request. The host that
// forwarded it may be ahead of this one.
func (fw *forwarder) whenKnown(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if _, err := fw.Store.FindLatest(r.Context(), r.PathValue("id")); api.CodeOf(err) == api.CodeTimeout {
			rpc.Respond(w, nil, err)
			return
		}
		h(w, r) // reports an unknown container itself
	}
}

// maxHops limits how often a request is forwarded while the leader changes.
const maxHops = 3

// leaderCheckInterval is the interval at which a forwarded request checks that its target is still the leader.
const leaderCheckInterval = 100 * time.Millisecond

// forward proxies a request to host. It returns false, with nothing written, if the request is safe to retry: it was
// never sent, or it is a read.
func (fw *forwarder) forward(host string, w http.ResponseWriter, r *http.Request) (handled bool) {
	hops, _ := strconv.Atoi(r.Header.Get(rpc.HeaderHops))
	if hops >= maxHops {
		rpc.Respond(w, nil, rpc.ErrNoQuorum())
		return true
	}
	if r.Method != http.MethodGet && !fw.responds(r.Context(), host) {
		return false
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	responded := make(chan struct{}) // closed when the response starts or the attempt fails
	go fw.watchLeader(ctx, host, responded, cancel)
	handled = true
	client := r.Context()
	proxy := &httputil.ReverseProxy{
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL.Scheme = "https"
			p.Out.URL.Host = host
			p.Out.Host = host
			p.Out.Header.Set(rpc.HeaderHops, strconv.Itoa(hops+1))
			auth.Forward(p.Out)
			p.Out.Header.Add(rpc.HeaderAgent, fw.Host+"/"+fw.Peers.RunID)
			if p.Out.Header.Get(rpc.HeaderOrigin) == "" {
				p.Out.Header.Set(rpc.HeaderOrigin, fw.Host)
			}
		},
		Transport:     fw.Peers.Transport,
		FlushInterval: -1,
		ErrorLog:      slog.NewLogLogger(fw.Log.Handler(), slog.LevelDebug),
		ModifyResponse: func(*http.Response) error {
			close(responded)
			return nil
		},
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			select {
			case <-responded: // a protocol upgrade failed after the response started
			default:
				close(responded)
			}
			if errors.Is(err, peer.ErrDial) || r.Method == http.MethodGet {
				handled = false
				return
			}
			if left := client.Err(); left != nil {
				rpc.Respond(w, nil, left)
				return
			}
			fw.Log.Warn("a forwarded request got no answer", "leader", host, "error", err)
			rpc.Respond(w, nil, fw.Store.ErrLeaderLost(host))
		},
	}
	out := r.WithContext(ctx)
	if r.Body != nil && r.Body != http.NoBody {
		out.Body = io.NopCloser(r.Body) // a failed attempt must not close what the next one reads
	}
	proxy.ServeHTTP(w, out)
	return handled
}

// responds reports whether the leader responds. A write that is sent to a dead leader has an unknown outcome and cannot
// be repeated, so the forwarder asks first.
func (fw *forwarder) responds(ctx context.Context, leader string) bool {
	ctx, cancel := fw.Store.WhileLeads(ctx, leader)
	defer cancel()
	err := fw.Peers.Call(ctx, leader, api.RoutePeerPing, nil, nil)
	return err == nil || errors.As(err, new(*api.Error)) // the request itself will get the refusal
}

// watchLeader calls cancel if host loses leadership before its response starts.
func (fw *forwarder) watchLeader(ctx context.Context, host string, responded <-chan struct{}, cancel func()) {
	tick := time.NewTicker(leaderCheckInterval)
	defer tick.Stop()
	for {
		select {
		case <-responded:
			return
		case <-ctx.Done():
			return
		case <-tick.C:
			if leader, _ := fw.Store.Leader(); leader != host {
				cancel()
				return
			}
		}
	}
}

// toOwner serves a request on the container's host. If the container is unknown here, it forwards to the leader.
// Without a leader it waits, because this replica may be behind, for example after an agent restart.
func (fw *forwarder) toOwner(w http.ResponseWriter, r *http.Request, route api.Route, here http.HandlerFunc) {
	c, err := fw.Store.FindLatest(r.Context(), r.PathValue("ct"))
	ctx, cancel := context.WithTimeout(r.Context(), fw.Timing.Quorum)
	defer cancel()
	for err != nil {
		leader, isLeader := fw.Store.Leader()
		if isLeader || r.Header.Get(rpc.HeaderHops) != "" || api.CodeOf(err) != api.CodeNotFound {
			rpc.Respond(w, nil, err)
			return
		}
		if leader != "" && leader != fw.Host && fw.forward(leader, w, r) {
			return
		}
		if fw.Store.WaitForChange(ctx) != nil {
			rpc.Respond(w, nil, fw.Store.ErrNoLeader())
			return
		}
		c, err = fw.Store.Find(r.Context(), r.PathValue("ct"))
	}
	if c.Host == fw.Host {
		r.SetPathValue("id", strconv.Itoa(c.ID))
		here(w, r)
		return
	}
	fw.forwardToOwner(c, route, w, r)
}

// forwardToOwner proxies a request to the given agent-to-agent route on the container's host.
func (fw *forwarder) forwardToOwner(c *cluster.Container, route api.Route, w http.ResponseWriter, r *http.Request) {
	if c.Waiting() {
		if rpc.CallerOf(r.Context()).Confined { // the reason describes the hosts
			c = &cluster.Container{
				ID: c.ID, Spec: cluster.Spec{Name: c.Name}, Project: c.Project,
				Status: cluster.Status{Detail: confine.NoCapacity},
			}
		}
		rpc.Respond(w, nil, rpc.ErrNotPlaced(c))
		return
	}
	host := c.Host
	proxy := &httputil.ReverseProxy{
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL.Scheme = "https"
			p.Out.URL.Host = host
			p.Out.Host = host
			auth.Forward(p.Out)
			p.Out.Header.Add(rpc.HeaderAgent, fw.Host+"/"+fw.Peers.RunID)
			p.Out.URL.Path = route.With(c.ID).Path()
			p.Out.URL.RawPath = ""
		},
		Transport:     fw.Peers.Transport,
		FlushInterval: -1,
		ErrorLog:      slog.NewLogLogger(fw.Log.Handler(), slog.LevelDebug),
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			fw.Log.Warn("failed to forward a request to a container's host", "host", host, "error", err)
			rpc.Respond(w, nil, api.Errorf(api.CodeFailed, "see 'vzcluster host ls'",
				"%s, the host of %s, does not respond", host, c.Ref()))
		},
	}
	proxy.ServeHTTP(w, r)
}
