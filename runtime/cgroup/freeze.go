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
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// Freeze freezes a container and waits until every process is frozen. If ctx is done first, it thaws the container.
func (m *Manager) Freeze(ctx context.Context, id int) error {
	m.pauseThrottle(id, pausedByFreeze)
	var still []int
	if pids, err := m.PIDs(id); err == nil && !m.tree.v2 {
		still = stopped(pids)
	}
	restore := m.liftAll(id)
	err := m.freeze(ctx, id)
	restore()
	if err != nil {
		if !errors.Is(err, runtime.ErrNotFound) {
			_ = m.setFrozen(m.Path(id), false)
		}
		m.resumeThrottle(id, pausedByFreeze)
		return err
	}
	stopAgain(still)
	return nil
}

// firstAttempt is how long the first attempt of a freeze on cgroup v1 may take. Each further one may take a quarter
// longer.
const firstAttempt = 100 * time.Millisecond

// freeze thaws and retries if a freeze on cgroup v1 does not complete. The v1 freezer can stay in FREEZING until it is
// thawed (seen on Linux 7.3), because a task that is not frozen yet may wait for one that is.
func (m *Manager) freeze(ctx context.Context, id int) error {
	if held, _, _ := m.frozen(m.Path(id)); m.tree.v2 || held { // an earlier freeze must not be undone
		return m.setFrozenAndWait(ctx, id, true)
	}
	for limit := firstAttempt; ; limit += limit / 4 {
		attempt, cancel := context.WithTimeout(ctx, limit)
		err := m.setFrozenAndWait(attempt, id, true)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
			return err
		}
		if err := m.setFrozenAndWait(ctx, id, false); err != nil {
			return err
		}
		time.Sleep(time.Millisecond) // the waiting task continues
	}
}

// Hold requests a freeze without waiting for it.
func (m *Manager) Hold(id int) error {
	if err := m.setFrozen(m.Path(id), true); err != nil {
		return fmt.Errorf("cannot freeze container %d: %w", id, notFound(err))
	}
	return nil
}

// Thaw thaws a container and waits until its processes can run.
func (m *Manager) Thaw(ctx context.Context, id int) error {
	defer m.resumeThrottle(id, pausedByFreeze)
	return m.setFrozenAndWait(ctx, id, false)
}

// setFrozenAndWait writes the state again on every poll, because on v1 a concurrent fork can undo a freeze in progress.
func (m *Manager) setFrozenAndWait(ctx context.Context, id int, on bool) error {
	var p backoff
	verb := map[bool]string{true: "freeze", false: "thaw"}[on]
	for {
		err := m.setFrozen(m.Path(id), on)
		if err != nil {
			return fmt.Errorf("cannot %s container %d: %w", verb, id, notFound(err))
		}
		_, still, err := m.frozen(m.Path(id))
		if err != nil {
			return freezerReadError(id, err)
		}
		if still == on {
			return nil
		}
		if err := p.wait(ctx); err != nil {
			return fmt.Errorf("container %d did not %s in time: %w", id, verb, err)
		}
	}
}

// Freezer implements runtime.Cgroups.
func (m *Manager) Freezer(id int) string { return filepath.Join(m.tree.main(), m.Path(id)) }

// freezeSettleTimeout is how long Frozen waits for a requested freeze to complete.
const freezeSettleTimeout = time.Second

// Frozen reads the freezer state from the kernel, because CRIU may have thawed the container. Processes that CRIU has
// just detached from freeze one by one without running in between; Frozen waits for that.
func (m *Manager) Frozen(id int) (bool, error) {
	ctx, cancel := context.WithTimeout(context.Background(), freezeSettleTimeout)
	defer cancel()
	var p backoff
	for {
		requested, still, err := m.frozen(m.Path(id))
		if err != nil {
			return false, freezerReadError(id, err)
		}
		if !requested || still || p.wait(ctx) != nil {
			return requested && still, nil
		}
	}
}

func freezerReadError(id int, err error) error {
	return fmt.Errorf("cannot read the freezer of container %d: %w", id, notFound(err))
}

func notFound(err error) error {
	if gone(err) {
		return runtime.ErrNotFound
	}
	return err
}

// KillAll sends SIGKILL to every process of the container and waits until they have exited and released their memory,
// files and namespaces. It thaws a frozen container. If a process does not exit, the error is stall.ErrNoProgress.
func (m *Manager) KillAll(ctx context.Context, id int) error {
	if !m.tree.Exists(m.Path(id)) {
		return nil
	}
	_ = m.Throttle(id, runtime.Throttle{}) // it would only slow the exit
	m.pauseThrottle(id, pausedByKill)
	defer m.resumeThrottle(id, pausedByKill)
	defer m.liftForUnmount(id)
	defer m.liftAll(id)()
	return stall.Insist(ctx, m, id, fmt.Sprintf("the kill of container %d", id), func(attempt context.Context) error {
		err := m.kill(attempt, id)
		if err != nil {
			m.abortFUSE(id)
		}
		return err
	})
}

func (m *Manager) kill(ctx context.Context, id int) error {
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

// killV2 kills the whole subtree through cgroup.kill and waits until it is empty.
func (m *Manager) killV2(ctx context.Context, id int) error {
	dir := filepath.Join(m.tree.root, m.Path(id))
	var p backoff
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
		if err := p.wait(ctx); err != nil {
			return fmt.Errorf("the processes of container %d did not exit in time: %w", id, err)
		}
	}
}

// maxAwaited limits how many processes one round waits for, because each needs a pidfd. A round still kills all of
// them: no process of an aborted copy may run again.
const maxAwaited = 512

// killRound kills the processes of a v1 cgroup, waits for them to exit and returns their number. It freezes them first,
// so that none can fork and no PID is reused. A killed process exits when it is thawed.
func (m *Manager) killRound(ctx context.Context, id int) (int, error) {
	if pids, err := m.PIDs(id); err == nil && len(pids) == 0 {
		return 0, nil // skip the freeze: even for an empty cgroup the kernel patches its own code
	}
	freezing, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
	_ = m.setFrozenAndWait(freezing, id, true) // a failed freeze only costs more rounds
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
		if unix.PidfdSendSignal(fd, unix.SIGKILL, nil, 0) != nil || len(fds) == maxAwaited {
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
		if err := m.waitExit(ctx, id, fd); err != nil {
			return 0, err
		}
	}
	if len(fds) == 0 && len(pids) > 0 { // the listed processes are already exiting
		var p backoff
		return len(pids), p.wait(ctx)
	}
	return len(pids), nil
}

// waitExit waits until a killed process has exited, reaped or not. It keeps thawing the cgroup, because a restore that
// finishes concurrently freezes it again.
func (m *Manager) waitExit(ctx context.Context, id, pidfd int) error {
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
			return fmt.Errorf("a process did not exit in time: %w", err)
		}
		if err := m.setFrozen(m.Path(id), false); err != nil && !gone(err) {
			return err
		}
	}
}
