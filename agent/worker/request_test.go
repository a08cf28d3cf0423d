package worker

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestErrNotRunning(t *testing.T) {
	ha := cluster.HA{RPOMS: 1000}
	for c, fenced := range map[*cluster.Container]bool{
		nil: false,
		{Desired: cluster.WantRunning, State: cluster.Running, HA: ha}: true,
		{Desired: cluster.WantRunning, State: cluster.Failed, HA: ha}:  false,
		{Desired: cluster.WantStopped, State: cluster.Stopped, HA: ha}: false,
	} {
		if err := errNotRunning(101, c); strings.Contains(err.Error(), "fenced") != fenced {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
