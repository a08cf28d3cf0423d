package plans_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// installHook installs a hook on every host that records its arguments.
func installHook(l *agenttest.Cluster) (calls func() string) {
	t := l.T
	dir := t.TempDir()
	log := filepath.Join(dir, "calls")
	agenttest.Must(t, testenv.WriteProgram(filepath.Join(dir, "switch"), []byte("#!/bin/sh\necho \"$@\" >>"+log+"\n")))
	l.HooksDir = dir
	return func() string {
		b, err := os.ReadFile(log)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			t.Error(err)
		}
		return string(b)
	}
}

func byHost(l *agenttest.Cluster) map[string]int {
	t := l.T
	t.Helper()
	hs, err := l.Hosts[0].Hosts(t.Context())
	agenttest.Must(t, err)
	on := map[string]int{}
	for _, h := range hs {
		on[h.Name] = h.Containers
	}
	return on
}

func TestPlanIsSavedApprovedPausedAndStopped(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 3)
	ctx := t.Context()
	for i := range 6 {
		hosts[0].Run(fmt.Sprintf("web%d", i), 64<<20)
	}
	saved, err := hosts[1].Drain(ctx, "host2", api.PlanRequest{Save: true})
	agenttest.Must(t, err)
	if saved.Status != cluster.OpProposed || len(saved.Steps) != 2 || byHost(l)["host2"] != 2 {
		t.Fatalf("the saved plan is %s with %d steps", saved.Status, len(saved.Steps))
	}
	_, err = hosts[0].ActOnPlan(ctx, saved.ID, "resume")
	agenttest.WantError(t, err, api.CodeConflict)
	// Migrate one of its containers first. That step is withdrawn, and the drain continues.
	migration, err := hosts[0].Migrate(ctx, saved.Steps[0].Name, api.MigrateRequest{To: "host1"})
	agenttest.Must(t, err)
	hosts[0].Finished(migration.ID)
	_, err = hosts[2].ActOnPlan(ctx, saved.ID, "approve")
	agenttest.Must(t, err)
	op := hosts[2].Finished(saved.ID)
	if op.Status != cluster.OpDone || byHost(l)["host2"] != 0 {
		t.Errorf("the drain is %s (%s), %v", op.Status, op.Error, byHost(l))
	}
	if s := op.Steps[0]; s.To != "host1" &&
		(s.Status != cluster.StepWithdrawn || !strings.Contains(s.Reason, "host1 now")) {
		t.Errorf("the step of the migrated container is %+v", s)
	}
	again, err := hosts[1].Drain(ctx, "host1", api.PlanRequest{Save: true})
	agenttest.Must(t, err)
	gone, err := hosts[1].ActOnPlan(ctx, again.ID, "reject")
	agenttest.Must(t, err)
	if gone.Status != cluster.OpAborted || gone.Steps[0].Status != cluster.StepWithdrawn {
		t.Errorf("the rejected plan is %+v", gone)
	}
	_, err = hosts[1].ActOnPlan(ctx, again.ID, "approve")
	agenttest.WantError(t, err, api.CodeConflict)
	_, err = hosts[1].ActOnPlan(ctx, "none", "stop")
	agenttest.WantError(t, err, api.CodeNotFound)
}

func TestSavedPlanIgnoresALaterContainerWithTheSameCTID(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	h := hosts[0]
	old := h.RunHere("old", nil)
	saved, err := h.Drain(t.Context(), "host1", api.PlanRequest{Save: true})
	agenttest.Must(t, err)
	h.Act("old", "destroy", api.ActionRequest{Now: true, Force: true})
	spec := cluster.Spec{Name: "other", Template: "tiny", Limits: old.Limits}
	_, err = h.Create(t.Context(), api.CreateRequest{ID: old.ID, Spec: spec, Host: "host1"})
	agenttest.Must(t, err)
	_, err = h.ActOnPlan(t.Context(), saved.ID, "approve")
	agenttest.Must(t, err)
	if op := h.Finished(saved.ID); op.Steps[0].Status != cluster.StepWithdrawn || op.Status != cluster.OpDone {
		t.Errorf("the drain is %s, with the steps %+v", op.Status, op.Steps)
	}
}

func TestPartialDrain(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	ctx := t.Context()
	big, err := hosts[0].Create(ctx,
		api.CreateRequest{
			Spec: cluster.Spec{Name: "big", Template: "tiny", Limits: cluster.Limits{RAM: 600 << 20}}, Host: "host1",
			Start: true,
		})
	agenttest.Must(t, err)
	for name, host := range map[string]string{"small": "host1", "other": "host2"} {
		ram := map[string]int64{"small": 64 << 20, "other": 700 << 20}[name]
		_, err = hosts[0].Create(ctx,
			api.CreateRequest{
				Spec: cluster.Spec{Name: name, Template: "tiny", Limits: cluster.Limits{RAM: ram}}, Host: host,
				Start: true,
			})
		agenttest.Must(t, err)
	}
	_, err = hosts[0].Drain(ctx, "host1", api.PlanRequest{})
	agenttest.WantError(t, err, api.CodeNoFit)
	if !strings.Contains(err.Error(), "big") {
		t.Errorf("the refusal does not say what stays: %v", err)
	}
	op, err := hosts[0].Drain(ctx, "host1", api.PlanRequest{Partial: true})
	agenttest.Must(t, err)
	op = hosts[0].Finished(op.ID)
	if op.Status != cluster.OpDone || !strings.Contains(op.Error, "big stays") {
		t.Errorf("the partial drain is %s: %s", op.Status, op.Error)
	}
	if c, err := hosts[0].Container(ctx, "big"); err != nil || c.Host != big.Host {
		t.Errorf("the unmigratable container is on %s, %v", c.Host, err)
	}
	if c, err := hosts[0].Container(ctx, "small"); err != nil || c.Host != "host2" || len(c.History) != 1 ||
		c.History[0].Why == "" {
		t.Errorf("the migrated container is on %s with history %v, %v", c.Host, c.History, err)
	}
}

func TestNewHostIsFilledAutomatically(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	ctx := t.Context()
	for i := range 6 {
		hosts[0].Run(fmt.Sprintf("web%d", i), 128<<20)
	}
	_, err := hosts[0].UpdateSettings(ctx,
		api.Settings{Automation: cluster.Automation{Rebalance: true, HoldMS: 1, CoolDownMS: 1}})
	agenttest.Must(t, err)
	_, err = l.AddHost("host3").Join(ctx,
		api.JoinRequest{Address: hosts[0].Config.Advertise, Token: hosts[0].JoinToken(time.Hour)})
	agenttest.Must(t, err)
	agenttest.Eventually(t, "the new host has a third", func() error {
		if on := byHost(l); on["host3"] != 2 {
			return fmt.Errorf("it has %v", on)
		}
		return nil
	})
	agenttest.Eventually(t, "no other container migrates", func() error {
		starts := 0
		for _, h := range l.Hosts {
			starts += h.Engine.StartCount()
		}
		if starts != 8 { // the fake counts each migration as a start, shortly after the commit
			return fmt.Errorf("containers were started %d times, want the six and two migrations", starts)
		}
		return nil
	})
	_, err = hosts[0].UpdateSettings(ctx,
		api.Settings{Automation: cluster.Automation{Rebalance: true, Consolidate: true}})
	if err == nil {
		t.Error("a cluster that both spreads and gathers was accepted")
	}
}

func TestFreedHostIsParkedAndWoken(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t}
	calls := installHook(l)
	l.Grow(4)
	hosts, ctx := l.Hosts, t.Context()
	for i := range 4 {
		_, err := hosts[0].Create(ctx,
			api.CreateRequest{
				Spec: cluster.Spec{
					Name: fmt.Sprintf("web%d", i), Template: "tiny", Limits: cluster.Limits{RAM: 128 << 20},
				}, Host: fmt.Sprintf("host%d", i+1), Start: true,
			})
		agenttest.Must(t, err)
	}
	for _, h := range hosts {
		_, err := hosts[0].SetHost(ctx, h.Config.Name,
			api.HostSetRequest{
				Power:  &cluster.Power{Method: cluster.PowerCommand, Hook: "switch"},
				Labels: map[string]string{"rack": "7"},
			})
		agenttest.Must(t, err)
	}
	_, err := hosts[0].UpdateSettings(ctx,
		api.Settings{Automation: cluster.Automation{
			Consolidate: true, Park: true, HoldMS: 1, CoolDownMS: 1, IdleMS: 1, Spare: 1,
		}})
	agenttest.Must(t, err)
	var parked string
	agenttest.Eventually(t, "one of four is parked, three stay for the quorum", func() error {
		hs, err := hosts[0].Hosts(ctx)
		n := 0
		for _, h := range hs {
			if h.State == cluster.HostParked {
				n++
				parked = h.Name
			}
			if h.State == cluster.HostParked && (h.Voter || h.Labels["rack"] != "7") {
				return fmt.Errorf("it is %+v", h)
			}
		}
		if err == nil && n != 1 {
			err = fmt.Errorf("%d are parked; the hook was called with %q", n, calls())
		}
		return err
	})
	if !strings.Contains(calls(), "park "+parked) {
		t.Errorf("the hook was called with %q", calls())
	}
	// The host is woken when free capacity falls below the reserve.
	for i := range 3 {
		_, err := hosts[0].Create(ctx,
			api.CreateRequest{
				Spec: cluster.Spec{
					Name: fmt.Sprintf("late%d", i), Template: "tiny", Limits: cluster.Limits{RAM: 800 << 20},
				}, WaitForCapacity: true, Start: true,
			})
		agenttest.Must(t, err)
	}
	agenttest.Eventually(t, "it is woken and takes what waits", func() error {
		cs, err := hosts[0].Containers(ctx)
		for _, c := range cs {
			if c.State != cluster.Running {
				err = errors.Join(err, fmt.Errorf("%s is %s on %q: %s", c.Name, c.State, c.Host, c.Detail))
			}
		}
		return err
	})
	if !strings.Contains(calls(), "wake "+parked) {
		t.Errorf("the hook was called with %q", calls())
	}
}

// Automation wakes a host that draws less power, fills it, parks the freed host, and then has nothing left to do.
func TestCheaperHostIsWokenAndFilled(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t}
	calls := installHook(l)
	l.Grow(4)
	h, ctx := l.Hosts[0], t.Context()
	for _, name := range []string{"web0", "web1"} {
		_, err := h.Create(ctx,
			api.CreateRequest{
				Spec: cluster.Spec{Name: name, Template: "tiny", Limits: cluster.Limits{RAM: 128 << 20}}, Host: "host2",
				Start: true,
			})
		agenttest.Must(t, err)
	}
	hook := &cluster.Power{Method: cluster.PowerCommand, Hook: "switch"}
	for name, req := range map[string]api.HostSetRequest{
		"host1": {Watts: new(int64(400))}, "host2": {Watts: new(int64(400)), Power: hook},
		"host3": {Watts: new(int64(400))}, "host4": {Watts: new(int64(100)), Power: hook},
	} {
		got, err := h.SetHost(ctx, name, req)
		if err != nil || got.Watts != *req.Watts {
			t.Fatalf("%s draws %d W: %v", name, got.Watts, err)
		}
	}
	if _, err := h.SetHost(ctx, "host1", api.HostSetRequest{Watts: new(int64(-1))}); err == nil {
		t.Error("a negative power draw was accepted")
	}
	waitUntilParked := func(name string) {
		agenttest.Eventually(t, name+" is parked", func() error {
			hs, err := h.Hosts(ctx)
			for _, host := range hs {
				if host.Name == name && host.State != cluster.HostParked {
					return fmt.Errorf("it is %s; the hook was called with %q", host.State, calls())
				}
			}
			return err
		})
	}
	_, err := h.Power(ctx, "host4", false)
	agenttest.Must(t, err)
	waitUntilParked("host4")
	if op, err := h.Consolidate(ctx, api.PlanRequest{DryRun: true}); err != nil || len(op.Steps) > 0 {
		t.Fatalf("without --park the plan is %+v, %v", op.Steps, err)
	}
	if op, err := h.Consolidate(ctx, api.PlanRequest{DryRun: true, Park: true}); err != nil ||
		!strings.Contains(op.Why, "100 W instead of 400 W; it first wakes host4") {
		t.Fatalf("with --park the plan is %q, %v", op.Why, err)
	}
	_, err = h.UpdateSettings(ctx,
		api.Settings{Automation: cluster.Automation{
			Consolidate: true, Park: true, HoldMS: 1, CoolDownMS: 1, IdleMS: 1, RestMS: 1, Spare: 1,
		}})
	agenttest.Must(t, err)
	waitUntilParked("host2")
	if on := byHost(l); on["host4"] != 2 {
		t.Errorf("the hosts have %v", on)
	}
	if op, err := h.Consolidate(ctx, api.PlanRequest{DryRun: true, Park: true}); err != nil || len(op.Steps) > 0 {
		t.Errorf("a second plan is %+v, %v", op.Steps, err)
	}
	// A new leader may repeat a call.
	if got := slices.Compact(strings.Split(calls(), "\n")); !slices.Equal(got,
		[]string{"park host4", "wake host4", "park host2", ""}) {
		t.Errorf("the hook was called with %q", got)
	}
}

// Automation frees several small hosts in exchange for a large one, although no single host can be freed.
func TestSmallHostsAreExchangedForLargeOne(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 3)
	h, ctx := hosts[0], t.Context()
	for _, name := range []string{"host1", "host2"} {
		_, err := h.SetHost(ctx, name, api.HostSetRequest{Reserve: &cluster.Resources{RAM: 600 << 20}})
		agenttest.Must(t, err)
		_, err = h.Create(ctx, api.CreateRequest{
			Spec: cluster.Spec{Name: "on-" + name, Template: "tiny", Limits: cluster.Limits{RAM: 300 << 20}},
			Host: name, Start: true,
		})
		agenttest.Must(t, err)
	}
	_, err := h.UpdateSettings(ctx,
		api.Settings{Automation: cluster.Automation{Consolidate: true, HoldMS: 1, CoolDownMS: 1, RestMS: 1}})
	agenttest.Must(t, err)
	agenttest.Eventually(t, "the large host has both containers", func() error {
		if on := byHost(l); on["host3"] != 2 {
			return fmt.Errorf("the hosts have %v", on)
		}
		return nil
	})
}

func TestMaintenance(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t, RealTiming: true}
	calls := installHook(l)
	l.Grow(3)
	hosts, ctx := l.Hosts, t.Context()
	for i := range 6 {
		hosts[0].Run(fmt.Sprintf("web%d", i), 64<<20)
	}
	before := map[string]string{}
	cs, err := hosts[0].Containers(ctx)
	agenttest.Must(t, err)
	for _, c := range cs {
		before[c.Name] = c.Host
	}
	op, err := hosts[0].Maintain(ctx, api.PlanRequest{Hosts: []string{"host2", "host3"}, Hook: "switch"})
	agenttest.Must(t, err)
	_, err = hosts[0].Consolidate(ctx, api.PlanRequest{})
	if err == nil || !strings.Contains(err.Error(), op.ID) {
		t.Errorf("a second concurrent plan: %v", err)
	}
	if op = hosts[0].Finished(op.ID); op.Status != cluster.OpDone {
		t.Fatalf("the maintenance is %s: %s", op.Status, op.Error)
	}
	if got := calls(); got != "maintain host2\nmaintain host3\n" {
		t.Errorf("the hook was called with %q", got)
	}
	cs, err = hosts[0].Containers(ctx)
	agenttest.Must(t, err)
	for _, c := range cs {
		if c.Host != before[c.Name] || c.State != cluster.Running {
			t.Errorf("%s is %s on %s, was on %s", c.Name, c.State, c.Host, before[c.Name])
		}
	}
	hs, err := hosts[0].Hosts(ctx)
	agenttest.Must(t, err)
	for _, h := range hs {
		if h.State != cluster.HostActive {
			t.Errorf("%s is %s", h.Name, h.State)
		}
	}
	_, err = hosts[0].Maintain(ctx, api.PlanRequest{Hosts: []string{"host1"}, Hook: "../evil"})
	if err == nil {
		t.Error("a hook outside the directory was accepted")
	}
	_, err = hosts[0].Maintain(ctx, api.PlanRequest{Hosts: []string{"host2"}, Hook: "swicth"})
	agenttest.WantError(t, err, api.CodeRefused, "cannot run hook swicth on host2")
}
