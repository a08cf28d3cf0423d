package criu

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// defaultStallTimeout is how long CRIU may make no progress before it is killed. The container is frozen meanwhile, and
// CRIU is probably waiting for something that needs the thaw.
const defaultStallTimeout = 20 * time.Second

// stallPollInterval is how often progress is checked.
const stallPollInterval = time.Second

// stallDetector measures the progress of a process and its descendants by their CPU time.
type stallDetector struct {
	pid   int
	init  int // PID of the restored init; 0 if unknown
	used  uint64
	since time.Time
}

// idle returns the time since the last progress.
func (s *stallDetector) idle() time.Duration {
	if used := cpuTime(s.pid); used != s.used || s.since.IsZero() {
		s.used = used
		s.since = time.Now()
	}
	return time.Since(s.since)
}

// hangs reports whether CRIU must be killed. If the restored init was killed, it does not wait for the timeout, because
// CRIU cannot continue. Either CRIU waits for init to exit while init waits for processes that CRIU traces or has
// frozen, or CRIU has missed the exit and waits for init's next step.
func (s *stallDetector) hangs(timeout time.Duration) bool {
	idle := s.idle()
	if idle <= min(stallPollInterval, timeout) {
		return false
	}
	if idle > timeout || slices.ContainsFunc(proc.Children(s.pid), killedInit) {
		return true
	}
	return s.init != 0 && errors.Is(unix.Kill(s.init, 0), unix.ESRCH)
}

func killedInit(pid int) bool {
	status := proc.Status(pid)
	pending, _ := strconv.ParseUint(status.Word("ShdPnd"), 16, 64) // 0 if it has exited
	return pending&(1<<(unix.SIGKILL-1)) != 0 && status.OuterPID() == 1
}

// cpuTime returns the CPU time of a process and its descendants in nanoseconds.
func cpuTime(pid int) uint64 {
	first, _, _ := strings.Cut(proc.Read(pid, "schedstat"), " ")
	used, _ := strconv.ParseUint(first, 10, 64)
	for _, child := range proc.Children(pid) {
		used += cpuTime(child)
	}
	return used
}

// startWatchdog kills CRIU if it makes no progress while we wait for a message, until stop is called.
func (s *session) startWatchdog() (stop func()) {
	done := make(chan struct{})
	go func() {
		tick := time.NewTicker(min(stallPollInterval, s.criu.stallTimeout()/2))
		defer tick.Stop()
		p := stallDetector{pid: s.cmd.Process.Pid}
		for {
			select {
			case <-done:
				return
			case <-s.exited:
				return
			case <-tick.C:
			}
			p.init = int(s.init.Load())
			if !s.waiting.Load() {
				p.since = time.Time{} // CRIU is waiting for us
			} else if !s.hasAnswered() && p.hangs(s.criu.stallTimeout()) { // a later answer is progress
				s.stalled.Store(true)
				_ = unix.Kill(-p.pid, unix.SIGKILL) // Dump checks the processes for damage
			}
		}
	}()
	return func() { close(done) }
}

// hasAnswered reports whether CRIU is idle only because we are late in reading its message.
func (s *session) hasAnswered() (unread bool) {
	if raw, err := s.conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // fails only if it is closed
			n, _ := unix.IoctlGetUint32(int(fd), unix.SIOCINQ)
			unread = n > 0
		})
	}
	return unread || !s.waiting.Load()
}

func (c *Criu) stallTimeout() time.Duration {
	if c.StallTimeout > 0 {
		return c.StallTimeout
	}
	return defaultStallTimeout
}
