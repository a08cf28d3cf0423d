package netfault

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

func TestEachContainerWaitsItsOwnTime(t *testing.T) {
	var tr tracker
	for _, step := range []struct {
		second            int64
		affected, overdue []int
		lasting           bool
	}{
		{0, []int{102}, nil, false},
		{29, []int{101, 102}, nil, false},
		{30, []int{101, 102}, []int{102}, true},
		{40, []int{101}, nil, true},
		{59, []int{101, 102}, []int{101}, true},
		{60, nil, nil, false},
		{61, []int{101}, nil, false},
	} {
		var faults []runtime.NetworkDifference
		for _, id := range step.affected {
			faults = append(faults, runtime.NetworkDifference{Object: fmt.Sprint(step.second), Containers: []int{id}})
		}
		now := time.Unix(step.second, 0)
		tr.observe(faults, now)
		got := tr.fault(now, 30*time.Second)
		want := cluster.NetworkFault{
			Reason: got.Reason, Containers: step.affected, Overdue: step.overdue, Lasting: step.lasting,
		}
		if !got.Equal(want) || got.Exists() != (faults != nil) {
			t.Errorf("after %d s: got %+v, want %+v", step.second, got, want)
		}
	}
}

func TestDescribeIsShortAndStable(t *testing.T) {
	var list []runtime.NetworkDifference
	for i := range 3000 {
		list = append(list, runtime.NetworkDifference{Object: fmt.Sprint("chain ", i), Problem: "is missing"})
	}
	list = append(list, runtime.NetworkDifference{Object: "table vz", Problem: "is missing", Containers: []int{101}})
	text := describe(list)
	rest := fmt.Sprintf("; and %d more", len(list)-strings.Count(text, "is missing"))
	if len(text) > cluster.MaxEventText || !strings.HasPrefix(text, "table vz") || !strings.HasSuffix(text, rest) {
		t.Errorf("got %q", text)
	}
	slices.Reverse(list)
	if other := describe(list); other != text {
		t.Errorf("another order gives %q", other)
	}
}
