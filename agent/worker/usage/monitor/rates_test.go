package monitor

import (
	"slices"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

func TestRateLimitHits(t *testing.T) {
	limits := cluster.Limits{ReadRate: 100, WriteIOPS: 10, NetOut: 8 * 100}
	one := &cluster.Container{Spec: cluster.Spec{Limits: limits}}
	two := &cluster.Container{Spec: cluster.Spec{Limits: limits, NICs: []cluster.NIC{{Index: 1}}}}
	for _, r := range []struct {
		name string
		c    *cluster.Container
		used runtime.Usage // in three seconds
		want []string
	}{
		{"nothing", one, runtime.Usage{}, nil},
		{"a burst", one, runtime.Usage{Sent: 150, Read: 120, Writes: 9}, nil},
		{"no limit", one, runtime.Usage{Written: 1 << 30, Received: 1 << 30, Reads: 1 << 20}, nil},
		{
			"all the time", one,
			runtime.Usage{Sent: 290, Read: 300, Writes: 30},
			[]string{"read-rate", "write-iops", "net-out"},
		},
		{"the limit applies to each of two interfaces", two, runtime.Usage{Sent: 300}, nil},
	} {
		var met []string
		for _, rate := range ratesOf(r.c, r.used) {
			if rate.reached(0, 3*time.Second) {
				met = append(met, rate.name)
			}
		}
		if !slices.Equal(met, r.want) {
			t.Errorf("%s: %v is met, want %v", r.name, met, r.want)
		}
	}
}
