package agent

import (
	"crypto/tls"
	"errors"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/proposal"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/cluster/trust"
)

func TestUnjoined(t *testing.T) {
	t.Parallel()
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}}
	h := l.host("host1")
	s, err := h.Status(t.Context())
	must(t, err)
	if s.Joined || s.Host != "host1" {
		t.Errorf("status of a host without a cluster: %+v", s)
	}
	_, err = h.Containers(t.Context())
	wantCode(t, err, api.CodeConflict)
	_, err = h.Init(t.Context(), api.InitRequest{Pool: "everything"})
	wantCode(t, err, api.CodeUsage)
	s, err = h.Status(t.Context())
	must(t, err)
	if s.Joined {
		t.Error("a refused init has made a cluster")
	}
	if _, err := os.Stat(h.agent.initPath()); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a refused init has left its file: %v", err)
	}
}

func TestTokens(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 1)
	first, ctx := hosts[0], t.Context()
	joiner, other := l.host("host2"), l.host("elsewhere")
	_, err := other.Init(ctx, api.InitRequest{})
	must(t, err)
	join := func(token string) error {
		_, err := joiner.Join(ctx, api.JoinRequest{Address: first.cfg.Advertise, Token: token})
		return err
	}
	refused := func(what, token, want string) {
		t.Helper()
		if err := join(token); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s token: got %v, want an error with %q", what, err, want)
		}
	}
	good := first.token(time.Hour)
	refused("no", "nonsense", "invalid join token")
	refused("a foreign", other.token(time.Hour), "does not belong to the cluster")
	parts := strings.Split(good, ".")
	parts[2] = strings.Repeat("a", len(parts[2]))
	refused("a guessed", strings.Join(parts, "."), "does not know this token")
	refused("an expired", first.token(time.Nanosecond), "expired")
	revoked := first.token(time.Hour)
	must(t, first.RevokeToken(ctx, strings.Split(revoked, ".")[1]))
	refused("a revoked", revoked, "does not know this token")
	if all, err := first.Hosts(ctx); err != nil || len(all) != 1 {
		t.Errorf("refused joins have left %d hosts (%v), want one", len(all), err)
	}

	must(t, join(good))
	third := l.host("host3")
	_, err = third.Join(ctx, api.JoinRequest{Address: joiner.cfg.Advertise, Token: good})
	if err == nil || !strings.Contains(err.Error(), "used by host") {
		t.Errorf("a used token: got %v", err)
	}
	// A join may go through a follower.
	_, err = third.Join(ctx, api.JoinRequest{Address: joiner.cfg.Advertise, Token: first.token(time.Hour)})
	must(t, err)
}

func TestNameTaken(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 1)
	twin := l.host("host1x")
	twin.stop()
	twin.cfg.Name = "host1"
	twin.start()
	_, err := twin.Join(t.Context(), api.JoinRequest{Address: hosts[0].cfg.Advertise, Token: hosts[0].token(time.Hour)})
	wantCode(t, err, api.CodeConflict)
}

func TestInterruptedInitIsFinished(t *testing.T) {
	t.Parallel()
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}}
	h := l.host("host1")
	first, id, err := h.agent.newCluster(proposal.Proposal{})
	must(t, err)
	h.stop()
	// Simulate a crash just before raft is bootstrapped.
	must(t, writeJSON(h.agentPath("init.json"), first))
	must(t, trust.SaveIdentity(h.agentPath("identity"), id))
	h.start()
	s, err := h.Status(t.Context())
	must(t, err)
	if !s.Joined || s.Leader != "host1" || len(s.Hosts) != 1 {
		t.Errorf("after a restart: %+v", s)
	}
	if _, err := os.Stat(h.agentPath("init.json")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the init is not over: %v", err)
	}
	if got := h.node().store.State().Policy(); got != cluster.NewPolicy() {
		t.Errorf("its policy is %+v", got)
	}
}

// A small host accepts dozens of containers with default limits.
func TestCoresOfANewClusterAreShared(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 1)
	many := func(n int) error {
		_, err := hosts[0].CreateMany(t.Context(), api.CreateManyRequest{Containers: []api.CreateRequest{
			{Template: "tiny", Count: n, Limits: cluster.Limits{RAM: 16 << 20, MilliCPU: 1000}},
		}})
		return err
	}
	must(t, many(40)) // on four cores
	err := many(1)
	wantCode(t, err, api.CodeNoFit)
	if !strings.Contains(err.Error(), "cpu: needs 1, 0 free") {
		t.Errorf("one too many: %v", err)
	}
	_, err = hosts[0].Create(t.Context(), api.CreateRequest{Template: "tiny", Limits: cluster.Limits{RAM: 16 << 20, MilliCPU: 4100}})
	wantCode(t, err, api.CodeNoFit)
	more := int64(5000)
	if _, err = hosts[0].Set(t.Context(), "101", api.SetRequest{MilliCPU: &more}); err == nil || !strings.Contains(err.Error(), "cores: needs 5, the host has 4") {
		t.Errorf("more cores than there are: %v", err)
	}
}

// remote sends a request to a host's port with a TLS configuration.
func remote(t *testing.T, h *testHost, conf *tls.Config, method, path, body string) (int, string) {
	t.Helper()
	tr := &http.Transport{TLSClientConfig: conf}
	defer tr.CloseIdleConnections()
	req, err := http.NewRequestWithContext(t.Context(), method, "https://"+h.cfg.Advertise+path, strings.NewReader(body))
	must(t, err)
	res, err := tr.RoundTrip(req)
	if err != nil {
		return 0, err.Error()
	}
	defer res.Body.Close()
	return res.StatusCode, rpc.ReadError(res).Error()
}

func TestRemoteAuthorization(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	first, second := hosts[0], hosts[1]

	anonymous := &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS13}
	if code, said := remote(t, first, anonymous, "GET", "/v1/status", ""); code != http.StatusUnauthorized {
		t.Errorf("without a certificate: %d %s", code, said)
	}
	member := second.node().peers.Credentials.ClientTLS("host1", peer.ProtoHTTP)
	if code, said := remote(t, first, member, "POST", "/v1/init", "{}"); code != http.StatusForbidden {
		t.Errorf("remote init: %d %s", code, said)
	}
	if code, said := remote(t, first, member, "GET", "/v1/containers", ""); code != http.StatusOK {
		t.Errorf("a member's question: %d %s", code, said)
	}

	// Host-only routes are not served on the Unix socket.
	if err := first.Call(t.Context(), api.RoutePeerRead.With(101), nil, nil); api.CodeOf(err) != api.CodeDenied {
		t.Errorf("a user asks as a host would: %v", err)
	}
}

func TestHostsCannotImpersonateOthers(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	m := hosts[0].node()
	for _, c := range []state.Command{
		state.ReportContainer{ID: 101, Host: "host1"},
		state.RemoveContainer{ID: 101, Host: "host1"},
		state.UpdateHost{Name: "host1"},
		state.AddTemplateCopy{Host: "host1"},
		state.RemoveTemplateCopy{Host: "host1"},
		state.RemoveHost{Name: "host1"},
		state.CreateContainer{},
		state.SetDesired{},
		state.AddToken{},
		state.InitCluster{},
		state.PutTemplate{Template: cluster.Template{Hosts: []string{"host1", "host2"}}},
	} {
		wantCode(t, store.CheckSender(m.store.State(), "host2", c), api.CodeDenied)
	}
	for _, c := range []state.Command{
		state.ReportContainer{ID: 101, Host: "host2"},
		state.UpdateHost{Name: "host2"},
		state.AddTemplateCopy{Host: "host2"},
		state.RemoveTemplateCopy{Host: "host2"},
		state.PutTemplate{Template: cluster.Template{Hosts: []string{"host2"}}},
	} {
		must(t, store.CheckSender(m.store.State(), "host2", c))
	}
	// The error keeps its identity across the wire.
	_, err := hosts[1].node().store.Commit(t.Context(), state.ReportContainer{ID: 999, Host: "host2", State: cluster.Running})
	if !errors.Is(err, cluster.ErrNotFound) {
		t.Errorf("a report of an unknown container: %v, want ErrNotFound", err)
	}
	if _, err := hosts[1].node().store.Read(t.Context(), 999); !errors.Is(err, cluster.ErrNotFound) {
		t.Errorf("a read of an unknown container: %v, want ErrNotFound", err)
	}
}
