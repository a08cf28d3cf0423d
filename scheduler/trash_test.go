package scheduler

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

func trashed(id int, host string, disk float64) cluster.Container {
	c := ct(id, "old", host, res(1, 4, disk))
	c.State = cluster.Stopped
	c.Desired = cluster.WantStopped
	c.Trashed = time.Unix(1, 0)
	return c
}

// A host that is over its reservations has negative free memory, so not even a container that needs none fits there.
func TestTrashNeedsNoFailoverCapacity(t *testing.T) {
	s := snapshot(three[:2], ct(101, "a", "host1", res(1, 9, 1)), trashed(102, "host2", 1))
	if loss, moves := WhatIf(s, "host2"); loss.Protects != 0 || len(loss.Unplaced) != 0 || len(moves) != 0 {
		t.Errorf("%s: %v", loss, moves)
	}

	s = snapshot(three[:2], trashed(101, "host1", 60), trashed(102, "host2", 60))
	m, _ := s.model()
	if lost := newSurvival(m).lost; !slices.Equal(lost, []int{0, 0}) {
		t.Errorf("the losses of the hosts leave %v containers without a target", lost)
	}
}

func TestConsolidateLeavesTheTrash(t *testing.T) {
	// The trash of host3 fits neither on host1, which is over its reservations, nor on the disk of host2.
	s := snapshot(three, ct(101, "a", "host1", res(1, 9, 1)), ct(102, "b", "host2", res(1, 2, 60)),
		ct(103, "c", "host3", res(1, 1, 1)), trashed(104, "host3", 60))
	plan := Consolidate(s, 0)
	if len(plan.Moves) != 1 || plan.Moves[0].Container != 103 || !slices.Equal(plan.Freed, []string{"host3"}) {
		t.Errorf("%s: %v", plan.Why, plan.Moves)
	}
	if !strings.Contains(plan.Why, "in the trash stay on host3") {
		t.Errorf("the plan does not say what keeps host3 from being parked: %s", plan.Why)
	}

	// The disk space of the trash is not free.
	s = snapshot(three[:2], ct(101, "a", "host1", res(1, 1, 30)), ct(102, "b", "host2", res(1, 1, 30)),
		trashed(103, "host1", 50), trashed(104, "host2", 50))
	if plan := Consolidate(s, 0); !plan.Empty() {
		t.Errorf("%s: %v", plan.Why, plan.Moves)
	}
}
