package leader_test

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func haRequest(name, host string, ram int64) api.CreateRequest {
	return api.CreateRequest{
		Spec: cluster.Spec{Name: name, Template: "tiny", Limits: cluster.Limits{RAM: ram}, RPOMS: cluster.DefaultRPOMS},
		Host: host, Start: true,
	}
}

func readyOn(host string) func(api.HA) bool {
	return func(h api.HA) bool { return h.Standby == host && h.Ready && h.LagMS != nil && h.Warning == "" }
}

// fill creates a stopped container that takes capacity on a host.
func fill(h *agenttest.Host, host string, ram int64) {
	h.T.Helper()
	_, err := h.Create(h.T.Context(),
		api.CreateRequest{
			Spec: cluster.Spec{Name: "on-" + host, Template: "tiny", Limits: cluster.Limits{RAM: ram}}, Host: host,
		})
	agenttest.Must(h.T, err)
}

func TestHANeedsASecondHost(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	h, ctx := hosts[0], t.Context()
	fill(h, "host2", 900<<20)
	req := haRequest("web", "", 256<<20)
	_, err := h.Create(ctx, req)
	agenttest.WantError(t, err, api.CodeNoFit)
	h.Run("db", 256<<20)
	_, err = h.Set(ctx, "db", api.SetRequest{"ha": true})
	agenttest.WantError(t, err, api.CodeNoFit)
	_, err = h.Set(ctx, "db", api.SetRequest{"rpo": cluster.Millis(2000)})
	agenttest.WantError(t, err, api.CodeUsage)

	req.WaitForCapacity = true
	c, err := h.Create(ctx, req)
	agenttest.Must(t, err)
	if !c.Waiting() || !strings.Contains(strings.Join(c.Notes, "\n"), "fewer than three voters") {
		t.Errorf("it is on %q, with the notes %q", c.Host, c.Notes)
	}
	_, err = h.Action(ctx, "on-host2", "destroy", api.ActionRequest{Now: true})
	agenttest.Must(t, err)
	h.WaitForHA("web", "it is placed", func(h api.HA) bool { return h.Ready })

	c, err = h.Set(ctx, "db", api.SetRequest{"ha": true, "rpo": cluster.Millis(2000)})
	if agenttest.Must(t, err); c.HA.Standby != "host2" {
		t.Errorf("after --ha: %+v", c.HA)
	}
	c, err = h.Set(ctx, "db", api.SetRequest{"ha": true})
	if agenttest.Must(t, err); c.RPOMS != 2000 || c.HA.Serial != 1 {
		t.Errorf("after another --ha: %+v", c.HA)
	}
	c, err = h.Set(ctx, "db", api.SetRequest{"ha": false})
	if agenttest.Must(t, err); c.HA != (api.HA{}) ||
		h.Cluster.Leader().Node().Store.State().Reserved("host2").RAM != 256<<20 {
		t.Errorf("after --ha=false: %+v", c.HA)
	}
}

// The standby follows the container through growth, a migration onto its host, a drain and the trash.
func TestStandbyFollowsChanges(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 4)
	h, ctx := hosts[0], t.Context()
	for host, ram := range map[string]int64{"host1": 300 << 20, "host3": 100 << 20, "host4": 200 << 20} {
		fill(h, host, ram)
	}
	_, err := h.Create(ctx, haRequest("web", "host1", 64<<20))
	agenttest.Must(t, err)
	h.WaitForHA("web", "the emptiest host has the standby", readyOn("host2"))

	fill(h, "host2", 900<<20)
	c, err := h.Set(ctx, "web", api.SetRequest{"ram": 256 << 20})
	if agenttest.Must(t, err); len(c.Notes) != 1 {
		t.Errorf("the notes of the growth are %q", c.Notes)
	}
	h.WaitForHA("web", "the standby moves to a host with capacity", readyOn("host3"))

	op, err := h.Migrate(ctx, "web", api.MigrateRequest{To: "host3"})
	agenttest.Must(t, err)
	h.Finished(op.ID)
	h.WaitForHA("web", "the former owner wins over the emptier host4", readyOn("host1"))

	_, err = h.Action(ctx, "on-host1", "destroy", api.ActionRequest{Now: true})
	agenttest.Must(t, err)
	op, err = h.Drain(ctx, "host1", api.PlanRequest{})
	agenttest.Must(t, err)
	if op = h.Finished(op.ID); op.Status != cluster.OpDone || len(op.Standbys) != 1 || op.Standbys[0].To != "host4" {
		t.Errorf("the drain is %+v", op)
	}
	h.WaitForHA("web", "the drain moves the standby", readyOn("host4"))

	_, err = h.Action(ctx, "web", "destroy", api.ActionRequest{})
	agenttest.Must(t, err)
	_, err = h.Restore(ctx, "web", api.RestoreRequest{})
	agenttest.Must(t, err)
	h.WaitForHA("web", "a restored container gets a standby", func(h api.HA) bool { return h.Standby == "host4" })
}

func TestLostStandbyIsReplaced(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 3)
	h, ctx := hosts[0], t.Context()
	h.WaitForThreeVoters()
	fill(h, "host3", 900<<20)
	_, err := h.Create(ctx, haRequest("web", "host1", 256<<20))
	agenttest.Must(t, err)
	h.WaitForHA("web", "the standby is ready", readyOn("host2"))
	for host, want := range map[string]string{"host1": api.FailsOver, "host2": api.LosesStandby} {
		w, err := h.WhatIf(ctx, host)
		if agenttest.Must(t, err); !w.Quorum || len(w.Outcomes) != 1 || w.Outcomes[0].What != want {
			t.Errorf("without %s: %+v", host, w)
		}
	}

	hosts[1].Stop()
	h.WaitForHA("web", "the lost standby is kept, with the reason", func(h api.HA) bool {
		return h.Standby == "host2" && strings.Contains(h.Warning, "unprotected") &&
			strings.Contains(h.Warning, "memory")
	})
	w, err := h.WhatIf(ctx, "host1")
	if agenttest.Must(t, err); w.Quorum || w.Outcomes[0].What != api.StaysDown {
		t.Errorf("without a second host: %+v", w)
	}
	_, err = h.Action(ctx, "on-host3", "destroy", api.ActionRequest{Now: true})
	agenttest.Must(t, err)
	h.WaitForHA("web", "it is replaced", readyOn("host3"))
	agenttest.Eventually(t, "no host lacks a standby", func() error {
		if c := h.Cluster.Leader().Node().Services.Standbys.Lacking(); c != nil {
			return fmt.Errorf("%s does", c.Ref())
		}
		return nil
	})
}

// The standby of a stopped container may be its only copy once the owner is dead, so nothing removes it.
func TestStandbyOfADeadOwnerIsKept(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 3)
	h, ctx := hosts[0], t.Context()
	h.WaitForThreeVoters()
	fill(h, "host1", 100<<20)
	_, err := h.Create(ctx, haRequest("web", "host3", 64<<20))
	agenttest.Must(t, err)
	h.WaitForHA("web", "the standby is ready", readyOn("host2"))
	_, err = h.Action(ctx, "web", "stop", api.ActionRequest{})
	agenttest.Must(t, err)
	hosts[2].Stop()
	h.WaitForHA("web", "the owner is down",
		func(h api.HA) bool { return strings.Contains(h.Warning, "vzcluster failover web") })

	_, err = h.Set(ctx, "web", api.SetRequest{"ha": false})
	agenttest.WantError(t, err, api.CodeConflict)
	_, err = h.Drain(ctx, "host2", api.PlanRequest{})
	agenttest.WantError(t, err, api.CodeNoFit)
	if _, err = h.RemoveHost(ctx, "host3"); err == nil || !strings.Contains(err.Error(), "vzcluster failover web") {
		t.Errorf("removing the owner: %v", err)
	}

	_, err = h.Failover(ctx, "web", api.FailoverRequest{})
	agenttest.Must(t, err)
	h.WaitForHA("web", "the new owner gets a standby", func(h api.HA) bool { return h.Standby == "host1" })
	events, err := h.Events(ctx, api.EventQuery{Container: "web"})
	if agenttest.Must(t, err); !slices.ContainsFunc(events,
		func(e api.Event) bool { return e.Type == cluster.TypeFailoverDone }) {
		t.Errorf("the events are %+v", events)
	}
	h.Cluster.RemoveDeadHost(h, hosts[2])
	h.Act("web", "start", api.ActionRequest{})
}

func TestStandbyMovesToAnotherZone(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 3)
	h := hosts[0]
	fill(h, "host3", 100<<20)
	_, err := h.Create(t.Context(), haRequest("web", "host1", 64<<20))
	agenttest.Must(t, err)
	h.WaitForHA("web", "the standby is ready", readyOn("host2"))
	_, err = h.SetHost(t.Context(), "host3", api.HostSetRequest{Labels: map[string]string{cluster.ZoneLabel: "b"}})
	agenttest.Must(t, err)
	h.WaitForHA("web", "the standby is in the new zone", readyOn("host3"))
}

func TestStandbyWhoseSyncsKeepFailingIsReplaced(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 3)
	r := hosts[0].Replicate("web", time.Second)
	r.Standby.Engine.With(func(e *agenttest.Engine) { e.ImageErr = syscall.ENOSPC })
	r.Jam()
	r.Write("new")
	r.WaitFor("another standby is ready",
		func(c *cluster.Container) bool { return c.HA.Ready && c.HA.Standby != r.Standby.Config.Name })
}
