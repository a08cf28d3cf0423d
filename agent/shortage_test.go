package agent_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/scheduler"
)

func TestShortHostIsReportedEverywhere(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t, Notify: 50 * time.Millisecond}
	l.Grow(1)
	ctx, h := t.Context(), l.Hosts[0]
	_, err := h.UpdateSettings(ctx, api.Settings{Policy: cluster.Policy{RAMPercent: 300}})
	agenttest.Must(t, err)
	hook := addWebhook(h, "nobody")
	metrics := scraper{l, h.NewUser("prometheus", cluster.RoleViewer, "")}
	web := h.Run("web", 1<<30)
	h.Run("db", 1<<30)

	const used = 960 << 20
	l.SetUse(web.ID, used, 0)
	node := h.Node()
	for _, bytes := range []int64{0, used} { // backdates the shortage
		report := peer.UsageReport{Memory: scheduler.Fill{Size: 1 << 30, Used: bytes}}
		node.Services.Placement.Usage.Record(node.Store.State(), "host1", report, time.Now().Add(-time.Minute))
	}
	agenttest.Eventually(t, "the status has the warning", func() error {
		st, err := h.Status(ctx)
		if err == nil && (len(st.Hosts[0].Shortages) != 1 || st.Hosts[0].UsedRAM != used) {
			err = fmt.Errorf("got %+v", st.Hosts[0])
		}
		return err
	})
	if n := hook.await("host1 is short of memory"); !strings.Contains(n.Text, "93% (960M of 1G) is in use") {
		t.Errorf("the notification is %+v", n)
	}
	metrics.want(used, "host_memory_used_bytes")
	metrics.want(1, "host_short", `resource="memory"`)
	ann := h.As(h.NewUser("ann", cluster.RoleAdmin, cluster.DefaultProject))
	if text := ann.Want(http.StatusOK, api.RouteStatus, ""); strings.Contains(text, "used_ram") {
		t.Errorf("the user of a project sees %s", text)
	}
	ann.Want(http.StatusForbidden, api.RouteSavings, "")

	l.SetUse(web.ID, used/2, 0)
	hook.await("Resolved: host1 is short of memory")
	metrics.want(0, "host_short")
}
