package criu

import (
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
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
		for m := range proc.Mappings(pid) {
			if strings.Contains(m.Name, parasite) {
				return true
			}
		}
	}
	return false
}

// repairSockets takes TCP sockets out of the TCP_REPAIR mode in which an interrupted dump left them. In that mode
// nothing is sent and reads fail. A process that has already tried to read has still lost its connection.
func repairSockets(pids []int) {
	for _, pid := range pids {
		fds, _ := proc.Descriptors(pid) // it may have exited
		for _, f := range fds {
			if strings.HasPrefix(f.Target, "socket:") {
				repairSocket(pid, f.FD)
			}
		}
	}
}

func repairSocket(pid, n int) {
	fd, err := proc.Dup(pid, n)
	if err != nil {
		return // it has been closed
	}
	defer unix.Close(fd)
	if proto, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PROTOCOL); err != nil ||
		proto != unix.IPPROTO_TCP {
		return
	}
	if on, err := unix.GetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_REPAIR); err == nil && on != 0 {
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_REPAIR, unix.TCP_REPAIR_OFF)
	}
}
