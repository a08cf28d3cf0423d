package reconcile

import (
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestShutdownOrder(t *testing.T) {
	ct := func(id, order int, want cluster.Desired, host string) *cluster.Container {
		return &cluster.Container{
			ID: id, Spec: cluster.Spec{BootOrder: order}, Status: cluster.Status{Desired: want, Host: host},
		}
	}
	var got [][]int
	for _, group := range shutdownOrder([]*cluster.Container{
		ct(101, 5, cluster.WantRunning, "h"), ct(102, 0, cluster.WantRunning, "h"),
		ct(103, -1, cluster.WantRunning, "h"),
		ct(104, 0, cluster.WantRunning, "h"), ct(105, 0, cluster.WantStopped, "h"),
		ct(106, 0, cluster.WantRunning, "other"),
	}, "h") {
		var ids []int
		for _, c := range group {
			ids = append(ids, c.ID)
		}
		got = append(got, ids)
	}
	if want := [][]int{{103}, {102, 104}, {101}}; !slices.EqualFunc(got, want, slices.Equal[[]int]) {
		t.Errorf("the order is %v, want %v", got, want)
	}
}
