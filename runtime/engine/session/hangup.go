package session

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// EndSessions ends what a checkpoint cannot take along: what others than this package have started in a container from
// outside, and those sessions of Exec in which a process has /dev/tty open. They are hung up, as on a terminal that is lost,
// and killed if they do not end within two seconds. Their exit code is 129, or 137 if they had to be killed.
func (m *Manager) EndSessions(ctx context.Context, id int) error {
	pids, err := m.cgroups.PIDs(id)
	if err != nil {
		return err
	}
	borrowed := map[int]bool{} // by the leader of the session
	for _, pid := range pids {
		if leader := sessionOf(pid); !borrowed[leader] && hasTTY(pid) {
			borrowed[leader] = true
		}
	}
	found := slices.DeleteFunc(holders(pids), func(h holder) bool { return !borrowed[h.command] })
	if err := m.endSessions(ctx, id, found, false); err != nil { // who takes care of one sees its end
		return err
	}
	if err := m.signalOutsiders(ctx, id, unix.SIGHUP); err != nil {
		return err
	}
	return m.signalOutsiders(ctx, id, unix.SIGKILL)
}

// signalOutsiders signals what exec has started, also what comes to light when that ends, and waits a moment for its end.
func (m *Manager) signalOutsiders(ctx context.Context, id int, sig unix.Signal) error {
	ctx, cancel := context.WithTimeout(ctx, hangUpTime)
	defer cancel()
	told := map[int]bool{}
	for {
		found, err := m.external(id)
		if found = WithoutHelpers(found); err != nil || len(found) == 0 {
			return err
		}
		for _, p := range found {
			if told[p.PID] {
				continue
			}
			told[p.PID] = true
			if err := unix.Kill(p.PID, sig); err != nil && err != unix.ESRCH {
				return fmt.Errorf("end the session %d of container %d: %w", p.PID, id, err)
			}
		}
		select {
		case <-ctx.Done():
			if sig == unix.SIGKILL {
				return fmt.Errorf("the session %d %s of container %d does not end", found[0].PID, found[0].Name, id)
			}
			return nil
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// abandonedAfter is how long a session may have no user before it is hung up.
const abandonedAfter = time.Minute

// EndAbandoned hangs up those sessions of exec in a container whose users have not come back to them, after a move or after
// an agent has ended. It must be called now and then.
func (m *Manager) EndAbandoned(ctx context.Context, id int) error {
	cpu, err := m.cgroups.CPUTime(id) // first: what begins meanwhile makes it more
	g := m.gates.of(id)
	if err == nil && g.without(cpu) {
		return nil
	}
	pids, err := m.cgroups.PIDs(id)
	if err != nil {
		return err
	}
	return m.endSessions(ctx, id, g.abandoned(holders(pids), cpu, time.Now()), true)
}

// endSessions ends all at the same time: a container can make any number that end slowly.
func (m *Manager) endSessions(ctx context.Context, id int, found []holder, nobodys bool) error {
	var all errgroup.Group
	for _, h := range found {
		all.Go(func() error { return m.endSession(ctx, id, h, nobodys) })
	}
	return all.Wait()
}

func (m *Manager) endSession(ctx context.Context, id int, h holder, nobodys bool) error {
	s, err := m.openSession(id, h.command, runtime.ExecOptions{Session: h.session})
	if errors.Is(err, runtime.ErrNoSession) {
		return nil
	}
	if err == nil {
		s.gate = m.gates.of(id)
		err = s.hangUp(ctx)
		if err == nil && nobodys {
			err = s.finish(ctx)
		}
		err = errors.Join(err, s.close())
	}
	if err != nil {
		return fmt.Errorf("end the session %s of container %d: %w", h.session, id, err)
	}
	return nil
}

// hasTTY says whether a process has /dev/tty open.
func hasTTY(pid int) bool {
	dir := fmt.Sprintf("/proc/%d/fd", pid)
	entries, _ := os.ReadDir(dir) // it may have ended
	return slices.ContainsFunc(entries, func(f os.DirEntry) bool {
		to, err := os.Readlink(filepath.Join(dir, f.Name()))
		return err == nil && to == "/dev/tty"
	})
}

// without says whether there were no sessions when the container had computed for as long as now.
func (g *gate) without(cpu int64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.alone == cpu
}

// abandoned returns those that have had no user for long, of all that were found at a CPU time.
func (g *gate) abandoned(found []holder, cpu int64, now time.Time) (long []holder) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.alone = cpu; len(found) > 0 {
		g.alone = 0
	}
	since := map[string]time.Time{}
	for _, h := range found {
		if g.attached[h.session] || h.command == 0 || h.session == runtime.Console {
			continue
		}
		since[h.session] = now
		if first, seen := g.userless[h.session]; seen {
			since[h.session] = first
			if now.Sub(first) >= abandonedAfter {
				long = append(long, h)
			}
		}
	}
	g.userless = since
	return long
}
