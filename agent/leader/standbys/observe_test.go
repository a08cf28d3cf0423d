package standbys

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestPredictNeedsACopy(t *testing.T) {
	hosts := []*cluster.Host{{Name: "host1"}, {Name: "host2", Voter: true}}
	for want, lagMS := range map[string]*int64{api.FailsOver: new(int64(9000)), api.StaysDown: nil} {
		var c api.Container
		c.Host, c.Desired = "host1", cluster.WantRunning
		c.RPOMS, c.HA.Standby, c.HA.Ready, c.HA.Lagging, c.HA.LagMS = 5000, "host2", true, true, lagMS
		if got := predict(hosts, []api.Container{c}, "host1",
			func(string) bool { return true }).Outcomes[0]; got.What != want {
			t.Errorf("got %+v, want %s", got, want)
		}
	}
}
