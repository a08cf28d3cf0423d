package plans_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/scheduler/load"
)

// Users see the demand before they turn the setting on, and afterwards see it without the overcommit ratios.
func TestSavingsAreShownBeforeTheSettingIsOn(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	ctx, h := t.Context(), hosts[1]
	const limit = 900 << 20
	h.RunOn("host1", "web", limit)
	h.RunOn("host2", "db", limit)
	savings, err := h.Savings(ctx)
	agenttest.Must(t, err)
	if savings.ByDemand.Hosts != 2 || savings.Unmeasured != 2 {
		t.Errorf("without a history: %+v", savings)
	}

	at := time.Now()
	measure(l, &at, load.MinHistory+2*time.Minute)
	agenttest.Eventually(t, "the savings are predicted", func() error {
		measure(l, &at, 15*time.Second)
		want := api.Savings{ByLimits: api.Footprint{Hosts: 2}, ByDemand: api.Footprint{Hosts: 1}}
		if savings, err = h.Savings(ctx); err == nil && savings != want {
			err = fmt.Errorf("got %+v", savings)
		}
		return err
	})
	web, err := h.Container(ctx, "web")
	agenttest.Must(t, err)
	if !web.CountedDemand.Known() || web.Demand.Known() {
		t.Errorf("it has the demand %+v, and stores %+v", web.CountedDemand, web.Demand)
	}

	policy := cluster.Policy{ReserveByDemand: true, RAMPercent: 300, CPUPercent: 1000}
	_, err = h.UpdateSettings(ctx, api.Settings{Policy: policy})
	agenttest.Must(t, err)
	want := api.HostDemand{Reserved: web.CountedDemand, Limits: cluster.Demand{RAM: limit}}
	agenttest.Eventually(t, "its host reserves the demand", func() error {
		all, err := h.Hosts(ctx)
		if err == nil && *all[0].ByDemand != want {
			err = fmt.Errorf("got %+v, want %+v", all[0].ByDemand, want)
		}
		return err
	})
	ann := hosts[0].As(hosts[0].NewUser("ann", cluster.RoleAdmin, cluster.DefaultProject))
	text := ann.Want(http.StatusOK, api.RouteContainer.With("web"), "")
	if !strings.Contains(text, "counted_demand") || strings.Contains(text, "reserved_demand") {
		t.Errorf("the user of a project must see the demand, but not the ratios: %s", text)
	}
}
