package reconcile_test

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

const stalledDB = "the private layer of db (101) in storage pool local"

// stallDisk stalls the disk of db until the returned function is called. With blocks, no stop returns meanwhile,
// whatever becomes of its context.
func stallDisk(t *testing.T, h *agenttest.Host, blocks bool) (recovered func()) {
	stall, end := context.WithCancel(t.Context())
	h.Engine.With(func(e *agenttest.Engine) {
		e.Stalled = 101
		e.Fault = func(_ context.Context, at string) error {
			if blocks && at == "stop" {
				<-stall.Done()
			}
			return nil
		}
	})
	return func() {
		h.Engine.With(func(e *agenttest.Engine) { e.Stalled = 0 })
		end()
	}
}

func TestStopNamesStalledDisk(t *testing.T) {
	t.Parallel()
	h := runDB(t, &agenttest.Cluster{T: t}, 1)
	stops := map[string]struct{ action, says string }{
		"db": {"stop", stalledDB}, "web": {"stop", stalledDB}, "mail": {"restart", stalledDB},
		"acme/shop": {"stop", "a disk of container 101 in storage pool local"},
	}
	h.As(h.NewUser("boss", cluster.RoleAdmin, "")).Want(http.StatusOK, api.RouteProjectCreate, `{"name": "acme"}`)
	for _, name := range []string{"web", "mail", "acme/shop"} {
		h.RunOn("host1", name, 32<<20)
	}
	recovered := stallDisk(t, h, true)
	results := map[string]<-chan error{}
	for name, stop := range stops {
		results[name] = inBackground(func() error {
			_, err := h.Action(t.Context(), name, stop.action, api.ActionRequest{Grace: api.Duration(time.Second)})
			return err
		})
	}
	for name, stop := range stops {
		if err := <-results[name]; err == nil || !strings.Contains(err.Error(), stop.says) ||
			strings.Contains(err.Error(), "is still") {
			t.Errorf("the %s of %s: %v", stop.action, name, err)
		}
	}
	recovered()
	h.WaitForState("db", cluster.Stopped, 0)
	h.WaitForState("web", cluster.Stopped, 0)
	h.WaitForState("mail", cluster.Running, 0)
}

func runDB(t *testing.T, l *agenttest.Cluster, hosts int) *agenttest.Host {
	t.Helper()
	l.Grow(hosts)
	l.Hosts[0].RunOn("host1", "db", 32<<20)
	return l.Hosts[0]
}

// The unmount returns at once if something else has the disk open.
func TestContainerIsNotStoppedWhileItsDiskIsWritten(t *testing.T) {
	t.Parallel()
	h := runDB(t, &agenttest.Cluster{T: t}, 1)
	h.RunOn("host1", "web", 32<<20)
	recovered := stallDisk(t, h, false)
	h.Act("web", "stop", api.ActionRequest{})
	if _, err := h.Action(t.Context(), "db", "stop", api.ActionRequest{}); err == nil ||
		!strings.Contains(err.Error(), stalledDB) {
		t.Errorf("the stop: %v", err)
	}
	recovered()
	h.WaitForState("db", cluster.Stopped, 0)
}

func TestDrainNamesStalledDisk(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t, SourceBlockers: func(int) []api.Blocker { return nil }}
	l.OnMigration = func(*cluster.Operation) string {
		<-t.Context().Done()
		return ""
	}
	h := runDB(t, l, 2)
	stallDisk(t, h, true)
	plan, err := h.Drain(t.Context(), "host1", api.PlanRequest{})
	agenttest.Must(t, err)
	if op := h.Finished(plan.ID); op.Status != cluster.OpFailed || !strings.Contains(op.Error, stalledDB) {
		t.Errorf("the drain is %s: %s", op.Status, op.Error)
	}
}

func TestDrainNamesDiskThatAStopWaitsFor(t *testing.T) {
	t.Parallel()
	h := runDB(t, &agenttest.Cluster{T: t}, 2)
	stallDisk(t, h, true)
	if _, err := h.Action(t.Context(), "db", "stop", api.ActionRequest{}); err == nil {
		t.Fatal("db has stopped")
	}
	_, err := h.Drain(t.Context(), "host1", api.PlanRequest{})
	if err == nil || !strings.Contains(err.Error(), stalledDB) {
		t.Errorf("the drain: %v", err)
	}
}
