package plans_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// countPlans returns the number of recorded plans.
func countPlans(h *agenttest.Host) (n int) {
	h.T.Helper()
	for _, op := range operations(h.T, h) {
		if op.IsPlan() {
			n++
		}
	}
	return n
}

// No automatic plan starts while automation is off, outside its window or not yet due. The clock is fake.
func TestAutomationRunsOnlyWhenEnabledAndDue(t *testing.T) {
	t.Parallel()
	for _, kind := range []cluster.OperationKind{cluster.OpRebalance, cluster.OpConsolidate} {
		t.Run(string(kind), func(t *testing.T) {
			l, hosts := agenttest.NewCluster(t, 2)
			ctx := t.Context()
			for i := range 5 {
				host := "host1"
				if kind == cluster.OpConsolidate && i == 0 {
					host = "host2"
				}
				_, err := hosts[0].Create(ctx,
					api.CreateRequest{
						Spec: cluster.Spec{
							Name: fmt.Sprintf("web%d", i), Template: "tiny", Limits: cluster.Limits{RAM: 100 << 20},
						}, Host: host, Start: true,
					})
				agenttest.Must(t, err)
			}
			noon := time.Date(2030, 1, 7, 12, 0, 0, 0, time.UTC)
			passes := func(what string, hours, begun int) {
				t.Helper()
				automation := l.Leader().Automation()
				for i := range hours + 1 {
					agenttest.Must(t, automation.Tick(ctx, noon.Add(time.Duration(i)*time.Hour)))
				}
				if n := countPlans(hosts[0]); n != begun {
					t.Errorf("%s %d plans have begun, want %d", what, n, begun)
				}
			}
			settings := func(a cluster.Automation) {
				t.Helper()
				_, err := hosts[0].UpdateSettings(ctx, api.Settings{Automation: a})
				agenttest.Must(t, err)
			}
			night, err := cluster.ParseWindow("22:00-23:00")
			agenttest.Must(t, err)
			on := cluster.Automation{
				Rebalance: kind == cluster.OpRebalance, Consolidate: kind == cluster.OpConsolidate, Spare: 1,
				HoldMS: 3 * 3600_000, RestMS: 1,
			}
			passes("off,", 48, 0)
			on.Window = night
			settings(on)
			passes("outside of the window,", 9, 0)
			on.Window = cluster.Window{}
			settings(on)
			passes("before its time,", 2, 0)
			passes("after its time,", 3, 1)
		})
	}
}
