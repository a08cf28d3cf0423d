package leader_test

import (
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/server/confine"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// faultCluster returns hosts on which a network fault soon counts as lasting.
func faultCluster(t *testing.T, n int, onMigration func(*cluster.Operation) string) []*agenttest.Host {
	l := &agenttest.Cluster{T: t, Fault: 100 * time.Millisecond, OnMigration: onMigration}
	l.Grow(n)
	return l.Hosts
}

func waitForFault(h *agenttest.Host, exists bool) {
	h.T.Helper()
	agenttest.WaitUntil(h.T, "the leader knows the condition of the network", func() bool {
		return h.Cluster.Leader().Node().Store.State().Host(h.Config.Name).NetworkFault.Exists() == exists
	})
}

func TestNetworkFaultIsShownAndAvoided(t *testing.T) {
	t.Parallel()
	hosts := faultCluster(t, 2, nil)
	leader, h := hosts[0], hosts[1]
	c := h.RunWithData("web")
	tenant := leader.NewUser("bob", cluster.RoleOperator, cluster.DefaultProject)

	leader.Stop() // the only voter
	h.ReportNetwork(runtime.NetworkReport{Repairs: []runtime.NetworkDifference{{Object: "rule 9", Problem: "is gone"}}})
	h.BreakNetwork(c.ID)
	agenttest.WaitUntil(t, "doctor has the fault without a leader", func() bool {
		found, err := h.Doctor(t.Context())
		return err == nil && strings.Contains(found[len(found)-1].Found, "vzx7")
	})
	leader.Start()
	waitForFault(h, true)
	leader.WantEvent(cluster.TypeNetworkRestored, "rule 9 is gone")
	leader.WantEvent(cluster.TypeNetworkLost, "interface vzx7 is missing (its port is in use)")
	got := h.WaitForState("web", cluster.Running, 0)
	if !got.NetworkFaultOfHost || !strings.Contains(got.NetworkFault, "vzx7") {
		t.Errorf("the container is %+v", got)
	}
	for _, route := range []api.Route{api.RouteStatus, api.RouteContainers, api.RouteList} {
		text := leader.As(tenant).Want(http.StatusOK, route, "")
		if !strings.Contains(text, confine.HostNetworkFault) || strings.Contains(text, "vzx7") {
			t.Errorf("%s shows the user of a project %s", route, text)
		}
	}

	leader.RunOn("host1", "large", 512<<20)
	if got := leader.Run("first", 64<<20); got.Host != "host1" {
		t.Errorf("a new container is on %s, which has a fault", got.Host)
	}
	leader.BreakNetwork()
	waitForFault(leader, true)
	leader.RunOn("host2", "second", 64<<20) // no host is better

	h.Stop()
	h.Start() // the next agent finds no fault
	waitForFault(h, false)
	if got := h.WaitForState("web", cluster.Running, 0); got.NetworkFault != "" || got.Host != "host2" {
		t.Errorf("after the fault, the container is %+v", got)
	}
}

func TestContainersAreMovedByHandAfterANetworkFault(t *testing.T) {
	t.Parallel()
	hosts := faultCluster(t, 2, nil)
	healthy := hosts[0]
	broken := hosts[1]
	web := broken.RunWithData("web")
	db := broken.RunWithData("db")
	broken.BreakNetwork(web.ID, db.ID)
	waitForFault(broken, true)
	wantMoved := func(name string) {
		t.Helper()
		if c := healthy.WaitForState(name, cluster.Running, 0); c.Host != "host1" || c.NetworkFault != "" {
			t.Errorf("%s is on %s with the fault %q", name, c.Host, c.NetworkFault)
		}
	}

	op, err := healthy.Migrate(t.Context(), "db", api.MigrateRequest{})
	agenttest.Must(t, err)
	healthy.Finished(op.ID)
	wantMoved("db")

	op, err = healthy.Drain(t.Context(), "host2", api.PlanRequest{})
	agenttest.Must(t, err)
	healthy.Finished(op.ID)
	wantMoved("web")
}

func TestNetworkFaultMigratesOnlyToAHealthyHost(t *testing.T) {
	t.Parallel()
	hosts := faultCluster(t, 2, nil)
	r := hosts[1].Replicate("web", time.Hour)
	unaffected := hosts[1].Replicate("db", time.Hour)
	r.Standby.BreakNetwork()
	waitForFault(r.Standby, true)
	r.Owner.BreakNetwork(r.ID)
	r.Owner.WantEvent(cluster.TypeFailoverBlocked, "no other host is healthy")

	r.Standby.ReportNetwork(runtime.NetworkReport{})
	r.Owner.WantEvent(cluster.TypeMigrationStarted, "from host2 to host1", cluster.LeftNetworkFault)
	r.WaitFor("it has migrated", func(c *cluster.Container) bool { return c.Host == "host1" && c.Operation == "" })

	// The fault follows the container.
	r.Owner.ReportNetwork(runtime.NetworkReport{})
	r.Standby.BreakNetwork(r.ID)
	r.Owner.WantEvent(cluster.TypeFailoverBlocked, "recently left")
	if c := unaffected.Record(); c.Host != "host2" {
		t.Errorf("a container that the fault does not affect is on %s", c.Host)
	}
}

func TestNetworkFaultFailsOverUnderANewLeader(t *testing.T) {
	t.Parallel()
	elected := make(chan struct{})
	release := sync.OnceFunc(func() { close(elected) })
	defer release()
	hosts := faultCluster(t, 3, func(*cluster.Operation) string {
		<-elected
		return "the dump failed"
	})
	hosts[0].WaitForThreeVoters()
	r := hosts[1].Replicate("web", time.Hour)
	r.Write("last")
	r.Owner.BreakNetwork(r.ID)
	r.WaitFor("it migrates", func(c *cluster.Container) bool { return c.Operation != "" })
	agenttest.Eventually(t, "the leader changes", func() error {
		return r.Owner.Cluster.Leader().Node().Store.Raft.StepDown()
	})
	release()

	r = r.WaitForTakeover()
	r.WantText(r.Images(r.Owner), "last")
	r.Owner.WantEvent(cluster.TypeFailoverDone, cluster.LeftNetworkFault, "no writes stayed behind")
}

func TestNetworkFaultMovesNothingWithoutALastSync(t *testing.T) {
	t.Parallel()
	r := faultCluster(t, 2, func(*cluster.Operation) string { return "the dump failed" })[1].Replicate("web", time.Hour)
	repair := r.Jam()
	r.Write("last")
	r.Owner.BreakNetwork(r.ID)
	r.Owner.WantEvent(cluster.TypeFailoverBlocked, "its last sync failed", "near-live migration: the dump failed")

	repair()
	r = r.WaitForTakeover()
	r.WantText(r.Images(r.Owner), "last")
}
