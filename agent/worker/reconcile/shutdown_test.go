package reconcile

import (
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestShutdownOrder(t *testing.T) {
	ct := func(id, order int) *cluster.Container {
		return &cluster.Container{ID: id, Spec: cluster.Spec{BootOrder: order}}
	}
	var got [][]int
	for _, group := range shutdownOrder([]*cluster.Container{ct(101, 5), ct(102, 0), ct(103, -1), ct(104, 0)}) {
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
