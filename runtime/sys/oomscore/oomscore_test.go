package oomscore

import (
	"os/exec"
	"testing"
)

func TestScoresOutweighInit(t *testing.T) {
	const initSize = 14 << 20
	for ram := int64(32 << 20); ram <= 1<<40; ram *= 2 {
		low := lowest(initSize, ram)
		if int64(low)*ram/1000 <= initSize || low >= Service(ram) {
			t.Errorf("with %d MiB, the lowest score is %d and that of a service %d", ram>>20, low, Service(ram))
		}
		if ram >= 256<<20 && Service(ram) >= 100 {
			t.Errorf("with %d MiB, services are killed before user managers", ram>>20)
		}
	}
}

func TestOnlyMembersAreChanged(t *testing.T) {
	var pids []int
	for range 3 {
		cmd := exec.CommandContext(t.Context(), "sleep", "600")
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Wait() })
		pids = append(pids, cmd.Process.Pid)
	}
	if !isBelow(pids[0], 1000) {
		t.Skip("this process has the highest score already")
	}

	c := Container{Init: pids[0], PIDs: func() ([]int, error) { return pids[:2], nil }}
	if err := c.raise(pids, 1000); err != nil {
		t.Fatal(err)
	}
	for i, role := range []string{"init", "worker", "process of the host"} {
		if raised := !isBelow(pids[i], 1000); raised != (role == "worker") {
			t.Errorf("the score of the %s was raised: %t", role, raised)
		}
	}
}
