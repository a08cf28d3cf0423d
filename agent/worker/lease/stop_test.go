package lease_test

import (
	"errors"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

var errKernel = errors.New("the kernel refuses")

func TestLeaseWithoutAFenceExpiresOnlyAfterTheContainerIsCutOffAndFrozen(t *testing.T) {
	t.Parallel()
	for name, faults := range map[string]agenttest.FenceFaults{
		"disconnect fails": {Open: true, Restore: errKernel, Disconnect: errKernel},
		"freeze fails":     {Open: true, Restore: errKernel, Pause: errKernel},
	} {
		t.Run(name, func(t *testing.T) {
			if faults.Pause != nil {
				testenv.NeedLong(t)
			}
			t.Parallel()
			_, hosts := agenttest.NewLeaseCluster(t, 3)
			r := hosts[0].Replicate("web", time.Hour)
			engine := r.Owner.Engine
			r.Write("only in the last sync")
			engine.BreakFences(faults)
			agenttest.WaitUntil(t, "the other step is done", func() bool { return r.Paused() || !engine.Sends(r.ID) })
			was, _ := engine.Lease(r.ID)
			agenttest.WaitUntil(t, "the lease is still renewed", func() bool {
				now, _ := engine.Lease(r.ID)
				if now == 0 {
					t.Fatal("the lease was withdrawn")
				}
				return now > was+time.Second
			})

			engine.BreakFences(agenttest.FenceFaults{Open: true, Restore: errKernel})
			r = r.WaitForTakeover()
			r.WantText(r.Images(r.Owner), "only in the last sync")
			r.Owner.WantEvent(cluster.TypeNetworkLost, errKernel.Error())
			agenttest.WaitUntil(t, "the old copy is killed", func() bool { return !engine.Runs(r.ID) })
		})
	}
}

func TestContainerContinuesWhenItsFenceIsRestored(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	r := hosts[0].Replicate("web", time.Second)
	engine := r.Owner.Engine
	starts := engine.StartCount()
	engine.BreakFences(agenttest.FenceFaults{Open: true, Restore: errKernel})
	agenttest.WaitUntil(t, "the lease is withdrawn", func() bool {
		expiry, _ := engine.Lease(r.ID)
		return expiry == 0 && r.Paused()
	})
	if testenv.Long() {
		r.WaitFor("a failover begins", func(c *cluster.Container) bool { return c.HA.Failover.Pending() })
	}
	if engine.Sends(r.ID) || !r.Paused() {
		t.Fatal("the container is connected or thawed")
	}
	engine.BreakFences(agenttest.FenceFaults{})
	agenttest.WaitUntil(t, "it continues", func() bool { return !r.Paused() && engine.Sends(r.ID) })
	r.WaitFor("no failover is pending", func(c *cluster.Container) bool { return !c.HA.Failover.Pending() })
	r.Owner.WantEvent(cluster.TypeNetworkRestored)
	if engine.StartCount() != starts {
		t.Error("it was started again")
	}
}
