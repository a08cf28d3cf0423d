package agent_test

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent"
	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/defaultnetwork"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/trust"
)

func TestUnjoined(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t}
	h := l.AddHost("host1")
	s, err := h.Status(t.Context())
	agenttest.Must(t, err)
	if s.Joined || s.Host != "host1" {
		t.Errorf("status of a host without a cluster: %+v", s)
	}
	_, err = h.Containers(t.Context())
	agenttest.WantError(t, err, api.CodeConflict)
	_, err = h.Init(t.Context(), api.InitRequest{Pool: "everything"})
	agenttest.WantError(t, err, api.CodeUsage)
	s, err = h.Status(t.Context())
	agenttest.Must(t, err)
	if s.Joined {
		t.Error("a refused init has made a cluster")
	}
	if _, err := os.Stat(agent.InitPath(h.Agent)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a refused init has left its file: %v", err)
	}
}

func TestTokens(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 1)
	first, ctx := hosts[0], t.Context()
	joiner, other := l.AddHost("host2"), l.AddHost("elsewhere")
	_, err := other.Init(ctx, api.InitRequest{})
	agenttest.Must(t, err)
	join := func(token string) error {
		_, err := joiner.Join(ctx, api.JoinRequest{Address: first.Config.Advertise, Token: token})
		return err
	}
	refused := func(what, token, want string) {
		t.Helper()
		if err := join(token); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s token: got %v, want an error with %q", what, err, want)
		}
	}
	good := first.JoinToken(time.Hour)
	refused("no", "nonsense", "invalid join token")
	refused("a foreign", other.JoinToken(time.Hour), "does not belong to the cluster")
	parts := strings.Split(good, ".")
	parts[2] = strings.Repeat("a", len(parts[2]))
	refused("a guessed", strings.Join(parts, "."), "does not know this token")
	refused("an expired", first.JoinToken(time.Nanosecond), "expired")
	revoked := first.JoinToken(time.Hour)
	agenttest.Must(t, first.RevokeToken(ctx, strings.Split(revoked, ".")[1]))
	refused("a revoked", revoked, "does not know this token")
	if all, err := first.Hosts(ctx); err != nil || len(all) != 1 {
		t.Errorf("refused joins have left %d hosts (%v), want one", len(all), err)
	}

	agenttest.Must(t, join(good))
	third := l.AddHost("host3")
	_, err = third.Join(ctx, api.JoinRequest{Address: joiner.Config.Advertise, Token: good})
	if err == nil || !strings.Contains(err.Error(), "used by host") {
		t.Errorf("a used token: got %v", err)
	}
	// A join may go through a follower.
	_, err = third.Join(ctx, api.JoinRequest{Address: joiner.Config.Advertise, Token: first.JoinToken(time.Hour)})
	agenttest.Must(t, err)
}

func TestNameTaken(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 1)
	twin := l.AddHost("host1x")
	twin.Stop()
	twin.Config.Name = "host1"
	twin.Start()
	_, err := twin.Join(t.Context(),
		api.JoinRequest{Address: hosts[0].Config.Advertise, Token: hosts[0].JoinToken(time.Hour)})
	agenttest.WantError(t, err, api.CodeConflict)
}

func TestInterruptedInitIsFinished(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t}
	h := l.AddHost("host1")
	first, id, err := agent.NewCluster(h.Agent, defaultnetwork.Proposal{})
	agenttest.Must(t, err)
	h.Stop()
	// Simulate a crash just before raft is bootstrapped.
	agenttest.Must(t, writeJSON(h.DataPath("init.json"), first))
	agenttest.Must(t, trust.SaveIdentity(h.DataPath("identity"), id))
	h.Start()
	s, err := h.Status(t.Context())
	agenttest.Must(t, err)
	if !s.Joined || s.Leader != "host1" || len(s.Hosts) != 1 {
		t.Errorf("after a restart: %+v", s)
	}
	if _, err := os.Stat(h.DataPath("init.json")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the init is not over: %v", err)
	}
	if got := h.Node().Store.State().Policy(); got != cluster.NewPolicy() {
		t.Errorf("its policy is %+v", got)
	}
}

// remote sends a request to a host's port with a TLS configuration.
func remote(t *testing.T, h *agenttest.Host, conf *tls.Config, method, path, body string) (int, string) {
	t.Helper()
	tr := &http.Transport{TLSClientConfig: conf}
	defer tr.CloseIdleConnections()
	req, err := http.NewRequestWithContext(t.Context(), method, "https://"+h.Config.Advertise+path,
		strings.NewReader(body))
	agenttest.Must(t, err)
	res, err := tr.RoundTrip(req)
	if err != nil {
		return 0, err.Error()
	}
	defer res.Body.Close()
	return res.StatusCode, rpc.ReadError(res).Error()
}

func TestRemoteAuthorization(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	first, second := hosts[0], hosts[1]

	anonymous := &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS13}
	if code, said := remote(t, first, anonymous, "GET", "/v1/status", ""); code != http.StatusUnauthorized {
		t.Errorf("without a certificate: %d %s", code, said)
	}
	member := second.Node().Peers.Credentials.ClientTLS("host1", peer.ProtoHTTP)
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

func writeJSON(path string, v any) error {
	raw, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return os.WriteFile(path, raw, 0o600)
}
