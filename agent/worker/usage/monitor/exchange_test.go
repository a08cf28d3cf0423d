package monitor_test

import (
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// sample has a host sample its containers once a minute over a period that began at a time, and returns its end.
func sample(h *agenttest.Host, at time.Time, lasts time.Duration) time.Time {
	for end := at.Add(lasts); at.Before(end); at = at.Add(time.Minute) {
		h.Node().Usage.Sample(h.T.Context(), at)
	}
	return at
}

func minutes(h *agenttest.Host, id int) int { return len(h.Node().Usage.Track(id).Hour) }

func TestHistorySurvivesFailover(t *testing.T) {
	t.Parallel()
	r := agenttest.NewPair(t)
	at := sample(r.Owner, time.Now(), 15*time.Minute)
	agenttest.WaitUntil(t, "the standby's host has the history", func() bool {
		at = sample(r.Owner, at, time.Minute)
		return minutes(r.Standby, r.ID) >= 14
	})
	at = sample(r.Standby, at, time.Hour) // longer than it keeps the track of a container that has left

	r.Owner.PowerOff()
	r = r.WaitForTakeover()
	sample(r.Owner, at, time.Minute)
	if track := r.Owner.Node().Usage.Track(r.ID); !track.Demand().Known() {
		t.Errorf("the new owner has no demand, and %d minutes of history", len(track.Hour))
	}
}

// The container has not run for a long time, and does not run on the host in the middle.
func TestHistoryFollowsContainerThatDoesNotRun(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 3)
	first := hosts[0]
	first.RunOn("host1", "web", 100<<20)
	first.WaitForState("web", cluster.Running, 0)
	at := sample(first, time.Now().Add(-2*time.Hour), 15*time.Minute)
	first.Act("web", "stop", api.ActionRequest{})
	c := first.WaitForState("web", cluster.Stopped, 0)
	sample(first, at, time.Since(at)-time.Minute)

	for _, to := range []string{"host2", "host3"} {
		op, err := first.Migrate(t.Context(), "web", api.MigrateRequest{To: to})
		agenttest.Must(t, err)
		first.Finished(op.ID)
		sample(first, time.Now(), time.Minute)
	}
	agenttest.WaitUntil(t, "the history has arrived", func() bool {
		sample(hosts[2], time.Now(), time.Minute)
		return minutes(hosts[2], c.ID) >= 14
	})
}
