package plans_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/scheduler"
)

// measure has every host sample its containers over a simulated period. The containers in burning use a whole core.
func measure(l *agenttest.Cluster, at *time.Time, lasts time.Duration, burning ...int) {
	l.T.Helper()
	const every = 15 * time.Second
	for end := at.Add(lasts); at.Before(end); {
		*at = at.Add(every)
		for _, h := range l.Hosts {
			m := h.Node()
			h.Engine.With(func(e *agenttest.Engine) {
				if e.CPU == nil {
					e.CPU = map[int]int64{}
				}
				for _, id := range burning {
					if c := m.Store.State().Container(id); c != nil && c.Host == h.Config.Name {
						e.CPU[id] += every.Microseconds()
					}
				}
			})
			m.Usage.Sample(l.T.Context(), *at)
			m.Usage.Report(l.T.Context(), *at)
		}
	}
}

// Measured usage reaches the current leader and guides placement and plans. Usage and its history follow a migrated
// container and survive an agent restart.
func TestMeasuredUsage(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 3)
	hosts[0].WaitForThreeVoters()
	var burning []int
	for i, host := range []string{"host1", "host1", "host2", "host2", "host3", "host3"} {
		c, err := hosts[0].Create(t.Context(), api.CreateRequest{
			Spec: cluster.Spec{
				Name: fmt.Sprint("ct", i), Template: "tiny", Limits: cluster.Limits{RAM: 100 << 20, MilliCPU: 1000},
			}, Host: host, Start: true,
		})
		agenttest.Must(t, err)
		if host == "host1" {
			burning = append(burning, c.ID)
		}
	}
	at := time.Now()
	measure(l, &at, 7*time.Minute, burning...)

	var one []api.Stats
	agenttest.Must(t, hosts[1].Call(t.Context(), api.RouteStats.Query(map[string][]string{"ct": {"ct1"}}), nil, &one))
	if len(one) != 1 || one[0].Name != "ct1" {
		t.Errorf("the stats of ct1 alone are %+v", one)
	}

	place, err := hosts[1].Place(t.Context(),
		api.CreateRequest{Spec: cluster.Spec{Template: "tiny", Limits: cluster.Limits{RAM: 100 << 20}}})
	agenttest.Must(t, err)
	if place.Host == "host1" || !strings.Contains(place.Hosts[0].Reason, "50% of its cores are busy") {
		t.Errorf("a new container goes to %s: %+v", place.Host, place.Hosts)
	}
	plan, err := hosts[1].Rebalance(t.Context(), api.PlanRequest{DryRun: true})
	agenttest.Must(t, err)
	if len(plan.Steps) == 0 || plan.Steps[0].From != "host1" || !strings.Contains(plan.Steps[0].Why, "busy") {
		t.Fatalf("the plan is %+v: %s", plan.Steps, plan.Error)
	}
	for _, v := range l.Leader().Automation().SteadySnapshot(cluster.Automation{}, at).Hosts {
		if v.Name == "host1" && (v.Use <= 0 || v.Use > 400) {
			t.Errorf("plans that nobody asked for count a burst of some minutes as %d", v.Use)
		}
	}
	before := map[int]api.UsageHistory{}
	for _, id := range burning {
		old, err := hosts[0].UsageHistory(t.Context(), fmt.Sprint(id))
		agenttest.Must(t, err)
		if n := len(old.Minutes); n < 6 || old.Minutes[n-1].MilliCPU != 1000 || old.Minutes[n-1].Pressure == nil ||
			old.Minutes[n-1].Pressure.IO != 50 {
			t.Errorf("the history of %d is %+v", id, old)
		}
		before[id] = old
	}

	op, err := hosts[0].Rebalance(t.Context(), api.PlanRequest{})
	agenttest.Must(t, err)
	step := op.Steps[0] // either container; it may differ from the dry run
	old := before[step.Container]
	agenttest.Eventually(t, "it is evened out", func() error {
		op, err := hosts[0].Operation(t.Context(), op.ID, 0)
		if err == nil && op.Status != cluster.OpDone {
			err = fmt.Errorf("the plan is %s: %s", op.Status, op.Error)
		}
		return err
	})
	again, err := hosts[0].Rebalance(t.Context(), api.PlanRequest{DryRun: true})
	agenttest.Must(t, err)
	if len(again.Steps) > 0 {
		t.Errorf("right after it there is to do %+v", again.Steps)
	}
	now, err := hosts[2].UsageHistory(t.Context(), step.Name)
	agenttest.Must(t, err)
	if now.Host != step.To || len(now.Minutes) < len(old.Minutes) || !now.Minutes[0].End.Equal(old.Minutes[0].End) {
		t.Errorf("after the migration its history is %+v, before it was %+v", now, old)
	}
	for _, h := range hosts {
		if h.Config.Name == now.Host {
			restart(h)
		}
	}
	agenttest.Eventually(t, "its history is there after the agent's restart", func() error {
		again, err := hosts[2].UsageHistory(t.Context(), step.Name)
		if err == nil && len(again.Minutes) < len(now.Minutes) {
			err = fmt.Errorf("%+v", again)
		}
		return err
	})

	next := l.Followers()[0]
	restart(l.Leader())
	agenttest.Eventually(t, "usage is reported to a leader again", func() error {
		measure(l, &at, 15*time.Second, burning...)
		all, err := next.Hosts(t.Context())
		if err != nil {
			return err
		}
		for _, h := range all {
			if h.Name == step.To && h.UsedCPU < 900 {
				err = fmt.Errorf("%s uses %d", h.Name, h.UsedCPU)
			}
		}
		return err
	})
}

// A container's usage history survives a night in which it is stopped.
func TestUsageSurvivesStop(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 1)
	ctx, h := t.Context(), hosts[0]
	c, err := h.Create(ctx,
		api.CreateRequest{
			Spec: cluster.Spec{Name: "web", Template: "tiny", Limits: cluster.Limits{RAM: 100 << 20}}, Start: true,
		})
	agenttest.Must(t, err)
	at := time.Now()
	measure(l, &at, 10*time.Minute, c.ID)
	_, err = h.Action(ctx, "web", "stop", api.ActionRequest{})
	agenttest.Must(t, err)
	measure(l, &at, 8*time.Hour)
	_, err = h.Action(ctx, "web", "start", api.ActionRequest{})
	agenttest.Must(t, err)
	measure(l, &at, 3*time.Minute)
	if use := scheduler.UseOf(l.Leader().Node().Usage.Track(c.ID)); use.Peak < 900 {
		t.Errorf("at peak times it uses %d", use.Peak)
	}
}

func restart(h *agenttest.Host) {
	h.T.Helper()
	h.Stop()
	h.Start()
}
