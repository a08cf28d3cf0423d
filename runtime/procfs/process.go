// Package procfs has one process per host that shows containers their own limits: a file system whose files say of a container
// what the host's /proc says of the host. They are bound over a container's own, so that free, top and nproc are right there. It
// owns that process and its mount point; what a container has and uses it is told by a Source.
//
// The one rule for callers: containers run without it too; a failure here is a warning.
package procfs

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
)

// Files are what a container has of it, below the mount point and in the container alike.
func Files() []string { return slices.Sorted(maps.Keys(files)) }

// Process is that of one host. It outlives the agent.
type Process struct {
	Command []string            // has Serve called with the mount point, which is added to it
	Dir     string              // mount point
	Adopt   func(pid int) error // called with the new process, before it serves: it goes to a cgroup of its own
	// Processes are those of all containers, to be served by a process that replaces a dead one.
	Processes func() ([]int, error)
	Log       *slog.Logger
}

// How often it is looked whether the process serves, and how long it may take to begin.
const (
	lookEvery = time.Second
	startTime = 10 * time.Second
)

// Ensure returns when it serves; one that serves already is left alone.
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
	ctx, cancel := context.WithTimeout(ctx, startTime)
	defer cancel()
	for !p.Serves() {
		select {
		case <-ctx.Done():
			return fmt.Errorf("nobody serves %s; see %s", p.Dir, p.log())
		case <-time.After(5 * time.Millisecond):
		}
	}
	return p.serveAgain()
}

// Run keeps it serving until ctx ends; it goes on after that.
func (p *Process) Run(ctx context.Context) error {
	said, pause := "", lookEvery
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pause):
		}
		dead := !p.Serves()
		err := p.Ensure(ctx)
		switch {
		case err != nil && ctx.Err() == nil:
			if pause = min(2*pause, time.Minute); err.Error() != said {
				p.Log.Warn("containers see the host's figures in /proc", "error", err)
			}
			said = err.Error()
		case dead && err == nil:
			p.Log.Info("the figures of containers had ended and are served again")
			said, pause = "", lookEvery
		}
	}
}

// Serves reports whether the files are there.
func (p *Process) Serves() bool {
	var st unix.Statfs_t
	if err := unix.Statfs(p.Dir, &st); err != nil || st.Type != unix.FUSE_SUPER_MAGIC {
		return false
	}
	_, err := os.Stat(filepath.Join(p.Dir, "proc/meminfo"))
	return err == nil
}

func (p *Process) log() string { return p.Dir + ".log" }
func (p *Process) pid() string { return p.Dir + ".pid" }

// clear takes away what a process that has ended, or serves no more, has left.
func (p *Process) clear() error {
	if b, err := os.ReadFile(p.pid()); err == nil {
		if pid, err := strconv.Atoi(strings.TrimSpace(string(b))); err == nil && p.is(pid) {
			_ = unix.Kill(pid, unix.SIGKILL)
		}
	}
	for {
		err := unix.Unmount(p.Dir, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
		if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT) {
			return nil // nothing is mounted any more
		}
		if err != nil {
			return fmt.Errorf("unmount the old figures of containers: %w", err)
		}
	}
}

// is reports whether a process serves our directory: pids are used again.
func (p *Process) is(pid int) bool {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	return err == nil && strings.Contains(string(b), "\x00"+p.Dir+"\x00")
}

// start runs it in a session of its own, for it is not to end with the agent.
func (p *Process) start() error {
	if err := os.MkdirAll(p.Dir, 0o755); err != nil {
		return fmt.Errorf("make the mount point of the containers' figures: %w", err)
	}
	out, err := os.OpenFile(p.log(), os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("make the log of the containers' figures: %w", err)
	}
	defer out.Close()
	cmd := exec.Command(p.Command[0], slices.Concat(p.Command[1:], []string{p.Dir})...)
	cmd.Stdout, cmd.Stderr = out, out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start what serves the containers' figures: %w", err)
	}
	if err := os.WriteFile(p.pid(), []byte(strconv.Itoa(cmd.Process.Pid)), 0o600); err != nil {
		return errors.Join(fmt.Errorf("note what serves the containers' figures: %w", err), cmd.Process.Kill())
	}
	go func() { _ = cmd.Wait() }() // nobody else takes it away when it has ended
	if p.Adopt != nil {
		if err := p.Adopt(cmd.Process.Pid); err != nil {
			return errors.Join(fmt.Errorf("put it into its cgroup: %w", err), cmd.Process.Kill())
		}
	}
	return nil
}
