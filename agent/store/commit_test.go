package store_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Apply distinguishes a command that certainly failed from one whose outcome is unknown.
func TestApplyWithoutLeaderFailsDefinitely(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	follower := hosts[1]
	hosts[0].Stop()

	// An attempt that the deadline interrupts may have arrived, so a single commit can rightly end as unknown.
	agenttest.WaitUntil(t, "a commit fails definitely", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := follower.Node().Store.Commit(ctx, state.AddTemplateCopy{Digest: "none", Host: "host2"})
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("without a leader: %v", err)
		}
		return !errors.Is(err, raftstore.ErrUnknownOutcome)
	})
}

func TestHostsCannotImpersonateOthers(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	m := hosts[0].Node()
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
		agenttest.WantError(t, store.CheckSender(m.Store.State(), "host2", c), api.CodeDenied)
	}
	for _, c := range []state.Command{
		state.ReportContainer{ID: 101, Host: "host2"},
		state.UpdateHost{Name: "host2"},
		state.AddTemplateCopy{Host: "host2"},
		state.RemoveTemplateCopy{Host: "host2"},
		state.PutTemplate{Template: cluster.Template{Hosts: []string{"host2"}}},
	} {
		agenttest.Must(t, store.CheckSender(m.Store.State(), "host2", c))
	}
	// The error keeps its identity across the wire.
	_, err := hosts[1].Node().Store.Commit(t.Context(),
		state.ReportContainer{ID: 999, Host: "host2", State: cluster.Running})
	if !errors.Is(err, cluster.ErrNotFound) {
		t.Errorf("a report of an unknown container: %v, want ErrNotFound", err)
	}
	if _, err := hosts[1].Node().Store.Read(t.Context(), 999); !errors.Is(err, cluster.ErrNotFound) {
		t.Errorf("a read of an unknown container: %v, want ErrNotFound", err)
	}
}
