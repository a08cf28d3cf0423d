package auth

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func TestAccessWithoutToken(t *testing.T) {
	admin := origin{Caller: rpc.Caller{User: "someone", Role: cluster.RoleAdmin}}
	senders := map[string]sender{
		"user":     {origin: admin, socket: true},
		"root":     {origin: admin, socket: true, root: true},
		"stranger": {},
		"removed":  {certified: true},
		"member":   {origin: admin, certified: true, host: "host1"},
	}
	for access, allowed := range map[api.Access][]string{
		0:                   nil,
		api.ProjectViewer:   {"user", "root", "member"},
		api.ClusterAdmin:    {"user", "root", "member"},
		api.SocketOnly:      {"user", "root"},
		api.RootOnly:        {"root", "member"},
		api.PeersOnly:       {"member"},
		api.HostCertificate: {"removed", "member"},
		api.TokenHolder:     {"user", "root", "stranger", "removed", "member"},
	} {
		for name, s := range senders {
			if err := s.check(access,
				httptest.NewRequest(http.MethodGet, "/path", nil)); slices.Contains(allowed, name) != (err == nil) {
				t.Errorf("access %d, sender %s: got %v", access, name, err)
			}
		}
	}
}

// TestRouteTableKeepsTheRoles checks the rows against what the roles promise.
func TestRouteTableKeepsTheRoles(t *testing.T) {
	under := func(r api.Route, resources string) bool {
		return slices.Contains(strings.Fields(resources), strings.Split(strings.TrimPrefix(r.Path(), "/v1"), "/")[1])
	}
	for _, info := range api.Routes() {
		r := info.Route
		ofCluster, ofProject := info.Access.LeastRoles()
		writes := r.Method() != http.MethodGet && r != api.RoutePlace && r != api.RouteCapacity || r == api.RouteExec ||
			r == api.RouteFiles || r == api.RouteBackupFiles || r == api.RouteChanges || r == api.RouteCapture
		switch {
		case info.Access == 0:
			t.Errorf("%s admits nobody", r)
		case under(r, "login-links sessions account"): // they give callers no rights beyond their own
		case writes && (ofCluster == cluster.RoleViewer || ofProject == cluster.RoleViewer):
			t.Errorf("%s admits viewers", r)
		case ofProject != "" && r != api.RouteCA &&
			(!under(r,
				"whoami status list containers batch imports trash operations stats disk events templates volumes "+
					"networks projects backups backup-targets backup-schedules snapshot-schedules usage "+
					"container-settings dry-run storage-pools") ||
				r == api.RouteMigrate || r == api.RouteFailover || r == api.RouteOperationLog ||
				r == api.RouteBackupRestoreCluster ||
				writes && under(r, "operations projects networks backup-targets backup-schedules snapshot-schedules")):
			t.Errorf("%s admits the users of a project", r)
		case ofCluster != cluster.RoleAdmin && ofCluster != "" &&
			(under(r, "users api-tokens tokens oidc notification-targets") ||
				writes && under(r, "settings projects orphans backup-targets backup-schedules snapshot-schedules") ||
				r == api.RouteBackupRestoreCluster ||
				r == api.RouteScript || r == api.RouteMount || r == api.RouteHostSet || r == api.RouteMaintain):
			t.Errorf("%s admits more than administrators", r)
		}
	}
}

// fakeCluster has a replica that never changes, and a leader that may know better or be unreachable.
type fakeCluster struct {
	replica *state.State
	leader  atomic.Pointer[state.State]
	reads   atomic.Int32
}

func (f *fakeCluster) State() *state.State        { return f.replica }
func (*fakeCluster) Changed() <-chan struct{}     { return nil }
func (*fakeCluster) IsMember(string, string) bool { return false }

func (f *fakeCluster) Leader() (string, bool) {
	if f.leader.Load() == nil {
		return "", false
	}
	return "host1", false
}

func (f *fakeCluster) ReadCredential(ctx context.Context, id string) (cluster.Credential, error) {
	f.reads.Add(1)
	if s := f.leader.Load(); s != nil {
		return s.Credential(id), nil
	}
	<-ctx.Done()
	return cluster.Credential{}, ctx.Err()
}

// newMiddleware returns a function that sends a request with a token through it, and a token that lasts one hour.
func newMiddleware(
	t *testing.T, next http.HandlerFunc,
) (f *fakeCluster, send func(address, token string) int, token string) {
	token, record := NewToken("ann", time.Now(), time.Hour)
	f = &fakeCluster{replica: state.NewState()}
	for _, c := range []state.Command{
		state.AddUser{User: cluster.User{Name: "ann", Role: cluster.RoleViewer}}, state.AddAPIToken{Token: record},
	} {
		var err error
		if f.replica, _, err = f.replica.Apply(c); err != nil {
			t.Fatal(err)
		}
	}
	f.leader.Store(f.replica)
	var g Middleware
	g.Attach(f, time.Second, nil)
	return f, func(address, token string) int {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil)
		r.RemoteAddr = address + ":1"
		r.Header.Set("Authorization", "Bearer "+token)
		g.Wrap(api.RouteInfo{Access: api.ProjectViewer}, next)(w, r)
		return w.Code
	}, token
}

func TestLeaderDecidesOnTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, send, token := newMiddleware(t, func(http.ResponseWriter, *http.Request) {})
		with, without := f.replica, state.NewState()
		for _, tc := range []struct {
			name            string
			replica, leader *state.State
			want            int
		}{
			{"the replica missed the revocation", with, without, http.StatusUnauthorized},
			{"the replica missed the creation", without, with, http.StatusOK},
			{"there is no leader", with, nil, http.StatusServiceUnavailable},
		} {
			f.replica = tc.replica
			f.leader.Store(tc.leader)
			if got := send("192.0.2.1", token); got != tc.want {
				t.Errorf("%s: status %d, want %d", tc.name, got, tc.want)
			}
		}
	})
}

// The replica misses the revocation, so only a check at the end of the body can notice it.
func TestRevocationDuringTheBody(t *testing.T) {
	for _, info := range api.Routes() {
		if info.Request == nil {
			continue
		}
		info.Access = api.ProjectViewer
		for want, leader := range map[int]*state.State{
			http.StatusUnauthorized: state.NewState(), http.StatusServiceUnavailable: nil,
		} {
			synctest.Test(t, func(t *testing.T) {
				f, _, token := newMiddleware(t, nil)
				var g Middleware
				g.Attach(f, time.Second, nil)
				body, sender := io.Pipe()
				go func() {
					_, _ = io.WriteString(sender, "{}")
					synctest.Wait()
					f.leader.Store(leader)
					sender.Close()
				}()
				w, r := httptest.NewRecorder(), httptest.NewRequest(info.Route.Method(), "/", body)
				r.Header.Set("Authorization", "Bearer "+token)
				g.Wrap(info, func(w http.ResponseWriter, r *http.Request) {
					_, err := rpc.ReadBody(r)
					rpc.Respond(w, nil, err)
				})(w, r)
				if w.Code != want {
					t.Errorf("%s: status %d, want %d", info.Route, w.Code, want)
				}
			})
		}
	}
}

func TestFailedLoginsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, send, token := newMiddleware(t, func(http.ResponseWriter, *http.Request) {})
		guess, _ := NewToken("ann", time.Now(), time.Hour)
		for i := range 2 * failureBurst {
			want := http.StatusUnauthorized
			if i >= failureBurst {
				want = http.StatusTooManyRequests
			}
			if got := send(fmt.Sprintf("[2001:db8::%x]", i), guess); got != want {
				t.Fatalf("guess %d: status %d, want %d", i, got, want)
			}
		}
		if reads := f.reads.Load(); reads != failureBurst {
			t.Errorf("the leader was asked %d times", reads)
		}
		if got := send("[2001:db8::1]", token); got != http.StatusOK {
			t.Errorf("a valid token got status %d", got)
		}
		time.Sleep(failureInterval)
		if got := send("[2001:db8::1]", guess); got != http.StatusUnauthorized {
			t.Errorf("after a pause, a guess got status %d", got)
		}
	})
}

func TestStreamsEnd(t *testing.T) {
	for name, want := range map[string]time.Duration{"expiry": time.Hour, "no leader": leaderlessGrace} {
		synctest.Test(t, func(t *testing.T) {
			var f *fakeCluster
			var cause error
			f, send, token := newMiddleware(t, func(_ http.ResponseWriter, r *http.Request) {
				if name == "no leader" {
					f.leader.Store(nil)
				}
				<-r.Context().Done()
				cause = context.Cause(r.Context())
			})
			start := time.Now()
			send("192.0.2.1", token)
			if took := time.Since(start); took < want || took > want+recheckInterval ||
				!errors.Is(cause, rpc.ErrRevoked) {
				t.Errorf("%s: the stream ended after %s with %v, want %s", name, took, cause, want)
			}
		})
	}
}

// TestEveryStreamIsLimitedOnlyByItsToken covers the routes whose request or response is not JSON.
func TestEveryStreamIsLimitedOnlyByItsToken(t *testing.T) {
	for _, info := range api.Routes() {
		_, upload := info.Request.(api.MediaType)
		if _, download := info.Response.(api.MediaType); !upload && !download {
			continue
		}
		info.Access = api.ProjectViewer
		synctest.Test(t, func(t *testing.T) {
			f, _, token := newMiddleware(t, nil)
			var g Middleware
			g.Attach(f, time.Second, nil)
			var body io.Reader
			var want, got int64
			if upload {
				want, body = 3<<20, strings.NewReader(strings.Repeat("x", 3<<20))
			}
			r := httptest.NewRequest(info.Route.Method(), "/", body)
			r.Header.Set("Authorization", "Bearer "+token)
			w, start := httptest.NewRecorder(), time.Now()
			g.Wrap(info, func(_ http.ResponseWriter, r *http.Request) {
				got, _ = io.Copy(io.Discard, r.Body)
				select {
				case <-r.Context().Done():
				case <-time.After(2 * time.Hour):
				}
			})(w, r)
			if took := time.Since(start); got != want || took.Round(time.Minute) != time.Hour {
				t.Errorf("%s: read %d of %d bytes, and ended after %s with a token for 1h: %s", info.Route, got, want,
					took, w.Body)
			}
		})
	}
}

func (*fakeCluster) CredentialTime() time.Time { return time.Now() }
