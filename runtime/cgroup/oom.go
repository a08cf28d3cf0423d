package cgroup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/oomdecoy"
	"github.com/vzcluster/vzcluster/runtime/sys/oomlog"
)

// These extended attributes of memory cgroups hold numbers. They outlive the agent, and end with the cgroup.
const (
	agentKills  = "trusted.vzcluster.kills"  // of a container: the calls of Kill
	loggedKills = "trusted.vzcluster.logged" // of a container: the calls of CountLoggedKill
	logPosition = "trusted.vzcluster.log"    // of the parent: the next message of the kernel's log
)

// attribute returns 0 for a missing one.
func attribute(dir, name string) int64 {
	var buf [32]byte
	size, _ := unix.Getxattr(dir, name, buf[:])
	n, _ := strconv.ParseInt(string(buf[:max(size, 0)]), 10, 64)
	return n
}

func setAttribute(dir, name string, n int64) error {
	return os.NewSyscallError("setxattr", unix.Setxattr(dir, name, []byte(number(n)), 0))
}

// oomKills returns the kills in a container, given those that its cgroups have counted.
func oomKills(dir string, counted int64) int64 {
	return max(counted, attribute(dir, loggedKills)) + attribute(dir, agentKills)
}

// OnOOM calls free whenever the containers together or the machine have run out of memory, until ctx is done. The
// kernel waits for up to six seconds, and kills a process of its own choice only then or if free returns false.
func (m *Manager) OnOOM(ctx context.Context, free func() bool) error {
	if err := m.createParent(); err != nil {
		return err
	}
	dir := m.memory.at(m.parent, "decoys")
	if err := os.Mkdir(dir, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	defer os.Remove(dir)
	trap := oomdecoy.Trap{
		Enter: func(pid int) error { return enter(dir, pid) },
		Kills: func() int64 { return keyOrZero(dir, m.memory.kills, "oom_kill") },
		Free:  free,
	}
	return trap.Run(ctx)
}

func enter(dir string, pid int) error {
	return os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte(strconv.Itoa(pid)), 0)
}

// exitTime is how long Kill waits for an exit. It waits as long again after a thaw.
const exitTime = 400 * time.Millisecond

// Kill kills a process of a container, also a frozen one, and counts that as an OOM kill. It calls announce before
// the count rises, and waits a moment for the exit. Do not call it concurrently.
func (m *Manager) Kill(id, pid int, announce func()) error {
	pidfd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return os.NewSyscallError("pidfd_open", err)
	}
	defer unix.Close(pidfd)
	pids, err := m.PIDs(id) // proves that no process of the host had reused the pid
	if err != nil {
		return err
	}
	if !slices.Contains(pids, pid) {
		return fmt.Errorf("process %d of container %d: %w", pid, id, unix.ESRCH)
	}

	announce()
	dir := m.memory.at(m.Path(id), "")
	_ = setAttribute(dir, agentKills, attribute(dir, agentKills)+1) // the kill matters more than its count
	if err := unix.PidfdSendSignal(pidfd, unix.SIGKILL, nil, 0); err != nil {
		return os.NewSyscallError("pidfd_send_signal", err)
	}
	if !exits(pidfd) && !m.tree.v2 {
		_ = enter(filepath.Join(m.tree.main(), m.parent), pid) // thaws it; it may have exited by now
		exits(pidfd)
	}
	return nil
}

// exits reports whether a process exits within exitTime.
func exits(pidfd int) bool {
	for end := time.Now().Add(exitTime); ; {
		left := max(time.Until(end).Milliseconds(), 0)
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(pidfd), Events: unix.POLLIN}}, int(left))
		if err != unix.EINTR {
			return n > 0
		}
	}
}

// killLog is the kernel's log once it is open.
type killLog struct {
	mu sync.Mutex
	*oomlog.Log
}

// LoggedKills returns the kills of the kernel that no earlier call has returned, also of an earlier agent.
func (m *Manager) LoggedKills() (kills []runtime.OOMKill, err error) {
	log := &m.killLog
	log.mu.Lock()
	defer log.mu.Unlock()
	parent := m.memory.at(m.parent, "")
	position := attribute(parent, logPosition)
	if log.Log == nil {
		if log.Log, err = oomlog.Open(); err != nil {
			return nil, err
		}
		log.Next = uint64(position)
		if position == 0 {
			log.Read() // these kills are older than the containers, or an agent without this log has reported them
		}
	}

	for _, k := range log.Read() {
		ownLimit := strings.Contains(k.Limit, "/"+m.parent+"/")
		kills = append(kills, runtime.OOMKill{Process: k.Name, UID: k.UID, ByHost: !ownLimit})
	}
	if next := max(int64(log.Next), 1); next != position {
		_ = setAttribute(parent, logPosition, next) // no container may have run yet
	}
	return kills, nil
}

// CountLoggedKill counts one of the LoggedKills for a container. Cgroup v1 forgets the kills in an inner cgroup when
// that is removed. Do not call it concurrently.
func (m *Manager) CountLoggedKill(id int) {
	if dir := m.memory.at(m.Path(id), ""); !m.tree.v2 {
		_ = setAttribute(dir, loggedKills, attribute(dir, loggedKills)+1) // the container may have stopped
	}
}
