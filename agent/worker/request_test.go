package worker

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestErrNotRunning(t *testing.T) {
	ha := cluster.Spec{RPOMS: 1000}
	for c, fenced := range map[*cluster.Container]bool{
		nil: false,
		{Status: cluster.Status{Desired: cluster.WantRunning, State: cluster.Running}, Spec: ha}: true,
		{Status: cluster.Status{Desired: cluster.WantRunning, State: cluster.Failed}, Spec: ha}:  false,
		{Status: cluster.Status{Desired: cluster.WantStopped, State: cluster.Stopped}, Spec: ha}: false,
	} {
		if err := errNotRunning(101, c); strings.Contains(err.Error(), "fenced") != fenced {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
