package agent_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// prepareUpgrade repeats the request until the host waits for something that contains a text, or with "" for nothing.
func prepareUpgrade(t *testing.T, h *agenttest.Host, waiting string) {
	t.Helper()
	agenttest.Eventually(t, "the preparation of "+h.Config.Name, func() error {
		reply, err := h.PrepareUpgrade(t.Context(), api.UpgradeRequest{})
		got := strings.Join(reply.Waiting, "; ")
		if err == nil && (reply.Warning != "" || (got == "") != (waiting == "") || !strings.Contains(got, waiting)) {
			err = fmt.Errorf("%+v", reply)
		}
		return err
	})
	if ready := h.Agent.ExpectsRestart(); ready != (waiting == "") {
		t.Errorf("%s expects its restart: %t", h.Config.Name, ready)
	}
}

func TestUpgradeWaitsForMigrationsAndHoldsBackPlans(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	l := &agenttest.Cluster{T: t, DeadHost: time.Minute, OnMigration: func(*cluster.Operation) string {
		select {
		case <-release:
		case <-t.Context().Done():
		}
		return ""
	}}
	l.Grow(2)
	source, target, ctx := l.Hosts[0], l.Hosts[1], t.Context()
	source.RunHere("first", api.SetRequest{})
	source.RunOn("host1", "second", 16<<20)
	agenttest.WaitUntil(t, "host2 is up", func() bool { return source.Node().Peers.Healthy("host2") })
	toTarget := api.MigrateRequest{To: "host2"}
	op, err := source.Migrate(ctx, "first", toTarget)
	agenttest.Must(t, err)
	prepareUpgrade(t, source, op.ID)
	agenttest.Must(t, source.CancelUpgrade(ctx))
	prepareUpgrade(t, target, op.ID)
	close(release)
	prepareUpgrade(t, target, "")
	if op = source.Finished(op.ID); op.Status != cluster.OpDone {
		t.Fatalf("the migration is %s: %s", op.Status, op.Error)
	}

	_, err = source.Migrate(ctx, "second", toTarget)
	agenttest.WantError(t, err, api.CodeLocked, "host2 is being upgraded")
	drain, err := source.Drain(ctx, "host1", api.PlanRequest{})
	agenttest.Must(t, err)
	target.Stop()
	target.Start()
	if drain = source.Finished(drain.ID); drain.Status != cluster.OpDone || len(drain.Steps) != 1 {
		t.Errorf("the drain is %s after %+v: %s", drain.Status, drain.Steps, drain.Error)
	}
}

func TestUpgradeHandsOverAndProtectsLeases(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 3)
	hosts[0].WaitForThreeVoters()
	leader := l.Leader()
	prepareUpgrade(t, leader, "")
	if l.Leader() == leader {
		t.Error("the leader has not handed over")
	}

	l = &agenttest.Cluster{T: t}
	l.Grow(2)
	owner := l.Hosts[0]
	owner.Replicate("db", time.Hour)
	owner.WaitForHA("db", "a standby is ready", func(ha api.HA) bool { return ha.Ready })
	l.Hosts[1].Stop()
	prepareUpgrade(t, owner, "a standby of db")
	agenttest.WaitUntil(t, "the hold of a caller that has gone ends",
		func() bool { return !owner.Node().Store.State().Restarting("host1") })
	reply, err := owner.PrepareUpgrade(t.Context(), api.UpgradeRequest{Force: true})
	if err != nil || len(reply.Waiting) != 1 || !owner.Agent.ExpectsRestart() {
		t.Errorf("with force: %+v, %v", reply, err)
	}
}
