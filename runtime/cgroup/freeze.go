package cgroup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// Freeze freezes and returns when every process stands still. When the context ends before that, what was frozen is
// thawed again.
func (m *Manager) Freeze(ctx context.Context, id int) error {
	var still []int
	if pids, err := m.PIDs(id); err == nil && !m.tree.v2 {
		still = stopped(pids)
	}
	if err := m.freeze(ctx, id); err != nil {
		if !errors.Is(err, runtime.ErrNotFound) {
			_ = m.setFrozen(m.Path(id), false)
		}
		return err
	}
	stopAgain(still)
	return nil
}

// firstAttempt is how long the first attempt of a freeze on cgroup v1 may take. Each further one may take a quarter longer.
const firstAttempt = 100 * time.Millisecond

// freeze starts again if a freeze on cgroup v1 does not complete. That freezer can stay in the state FREEZING until it is
// thawed (seen on Linux 7.3), because a task that is not frozen yet may wait for one that is.
func (m *Manager) freeze(ctx context.Context, id int) error {
	if held, _, _ := m.frozen(m.Path(id)); m.tree.v2 || held { // an earlier freeze must not be undone
		return m.reach(ctx, id, true)
	}
	for limit := firstAttempt; ; limit += limit / 4 {
		attempt, cancel := context.WithTimeout(ctx, limit)
		err := m.reach(attempt, id, true)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
			return err
		}
		if err := m.Thaw(ctx, id); err != nil {
			return err
		}
		time.Sleep(time.Millisecond) // the waiting task continues
	}
}

// Hold asks for a freeze without waiting for it.
func (m *Manager) Hold(id int) error {
	if err := m.setFrozen(m.Path(id), true); err != nil {
		return fmt.Errorf("cannot hold container %d: %w", id, notFound(err))
	}
	return nil
}

// Thaw lets the processes run again and returns when they do.
func (m *Manager) Thaw(ctx context.Context, id int) error { return m.reach(ctx, id, false) }

// reach writes the state again at every poll: on v1 a fork at the wrong moment can undo a freeze that has begun.
func (m *Manager) reach(ctx context.Context, id int, on bool) error {
	var p pacer
	verb := map[bool]string{true: "freeze", false: "thaw"}[on]
	for {
		err := m.setFrozen(m.Path(id), on)
		if err != nil {
			return fmt.Errorf("cannot %s container %d: %w", verb, id, notFound(err))
		}
		_, still, err := m.frozen(m.Path(id))
		if err != nil {
			return unreadable(id, err)
		}
		if still == on {
			return nil
		}
		if err := p.pause(ctx); err != nil {
			return fmt.Errorf("container %d did not %s in time: %w", id, verb, err)
		}
	}
}

// Freezer implements runtime.Cgroups.
func (m *Manager) Freezer(id int) string { return filepath.Join(m.tree.main(), m.Path(id)) }

// settling is how long processes that were told to freeze may take to stand still.
const settling = time.Second

// Frozen reads the state back; CRIU may have thawed behind our back. Processes that it has just let go of come to rest
// one after the other, without having run in between: that is waited for.
func (m *Manager) Frozen(id int) (bool, error) {
	ctx, cancel := context.WithTimeout(context.Background(), settling)
	defer cancel()
	var p pacer
	for {
		asked, still, err := m.frozen(m.Path(id))
		if err != nil {
			return false, unreadable(id, err)
		}
		if !asked || still || p.pause(ctx) != nil {
			return asked && still, nil
		}
	}
}

func unreadable(id int, err error) error {
	return fmt.Errorf("cannot read the freezer of container %d: %w", id, notFound(err))
}

func notFound(err error) error {
	if gone(err) {
		return runtime.ErrNotFound
	}
	return err
}

// KillAll kills every process of the container with SIGKILL and returns when they are gone, their memory, files and
// namespaces released. Frozen containers are thawed by it.
func (m *Manager) KillAll(ctx context.Context, id int) error {
	if !m.tree.Exists(m.Path(id)) {
		return nil
	}
	if m.tree.v2 {
		return m.killV2(ctx, id)
	}
	for {
		pids, err := m.killRound(ctx, id)
		if err != nil {
			return fmt.Errorf("cannot kill the processes of container %d: %w", id, err)
		}
		if pids == 0 {
			return nil
		}
	}
}

// killV2 lets the kernel kill the whole subtree at once and waits until it has become empty.
func (m *Manager) killV2(ctx context.Context, id int) error {
	dir := filepath.Join(m.tree.root, m.Path(id))
	var p pacer
	for {
		if err := os.WriteFile(filepath.Join(dir, "cgroup.kill"), []byte("1"), 0); err != nil && !gone(err) {
			return fmt.Errorf("cannot kill the processes of container %d: %w", id, err)
		}
		populated, err := readKey(filepath.Join(dir, "cgroup.events"), "populated")
		if err == nil && populated == 0 {
			return nil
		}
		if err != nil {
			if gone(err) {
				return nil
			}
			return fmt.Errorf("cannot wait for the processes of container %d: %w", id, err)
		}
		if err := p.pause(ctx); err != nil {
			return fmt.Errorf("the processes of container %d did not end in time: %w", id, err)
		}
	}
}

// mostAwaited is for how many processes a round waits, with an open file each. It kills all: none of a copy that was given up may run again.
const mostAwaited = 512

// killRound kills the processes that v1 lists now and waits for their ends; it returns how many there were. While they
// are frozen nobody can fork away and no pid can be reused; a killed process dies when it is thawed.
func (m *Manager) killRound(ctx context.Context, id int) (int, error) {
	if pids, err := m.PIDs(id); err == nil && len(pids) == 0 {
		return 0, nil // a freeze has the kernel patch its own code, even one of nobody
	}
	freezing, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
	_ = m.reach(freezing, id, true) // unfrozen it takes more rounds at worst
	cancel()
	pids, err := m.PIDs(id)
	if err != nil {
		return 0, err
	}
	var fds []int
	for _, pid := range pids {
		fd, err := unix.PidfdOpen(pid, 0)
		if err != nil {
			continue // gone
		}
		if unix.PidfdSendSignal(fd, unix.SIGKILL, nil, 0) != nil || len(fds) == mostAwaited {
			unix.Close(fd)
			continue
		}
		defer unix.Close(fd)
		fds = append(fds, fd)
	}
	if err := m.setFrozen(m.Path(id), false); err != nil && !gone(err) {
		return 0, err
	}
	for _, fd := range fds {
		if err := m.waitEnd(ctx, id, fd); err != nil {
			return 0, err
		}
	}
	if len(fds) == 0 && len(pids) > 0 { // nothing to wait for: listed, but already ending
		var p pacer
		return len(pids), p.pause(ctx)
	}
	return len(pids), nil
}

// waitEnd waits until a killed process has ended, reaped or not. A restore that comes to its end meanwhile freezes it once more.
func (m *Manager) waitEnd(ctx context.Context, id, pidfd int) error {
	p := []unix.PollFd{{Fd: int32(pidfd), Events: unix.POLLIN}}
	for {
		n, err := unix.Poll(p, 20)
		if n == 1 {
			return nil
		}
		if err != nil && !errors.Is(err, unix.EINTR) {
			return fmt.Errorf("cannot wait for a process: %w", err)
		}
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("a process did not end in time: %w", err)
		}
		if err := m.setFrozen(m.Path(id), false); err != nil && !gone(err) {
			return err
		}
	}
}
