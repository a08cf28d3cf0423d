package store_test

import (
	"errors"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

const nextLevel = cluster.CurrentLevel + 1

// install restarts an agent with a feature level, and waits until the leader has the report.
func install(h *agenttest.Host, level cluster.Level) {
	h.T.Helper()
	h.Stop()
	h.Level = level
	h.Start()
	agenttest.WaitUntil(h.T, "the level is reported", func() bool {
		return h.Cluster.Leader().Node().Store.State().Host(h.Config.Name).Level == level
	})
}

func TestNewLevelIsUsedOnlyWhenAllHostsHaveIt(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2) // host1 is the only voter
	leader, other := hosts[0], hosts[1]
	use := func() error { // RaiseLevel stands for any command of its level
		if _, err := l.Leader().Node().Store.Commit(t.Context(), state.RaiseLevel{Level: nextLevel}); err != nil {
			return rpc.ToAPI(err)
		}
		return nil
	}
	install(leader, nextLevel)
	agenttest.WantError(t, use(), api.CodeUpgradeRequired, "upgrade host2 first")
	if st, err := leader.Status(t.Context()); err != nil || !strings.Contains(st.Upgrade, "Upgrade host2") {
		t.Errorf("the status says %q, %v", st.Upgrade, err)
	}

	install(other, nextLevel)
	invalid := state.BeginRestore{Manifest: cluster.Manifest{Level: nextLevel}}
	if _, err := leader.Node().Store.Commit(t.Context(), invalid); err == nil || errors.Is(err, cluster.ErrNewer) ||
		leader.Node().Store.State().Level() == nextLevel {
		t.Fatalf("a command that is refused for another reason must not raise the level: %v", err)
	}
	other.Stop() // it may be in the middle of a downgrade
	agenttest.WantError(t, use(), api.CodeUpgradeRequired, "no confirmation from host2")
	install(other, cluster.CurrentLevel) // nothing new was used, so it can go back
	agenttest.WantError(t, use(), api.CodeUpgradeRequired, "upgrade host2 first")

	install(other, nextLevel)
	agenttest.Must(t, use())
	agenttest.WaitUntil(t, "host2 follows", func() bool { return other.Node().Store.State().Level() == nextLevel })
	other.Stop()
	other.Level = cluster.CurrentLevel
	if err := other.RunUntilFailure(); !errors.Is(err, cluster.ErrNewer) || !strings.Contains(err.Error(), "too old") {
		t.Errorf("a downgrade after the first use: %v", err)
	}

	joiner := l.AddHost("host3")
	for level, says := range map[cluster.Level]string{cluster.CurrentLevel: "too old", nextLevel + 2: "too new"} {
		joiner.Stop()
		joiner.Level = level
		joiner.Start()
		_, err := joiner.Join(t.Context(),
			api.JoinRequest{Address: leader.Config.Advertise, Token: leader.JoinToken(time.Hour)})
		agenttest.WantError(t, err, api.CodeUpgradeRequired, says)
	}
}

func TestHostThatWasDowngradedWhileParkedStops(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	install(hosts[0], nextLevel)
	install(hosts[1], nextLevel)
	hosts[1].Stop()
	st := l.Leader().Node().Store
	for _, c := range []state.Command{
		state.SetHostState{Name: "host2", State: cluster.HostParked}, state.RaiseLevel{Level: nextLevel},
	} {
		_, err := st.Commit(t.Context(), c)
		agenttest.Must(t, err)
	}
	hosts[1].Level = cluster.CurrentLevel
	err := hosts[1].RunUntilFailure()
	if !errors.Is(err, cluster.ErrNewer) || !strings.Contains(err.Error(), "too old") {
		t.Errorf("the agent ended with %v", err)
	}
}

func TestOlderLeaderLosesNoField(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	older, newer := hosts[0], hosts[1]
	_, err := older.CreateProject(t.Context(), api.ProjectRequest{Name: "acme"})
	agenttest.Must(t, err)
	admin := older.As(older.NewUser("ann", cluster.RoleAdmin, ""))
	tenant := older.As(older.NewUser("bob", cluster.RoleOperator, "acme"))
	const create = `{"template":"tiny","novelty":1}`
	refused := func(u *agenttest.User, route api.Route, body, says string) {
		t.Helper()
		text := u.Want(http.StatusUnprocessableEntity, route, body)
		if !strings.Contains(text, says) || u == tenant && strings.Contains(text, "host1") {
			t.Errorf("%s: got %s, want %q", route, text, says)
		}
	}
	admin.Want(http.StatusBadRequest, api.RouteCreate, create) // nothing is newer, so it is a mistake
	admin.Header.Set(api.HeaderLevel, strconv.Itoa(int(nextLevel)))
	refused(admin, api.RouteCreate, create, "upgrade host1, host2 first")

	install(newer, nextLevel)
	refused(newer.As(admin.Token), api.RouteCreate, create, "upgrade host1 first")
	refused(admin, "POST /v1/novelties", "", "upgrade host1 first")
	refused(admin, api.RouteHosts+"?novelty=1", "", "upgrade host1 first")
	refused(admin, api.RouteCertificatesRotate, `{"novelty":1}`, "upgrade host1 first")
	refused(tenant, api.RouteCreate, create, "ask an administrator")
	refused(tenant, "POST /v1/novelties", "", "ask an administrator")

	peers := newer.Node().Peers
	entry, err := state.Encode(state.UpdateHost{Name: "host2"})
	agenttest.Must(t, err)
	entry = append(entry[:len(entry)-1], `,"novelty":1}`...)
	agenttest.WantError(t, peers.Call(t.Context(), "host1", api.RoutePeerApply, entry, nil), api.CodeUpgradeRequired)
	// A lease must be renewed although the request has a new hint.
	agenttest.Must(t, peers.Call(t.Context(), "host1", api.RoutePeerLeaseGrant, []map[string]int{{"novelty": 1}}, nil))
}
