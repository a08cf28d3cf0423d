package containers

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestOnlyAForcedStopOvertakesASuspend(t *testing.T) {
	var c cluster.Container
	c.Desired = cluster.WantSuspended
	c.State = cluster.Running
	for _, action := range []string{"restart", "stop"} {
		if new(Controller).checkAction(t.Context(), &c, action, api.ActionRequest{}) == nil {
			t.Errorf("a %s is accepted", action)
		}
	}
	if err := new(Controller).checkAction(t.Context(), &c, "stop", api.ActionRequest{Force: true}); err != nil {
		t.Error(err)
	}
}
