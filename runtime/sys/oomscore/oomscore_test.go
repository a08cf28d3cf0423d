package oomscore

import (
	"os/exec"
	"slices"
	"syscall"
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

// The offset of an earlier agent is removed, and a score that a process has chosen stays.
func TestScoresOfProcessesStay(t *testing.T) {
	pids := threeProcesses(t)
	if score(pids[0]) != 0 {
		t.Skip("this process has a score already")
	}
	c := Container{Init: pids[0], PIDs: func() ([]int, error) { return slices.Clone(pids), nil }}
	for i, n := range []int{194, 394, 1000} {
		if err := c.change(pids[i:i+1], func(int) int { return n }); err != nil {
			t.Fatal(err)
		}
	}
	for range 2 {
		err := c.ProtectInit()
		got := []int{score(pids[0]), score(pids[1]), score(pids[2])}
		if err != nil || !slices.Equal(got, []int{0, 200, 806}) {
			t.Fatalf("the scores are %v: %v", got, err)
		}
	}
}

func TestInitIsTheLastVictim(t *testing.T) {
	pids := threeProcesses(t)
	c := Container{Init: pids[0], RAM: 1 << 30, PIDs: func() ([]int, error) { return pids, nil }}
	if score(pids[0]) != 0 {
		t.Skip("this process has a score already")
	}
	if err := c.change([]int{pids[0], pids[2]}, func(int) int { return 500 }); err != nil {
		t.Fatal(err)
	}
	for _, want := range []int{pids[2], pids[1], pids[0]} {
		victim, err := c.Victim()
		if err != nil || victim.PID != want || victim.IsInit != (want == c.Init) {
			t.Fatalf("the victim among %v is %+v, want %d: %v", pids, victim, want, err)
		}
		if err := syscall.Kill(want, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
	}
}
