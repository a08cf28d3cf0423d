package session

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// EndSessions terminates what a checkpoint cannot include: processes that other programs have started in the container
// from outside. They get SIGHUP, and SIGKILL after two seconds, so their exit code is 129 or 137.
func (m *Manager) EndSessions(ctx context.Context, id int) error {
	if err := m.signalExternal(ctx, id, unix.SIGHUP); err != nil {
		return err
	}
	return m.signalExternal(ctx, id, unix.SIGKILL)
}

// signalExternal signals the processes started from outside, including those that appear as others exit, and waits
// briefly for them.
func (m *Manager) signalExternal(ctx context.Context, id int, sig unix.Signal) error {
	ctx, cancel := context.WithTimeout(ctx, hangUpTimeout)
	defer cancel()
	signaled := map[int]bool{}
	for {
		found, err := m.external(id)
		if found = WithoutHelpers(found); err != nil || len(found) == 0 {
			return err
		}
		for _, p := range found {
			if signaled[p.PID] {
				continue
			}
			signaled[p.PID] = true
			if err := unix.Kill(p.PID, sig); err != nil && err != unix.ESRCH {
				return fmt.Errorf("failed to terminate process %s of container %d: %w", p.Label(), id, err)
			}
		}
		if wait.Sleep(ctx, 10*time.Millisecond) != nil {
			if sig == unix.SIGKILL {
				return fmt.Errorf("process %s of container %d does not exit", found[0].Label(), id)
			}
			return nil
		}
	}
}

// HangUpAll sends SIGHUP to the command of each session but the console, as the loss of its client would. The container
// must be frozen. EndAbandoned removes what remains.
func (m *Manager) HangUpAll(id int) error {
	found, err := m.findHolders(id)
	for _, h := range found {
		if h.command == 0 || h.session == runtime.Console {
			continue
		}
		if unix.Kill(-h.command, unix.SIGHUP) != nil { // it leads no process group
			_ = unix.Kill(h.command, unix.SIGHUP) // it may have exited
		}
	}
	return err
}

// abandonedAfter is how long a session may have no client before it is hung up.
const abandonedAfter = time.Minute

// EndAbandoned hangs up the sessions whose clients have not reattached after a migration or an agent restart. Call it
// periodically.
func (m *Manager) EndAbandoned(ctx context.Context, id int) error {
	cpu, err := m.cgroups.CPUTime(id) // read first: a session that starts afterwards increases it
	g := m.gates.of(id)
	if err == nil && g.stillEmpty(cpu) {
		return nil
	}
	found, err := m.findHolders(id)
	if err != nil {
		return err
	}
	return m.endSessions(ctx, id, g.abandoned(found, cpu, time.Now()))
}

// endSessions terminates sessions concurrently, because a container can create any number that exit slowly.
func (m *Manager) endSessions(ctx context.Context, id int, found []holder) error {
	const maxConcurrent = 128
	var all errgroup.Group
	all.SetLimit(maxConcurrent)
	for _, h := range found {
		all.Go(func() error { return m.endSession(ctx, id, h) })
	}
	return all.Wait()
}

func (m *Manager) endSession(ctx context.Context, id int, h holder) error {
	s, err := m.openSession(id, h.command, runtime.ExecOptions{Session: h.session})
	if errors.Is(err, runtime.ErrNoSession) {
		return nil
	}
	if err == nil {
		s.gate = m.gates.of(id)
		err = s.hangUp(ctx)
		if err == nil {
			err = s.finish(ctx)
		}
		err = errors.Join(err, s.close())
	}
	if err != nil {
		return fmt.Errorf("failed to terminate session %s of container %d: %w", h.session, id, err)
	}
	return nil
}

// stillEmpty reports whether the container had no sessions when its CPU time last had this value.
func (g *gate) stillEmpty(cpu int64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.emptyAt == cpu
}

// abandoned returns those of the sessions, found at the given CPU time, that have had no client for abandonedAfter.
func (g *gate) abandoned(found []holder, cpu int64, now time.Time) (long []holder) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.emptyAt = cpu
	if len(found) > 0 {
		g.emptyAt = 0
	}
	since := map[string]time.Time{}
	for _, h := range found {
		if g.attached[h.session] || h.command == 0 || h.session == runtime.Console {
			continue
		}
		since[h.session] = now
		if first, seen := g.detachedSince[h.session]; seen {
			since[h.session] = first
			if now.Sub(first) >= abandonedAfter {
				long = append(long, h)
			}
		}
	}
	g.detachedSince = since
	return long
}
