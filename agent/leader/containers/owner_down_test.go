package containers

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestErrOwnerDown(t *testing.T) {
	for _, tc := range []struct {
		desired cluster.Desired
		ready   bool
		want    string
	}{
		{cluster.WantRunning, true, "fails over to its standby on h2"},
		{cluster.WantRunning, false, "takes effect when h1 is back"},
		{cluster.WantStopped, true, "takes effect when h1 is back"},
	} {
		c := &cluster.Container{
			Status: cluster.Status{Host: "h1", Desired: tc.desired}, Spec: cluster.Spec{RPOMS: 1000},
			HA: cluster.HA{Standby: "h2", Ready: tc.ready},
		}
		if err := errOwnerDown(c); !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}
