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
)

// request is how an init is asked to shut down: by a signal, or by a command that is run inside.
type request struct {
	signal  unix.Signal
	command []string
}

// requestFor knows what means a shutdown to a PID 1, by its executable and the name that it runs under. Whatever is no
// init, and OpenRC's, ends at SIGTERM, as with Docker.
func requestFor(executable, name string) request {
	program := path.Base(strings.TrimSuffix(executable, " (deleted)")) // it was upgraded
	switch {
	case program == "systemd":
		return request{signal: unix.Signal(34 + 3)} // SIGRTMIN+3
	case strings.HasPrefix(program, "busybox") && name == "init":
		return request{signal: unix.SIGUSR2}
	case program == "init", program == "runit", program == "runit-init": // sysvinit and Upstart are called init
		return request{command: []string{"init", "0"}}
	}
	return request{signal: unix.SIGTERM}
}

// ask has PID 1 shut down, and returns when it has or the time is over.
func (l *Lifecycle) ask(ctx context.Context, id int, timeout time.Duration) error {
	st, err := l.oci.Status(id)
	if err != nil || !st.Running || timeout <= 0 {
		return err
	}
	// The container chooses both names, and with them only how it is asked.
	executable, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", st.PID))
	name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", st.PID))
	r := requestFor(executable, strings.TrimSpace(string(name)))

	asked, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if r.command == nil {
		err = procwait.Signal(asked, st.PID, r.signal)
	} else {
		if code, failed := l.sessions.Exec(asked, id, runtime.ExecOptions{Args: r.command}); failed != nil || code != 0 {
			l.askAll(id, st.PID)
		}
		err = procwait.Wait(asked, st.PID)
	}
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("stop container %d: %w", id, err)
	}
	return nil
}

// askAll is for an init that cannot be told by a command, because there is no room for one more process or it has none: all others
// are asked to end before they are killed, and it may be busybox under another name.
func (l *Lifecycle) askAll(id, init int) {
	pids, _ := l.cgroups.PIDs(id) // without them nobody is asked
	for _, pid := range pids {
		if pid != init {
			_ = unix.Kill(pid, unix.SIGTERM)
		}
	}
	_ = unix.Kill(init, unix.SIGUSR2)
}
