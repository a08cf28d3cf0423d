package criu

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// patience is how long a criu may get nothing done, while a container stands still for it, before it is ended. It waits
// then for something that will not come before the thaw.
const patience = 20 * time.Second

// look is how often that is looked at.
const look = time.Second

// stuck tells whether a process and what it has started get on, by the processor time that they use.
type stuck struct {
	pid   int
	init  int // that it restores; 0: none is known
	used  uint64
	since time.Time
}

// idle is how long nothing has been done.
func (s *stuck) idle() time.Duration {
	if used := processorTime(s.pid); used != s.used || s.since.IsZero() {
		s.used, s.since = used, time.Now()
	}
	return time.Since(s.since)
}

// hangs says whether a criu is to be ended. One whose restored init was killed waits for the end of that, which waits for the processes
// that criu itself still traces or has frozen, or has missed its end and waits for its next step: there is no need for patience, and nothing that could run.
func (s *stuck) hangs(patience time.Duration) bool {
	idle := s.idle()
	if idle <= min(look, patience) {
		return false
	}
	return idle > patience || slices.ContainsFunc(children(s.pid), killedInit) || s.init != 0 && errors.Is(unix.Kill(s.init, 0), unix.ESRCH)
}

func killedInit(pid int) bool {
	b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, after, _ := strings.Cut(string(b), "\nShdPnd:")
	var pending uint64
	_, _ = fmt.Sscanf(after, "%x", &pending) // none: it has ended
	return pending&(1<<(unix.SIGKILL-1)) != 0 && insidePID(pid) == 1
}

func children(pid int) (all []int) {
	b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, pid))
	for _, c := range strings.Fields(string(b)) {
		if child, err := strconv.Atoi(c); err == nil {
			all = append(all, child)
		}
	}
	return all
}

// processorTime is that of a process and everything below it, in nanoseconds.
func processorTime(pid int) uint64 {
	b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/schedstat", pid))
	first, _, _ := bytes.Cut(b, []byte(" "))
	used, _ := strconv.ParseUint(string(first), 10, 64)
	for _, child := range children(pid) {
		used += processorTime(child)
	}
	return used
}

// guard ends criu if it gets nothing done while its answer is waited for, until the function that it returns is called.
func (s *session) guard() (stop func()) {
	done := make(chan struct{})
	go func() {
		tick := time.NewTicker(min(look, s.criu.patience()/2))
		defer tick.Stop()
		p := stuck{pid: s.cmd.Process.Pid}
		for {
			select {
			case <-done:
				return
			case <-s.ended:
				return
			case <-tick.C:
			}
			if p.init = int(s.init.Load()); !s.waiting.Load() {
				p.since = time.Time{} // it waits for us
			} else if p.hangs(s.criu.patience()) {
				s.stuck.Store(true)
				_ = unix.Kill(-p.pid, unix.SIGKILL) // what it was inside of is looked at by whoever asked for the dump
			}
		}
	}()
	return func() { close(done) }
}

func (c *Criu) patience() time.Duration {
	if c.Patience > 0 {
		return c.Patience
	}
	return patience
}
