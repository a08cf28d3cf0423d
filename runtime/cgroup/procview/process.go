// Package procview shows containers their own limits in /proc, so that free, top and nproc report them. One FUSE server
// per host generates the files, which are bind-mounted over the container's. The package owns that process and its
// mount point. A Source supplies the numbers.
//
// The one rule for callers: containers also run without the server, so treat a failure as a warning.
package procview

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Files returns the paths of the served files, which are the same below the mount point and in a container.
func Files() []string { return slices.Sorted(maps.Keys(files)) }

// Process supervises the server of one host. The server outlives the agent.
type Process struct {
	Command []string            // calls Serve; the mount point is appended
	Dir     string              // mount point
	Adopt   func(pid int) error // moves the new process to its own cgroup
	// Processes lists the processes of all containers, so that a new server can replace the mounts of a dead one.
	Processes func() ([]int, error)
	Log       *slog.Logger
}

const (
	checkInterval = time.Second
	startTimeout  = 10 * time.Second
	// A request wakes the server, so most checks only look whether its process exists.
	roundsPerRequest = 10
)

// Ensure starts the server unless it is running, and waits until it serves.
func (p *Process) Ensure(ctx context.Context) error {
	if p.Serves() {
		return nil
	}
	if err := p.clear(); err != nil {
		return err
	}
	if err := p.start(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for !p.Serves() {
		if wait.Sleep(ctx, 5*time.Millisecond) != nil {
			return fmt.Errorf("the procfs server did not mount %s; see %s", p.Dir, p.logFile())
		}
	}
	return p.rebindAll()
}

// Run restarts the server whenever it dies, until ctx is done. The server keeps running afterwards.
func (p *Process) Run(ctx context.Context) error {
	lastErr := ""
	pause := checkInterval
	retry := wait.Backoff{First: 2 * checkInterval, Max: time.Minute}
	for round := 1; wait.Sleep(ctx, wait.Aligned(pause)) == nil; round++ {
		requestDue := round%roundsPerRequest == 0 || lastErr != ""
		if !requestDue && p.runningPID() != 0 {
			continue
		}
		if p.Serves() {
			continue
		}
		switch err := p.Ensure(ctx); {
		case err != nil && ctx.Err() == nil:
			pause = retry.Next()
			if err.Error() != lastErr {
				p.Log.Warn("failed to start the procfs server; containers see the host's values in /proc", "error", err)
			}
			lastErr = err.Error()
		case err == nil:
			p.Log.Info("restarted the procfs server")
			lastErr = ""
			pause = checkInterval
			retry.Reset()
		}
	}
	return nil
}

// Serves reports whether the server is mounted and responds.
func (p *Process) Serves() bool {
	var st unix.Statfs_t
	if err := unix.Statfs(p.Dir, &st); err != nil || st.Type != unix.FUSE_SUPER_MAGIC {
		return false
	}
	_, err := os.Stat(filepath.Join(p.Dir, "proc/meminfo"))
	return err == nil
}

func (p *Process) logFile() string { return p.Dir + ".log" }
func (p *Process) pidFile() string { return p.Dir + ".pid" }

// runningPID returns the PID of the server, or 0 if it has exited.
func (p *Process) runningPID() int {
	b, _ := os.ReadFile(p.pidFile()) // missing before the first start
	if pid, err := strconv.Atoi(strings.TrimSpace(string(b))); err == nil && p.isServer(pid) {
		return pid
	}
	return 0
}

// clear kills a server that no longer serves and removes its mounts.
func (p *Process) clear() error {
	if pid := p.runningPID(); pid != 0 {
		_ = unix.Kill(pid, unix.SIGKILL)
	}
	for {
		err := unix.Unmount(p.Dir, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
		if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT) {
			return nil // nothing is mounted any more
		}
		if err != nil {
			return fmt.Errorf("failed to unmount the old procfs server: %w", err)
		}
	}
}

// isServer reports whether a process serves our directory. The recorded pid may have been reused.
func (p *Process) isServer(pid int) bool {
	b, err := proc.ReadFile(proc.Path(pid, "cmdline"))
	return err == nil && strings.Contains(string(b), "\x00"+p.Dir+"\x00")
}

// start runs the server in its own session, so that it outlives the agent.
func (p *Process) start() error {
	if err := os.MkdirAll(p.Dir, 0o755); err != nil {
		return fmt.Errorf("failed to create the mount point of the procfs server: %w", err)
	}
	out, err := os.OpenFile(p.logFile(), os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("failed to create the log of the procfs server: %w", err)
	}
	defer out.Close()
	cmd := exec.Command(p.Command[0], slices.Concat(p.Command[1:], []string{p.Dir})...)
	cmd.Stdout = out
	cmd.Stderr = out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("failed to start the procfs server: %w", err)
	}
	if err := os.WriteFile(p.pidFile(), []byte(strconv.Itoa(cmd.Process.Pid)), 0o600); err != nil {
		return errors.Join(fmt.Errorf("failed to record the pid of the procfs server: %w", err), cmd.Process.Kill())
	}
	go func() { _ = cmd.Wait() }() // reaps it
	if p.Adopt != nil {
		if err := p.Adopt(cmd.Process.Pid); err != nil {
			return errors.Join(fmt.Errorf("failed to move the procfs server to its cgroup: %w", err),
				cmd.Process.Kill())
		}
	}
	return nil
}
