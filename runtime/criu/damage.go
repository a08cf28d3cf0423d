package criu

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"time"
)

// parasite is the name of the mapping in which CRIU runs code inside a process that it dumps.
const parasite = "/memfd:CRIUMFD"

// damaged reports whether an interrupted dump has killed one of the processes or left its parasite in one. If no
// parasite is left, it also repairs their sockets.
func (c *Criu) damaged(before []int, pids func() ([]int, error)) bool {
	now, err := pids()
	if err != nil || c.Infected(now) {
		return true
	}
	repairSockets(now)
	return slices.ContainsFunc(before, func(pid int) bool { return !slices.Contains(now, pid) })
}

// damageDelay is how long a process may take to crash from the registers that a killed CRIU has left it with.
const damageDelay = 500 * time.Millisecond

// damagedSoon polls damaged for damageDelay. CRIU thaws the processes that it dumps, so one that was running the
// parasite crashes shortly afterwards.
func (c *Criu) damagedSoon(before []int, pids func() ([]int, error)) bool {
	for end := time.Now().Add(damageDelay); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if c.damaged(before, pids) {
			return true
		}
	}
	return false
}

// Infected implements runtime.Checkpointer.
func (*Criu) Infected(pids []int) bool {
	for _, pid := range pids {
		maps, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", pid))
		if err == nil && bytes.Contains(maps, []byte(parasite)) {
			return true
		}
	}
	return false
}
