package replica_test

import (
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
)

func TestShutdownSendsALastSync(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	r := hosts[1].Replicate("web", time.Hour)
	r.Write("the last write")
	_, err := r.Owner.Shutdown(t.Context(), api.ShutdownRequest{How: "suspend"})
	agenttest.Must(t, err)
	copies := r.Copies()
	r.Owner.PowerOff()
	r.WantText(copies, "the last write")
}

func TestShutdownReportsAFailedLastSync(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	r := hosts[0].Replicate("web", time.Hour)
	r.Write("the last write")
	r.Standby.Stop()
	_, err := r.Owner.Shutdown(t.Context(), api.ShutdownRequest{How: "stop"})
	if err == nil || !strings.Contains(err.Error(), "last sync failed for web") || r.Owner.Engine.Runs(r.ID) {
		t.Fatalf("the shutdown returned %v, and the container runs: %t", err, r.Owner.Engine.Runs(r.ID))
	}
	r.Standby.Start()
	agenttest.Eventually(t, "another shutdown succeeds", func() error {
		_, err := r.Owner.Shutdown(t.Context(), api.ShutdownRequest{How: "stop"})
		return err
	})
	r.WantText(r.Copies(), "the last write")
}
