package oomscore

import (
	"os/exec"
	"slices"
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

func threeProcesses(t *testing.T) (pids []int) {
	t.Helper()
	for range 3 {
		cmd := exec.CommandContext(t.Context(), "sleep", "600")
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Wait() })
		pids = append(pids, cmd.Process.Pid)
	}
	return pids
}

func score(pid int) int {
	n, _ := scoreOf(pid)
	return n
}

func TestOnlyMembersAreChanged(t *testing.T) {
	pids := threeProcesses(t)
	if score(pids[0]) == 1000 {
		t.Skip("this process has the highest score already")
	}

	c := Container{Init: pids[0], PIDs: func() ([]int, error) { return pids[:2], nil }}
	if err := c.raise(pids, 1000); err != nil {
		t.Fatal(err)
	}
	for i, role := range []string{"init", "worker", "process of the host"} {
		if raised := score(pids[i]) == 1000; raised != (role == "worker") {
			t.Errorf("the score of the %s was raised: %t", role, raised)
		}
	}
}

// A level shifts all scores alike, also that of a service which starts later, and level 0 restores them.
func TestLevels(t *testing.T) {
	pids := threeProcesses(t)
	if score(pids[0]) != 0 {
		t.Skip("this process has a score already")
	}
	members := pids[:2]
	c := Container{Init: pids[0], PIDs: func() ([]int, error) { return slices.Clone(members), nil }}
	want := func(err error, scores ...int) {
		t.Helper()
		if got := []int{score(pids[0]), score(pids[1]), score(pids[2])}; err != nil || !slices.Equal(got, scores) {
			t.Fatalf("the scores are %v, want %v: %v", got, scores, err)
		}
	}

	want(c.raise(members, 200), 0, 200, 0)
	want(c.SetLevel(8), 776, 976, 0)
	members = pids
	want(c.ProtectInit(), 776, 976, 777)
	want(c.SetLevel(2), 194, 394, 195)
	want(c.SetLevel(0), 0, 200, 1)
}
