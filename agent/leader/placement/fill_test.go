package placement_test

import (
	"fmt"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/scheduler"
)

// The leader learns what hosts and containers use, and the figures follow a container that migrates or stops.
func TestReportedMemoryAndDisk(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	l, hosts := agenttest.NewCluster(t, 2)
	h := hosts[0]
	h.RunOn("host1", "web", 512*mib)
	web, err := h.Container(t.Context(), "web")
	agenttest.Must(t, err)
	want := func(host int, memory, disk scheduler.Fill) {
		t.Helper()
		agenttest.Eventually(t, "the use of a host", func() error {
			if v := l.Leader().Node().Services.Placement.Hosts()[host]; v.Memory != memory || v.Disk != disk {
				return fmt.Errorf("%s has memory %+v and disk %+v, want %+v and %+v",
					v.Name, v.Memory, v.Disk, memory, disk)
			}
			return nil
		})
	}

	l.SetUse(web.ID, 300*mib, 700*mib)
	want(0, scheduler.Fill{Size: 1 << 30, Used: 300 * mib}, scheduler.Fill{Size: 10 << 30, Used: 700 * mib})
	h.SetAvailable(600*mib, 2<<30)
	want(0, scheduler.Fill{Size: 600 * mib, Used: 300 * mib}, scheduler.Fill{Size: 2 << 30, Used: 700 * mib})
	h.SetAvailable(0, 0)

	op, err := h.Migrate(t.Context(), "web", api.MigrateRequest{To: "host2"})
	agenttest.Must(t, err)
	h.Finished(op.ID)
	want(0, scheduler.Fill{Size: 1 << 30}, scheduler.Fill{Size: 10 << 30})
	want(1, scheduler.Fill{Size: 1 << 30, Used: 300 * mib}, scheduler.Fill{Size: 10 << 30, Used: 700 * mib})

	h.Act("web", "stop", api.ActionRequest{})
	want(1, scheduler.Fill{Size: 1 << 30}, scheduler.Fill{Size: 10 << 30, Used: 700 * mib})
}
