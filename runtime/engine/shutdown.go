package engine

import (
	"context"
	"fmt"
	"os"
	"path"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/engine/procwait"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// shutdownRequest tells an init to shut down, by a signal or by a command that runs in the container.
type shutdownRequest struct {
	signal  unix.Signal
	command []string
}

// requestFor chooses the shutdown request from the executable and the process name of PID 1. OpenRC and programs that
// are not an init get SIGTERM, as in Docker.
func requestFor(executable, name string) shutdownRequest {
	program := path.Base(strings.TrimSuffix(executable, " (deleted)")) // it was upgraded
	switch {
	case program == "systemd":
		return shutdownRequest{signal: unix.Signal(34 + 3)} // SIGRTMIN+3
	case strings.HasPrefix(program, "busybox") && name == "init":
		return shutdownRequest{signal: unix.SIGUSR2}
	case program == "init", program == "runit", program == "runit-init": // sysvinit and Upstart are called init
		return shutdownRequest{command: []string{"init", "0"}}
	}
	return shutdownRequest{signal: unix.SIGTERM}
}

// shutDown asks PID 1 to shut down and waits until it has exited or the timeout expires.
func (l *Lifecycle) shutDown(ctx context.Context, id int, timeout time.Duration) error {
	st, err := l.oci.Status(id)
	if err != nil || !st.Running || timeout <= 0 {
		return err
	}
	// The container controls both names, but they only select the request.
	executable, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", st.PID))
	name, _ := proc.ReadFile(proc.Path(st.PID, "comm"))
	r := requestFor(executable, strings.TrimSpace(string(name)))

	asked, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if r.command == nil {
		err = procwait.Signal(asked, st.PID, r.signal)
	} else {
		if code, failed := l.sessions.Exec(asked, id, runtime.ExecOptions{Args: r.command}); failed != nil ||
			code != 0 {
			l.terminateAll(id, st.PID)
		}
		err = procwait.Wait(asked, st.PID)
	}
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("failed to stop container %d: %w", id, err)
	}
	return nil
}

// terminateAll is the fallback if the shutdown command fails, for example because it is missing or the container has
// hit its process limit. It sends SIGTERM to all other processes, and SIGUSR2 to init, which may be a renamed busybox.
func (l *Lifecycle) terminateAll(id, init int) {
	pids, _ := l.cgroups.PIDs(id) // the caller kills them anyway
	for _, pid := range pids {
		if pid != init {
			_ = unix.Kill(pid, unix.SIGTERM)
		}
	}
	_ = unix.Kill(init, unix.SIGUSR2)
}
