package agent

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func haRequest(name, host string, ram int64) api.CreateRequest {
	return api.CreateRequest{Name: name, Host: host, Template: "tiny", Limits: cluster.Limits{RAM: ram}, Start: true, HA: true}
}

// waitForHA waits until the API shows a container whose standby satisfies cond.
func (h *testHost) waitForHA(name, what string, cond func(api.HA) bool) (c api.Container) {
	h.t.Helper()
	eventually(h.t, what, func() (err error) {
		if c, err = h.Container(h.t.Context(), name); err == nil && !cond(c.HA) {
			err = fmt.Errorf("it is on %s with %+v", c.Host, c.HA)
		}
		return err
	})
	return c
}

func readyOn(host string) func(api.HA) bool {
	return func(h api.HA) bool { return h.Standby == host && h.Ready && h.LagMS != nil && h.Warning == "" }
}

// fill creates a stopped container that takes capacity on a host.
func (h *testHost) fill(host string, ram int64) {
	h.t.Helper()
	_, err := h.Create(h.t.Context(), api.CreateRequest{Name: "on-" + host, Host: host, Template: "tiny", Limits: cluster.Limits{RAM: ram}})
	must(h.t, err)
}

func TestHANeedsASecondHost(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	h, ctx := hosts[0], t.Context()
	h.fill("host2", 900<<20)
	req := haRequest("web", "", 256<<20)
	_, err := h.Create(ctx, req)
	wantCode(t, err, api.CodeNoFit)
	h.create("db", 256<<20)
	_, err = h.Set(ctx, "db", api.SetRequest{HA: new(true)})
	wantCode(t, err, api.CodeNoFit)
	_, err = h.Set(ctx, "db", api.SetRequest{RPOMS: new(int64(2000))})
	wantCode(t, err, api.CodeUsage)

	req.WaitForCapacity = true
	c, err := h.Create(ctx, req)
	must(t, err)
	if !c.Waiting() || !strings.Contains(strings.Join(c.Notes, "\n"), "fewer than three voters") {
		t.Errorf("it is on %q, with the notes %q", c.Host, c.Notes)
	}
	_, err = h.Action(ctx, "on-host2", "destroy", api.ActionRequest{Now: true})
	must(t, err)
	h.waitForHA("web", "it is placed", func(h api.HA) bool { return h.Ready })

	c, err = h.Set(ctx, "db", api.SetRequest{HA: new(true), RPOMS: new(int64(2000))})
	if must(t, err); c.HA.Standby != "host2" {
		t.Errorf("after --ha: %+v", c.HA)
	}
	c, err = h.Set(ctx, "db", api.SetRequest{HA: new(true)})
	if must(t, err); c.HA.RPOMS != 2000 || c.HA.Serial != 1 {
		t.Errorf("after another --ha: %+v", c.HA)
	}
	c, err = h.Set(ctx, "db", api.SetRequest{HA: new(false)})
	if must(t, err); c.HA != (api.HA{}) || h.lab.leader().node().store.State().Reserved("host2").RAM != 256<<20 {
		t.Errorf("after --ha=false: %+v", c.HA)
	}
}

// The standby follows the container through growth, a migration onto its host, a drain and the trash.
func TestStandbyFollowsChanges(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 4)
	h, ctx := hosts[0], t.Context()
	for host, ram := range map[string]int64{"host1": 300 << 20, "host3": 100 << 20, "host4": 200 << 20} {
		h.fill(host, ram)
	}
	_, err := h.Create(ctx, haRequest("web", "host1", 64<<20))
	must(t, err)
	h.waitForHA("web", "the emptiest host has the standby", readyOn("host2"))

	h.fill("host2", 900<<20)
	c, err := h.Set(ctx, "web", api.SetRequest{RAM: new(int64(256 << 20))})
	if must(t, err); len(c.Notes) != 1 {
		t.Errorf("the notes of the growth are %q", c.Notes)
	}
	h.waitForHA("web", "the standby moves to a host with capacity", readyOn("host3"))

	op, err := h.Migrate(ctx, "web", api.MigrateRequest{To: "host3"})
	must(t, err)
	h.finished(op.ID)
	h.waitForHA("web", "the former owner wins over the emptier host4", readyOn("host1"))

	_, err = h.Action(ctx, "on-host1", "destroy", api.ActionRequest{Now: true})
	must(t, err)
	op, err = h.Drain(ctx, "host1", api.PlanRequest{})
	must(t, err)
	if op = h.finished(op.ID); op.Status != cluster.OpDone || len(op.Standbys) != 1 || op.Standbys[0].To != "host4" {
		t.Errorf("the drain is %+v", op)
	}
	h.waitForHA("web", "the drain moves the standby", readyOn("host4"))

	_, err = h.Action(ctx, "web", "destroy", api.ActionRequest{})
	must(t, err)
	_, err = h.Restore(ctx, "web", api.RestoreRequest{})
	must(t, err)
	h.waitForHA("web", "a restored container gets a standby", func(h api.HA) bool { return h.Standby == "host4" })
}

func TestLostStandbyIsReplaced(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 3)
	h, ctx := hosts[0], t.Context()
	eventually(t, "three voters", func() error { return threeVoters(h) })
	h.fill("host3", 900<<20)
	_, err := h.Create(ctx, haRequest("web", "host1", 256<<20))
	must(t, err)
	h.waitForHA("web", "the standby is ready", readyOn("host2"))
	for host, want := range map[string]string{"host1": api.FailsOver, "host2": api.LosesStandby} {
		w, err := h.WhatIf(ctx, host)
		if must(t, err); !w.Quorum || len(w.Outcomes) != 1 || w.Outcomes[0].What != want {
			t.Errorf("without %s: %+v", host, w)
		}
	}

	hosts[1].stop()
	h.waitForHA("web", "the lost standby is kept, with the reason", func(h api.HA) bool {
		return h.Standby == "host2" && strings.Contains(h.Warning, "unprotected") && strings.Contains(h.Warning, "memory")
	})
	w, err := h.WhatIf(ctx, "host1")
	if must(t, err); w.Quorum || w.Outcomes[0].What != api.StaysDown {
		t.Errorf("without a second host: %+v", w)
	}
	_, err = h.Action(ctx, "on-host3", "destroy", api.ActionRequest{Now: true})
	must(t, err)
	h.waitForHA("web", "it is replaced", readyOn("host3"))
	eventually(t, "no host lacks a standby", func() error {
		if c := h.lab.leader().node().services.Standbys.Lacking(); c != nil {
			return fmt.Errorf("%s does", c.Ref())
		}
		return nil
	})
}

// The standby of a stopped container may be its only copy once the owner is dead, so nothing removes it.
func TestStandbyOfADeadOwnerIsKept(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 3)
	h, ctx := hosts[0], t.Context()
	eventually(t, "three voters", func() error { return threeVoters(h) })
	h.fill("host1", 100<<20)
	_, err := h.Create(ctx, haRequest("web", "host3", 64<<20))
	must(t, err)
	h.waitForHA("web", "the standby is ready", readyOn("host2"))
	_, err = h.Action(ctx, "web", "stop", api.ActionRequest{})
	must(t, err)
	hosts[2].stop()
	h.waitForHA("web", "the owner is down", func(h api.HA) bool { return strings.Contains(h.Warning, "vzcluster failover web") })

	_, err = h.Set(ctx, "web", api.SetRequest{HA: new(false)})
	wantCode(t, err, api.CodeConflict)
	_, err = h.Drain(ctx, "host2", api.PlanRequest{})
	wantCode(t, err, api.CodeNoFit)
	if _, err = h.RemoveHost(ctx, "host3"); err == nil || !strings.Contains(err.Error(), "vzcluster failover web") {
		t.Errorf("removing the owner: %v", err)
	}

	_, err = h.Failover(ctx, "web", api.FailoverRequest{})
	must(t, err)
	h.waitForHA("web", "the new owner gets a standby", func(h api.HA) bool { return h.Standby == "host1" })
	events, err := h.Events(ctx, api.EventQuery{Container: "web"})
	if must(t, err); !slices.ContainsFunc(events, func(e api.Event) bool { return e.Type == cluster.TypeFailoverDone }) {
		t.Errorf("the events are %+v", events)
	}
}

func TestStandbyMovesToAnotherZone(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 3)
	h := hosts[0]
	h.fill("host3", 100<<20)
	_, err := h.Create(t.Context(), haRequest("web", "host1", 64<<20))
	must(t, err)
	h.waitForHA("web", "the standby is ready", readyOn("host2"))
	_, err = h.SetHost(t.Context(), "host3", api.HostSetRequest{Labels: map[string]string{cluster.ZoneLabel: "b"}})
	must(t, err)
	h.waitForHA("web", "the standby is in the new zone", readyOn("host3"))
}
