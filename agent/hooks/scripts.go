package hooks

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	goruntime "runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// Scripts runs the action scripts of containers.
type Scripts struct {
	Hooks Dir
	// Exec runs a command in a container and returns its exit code.
	Exec func(ctx context.Context, id int, o runtime.ExecOptions) (int, error)
	Log  *slog.Logger
}

// globalScriptPrefix starts the names of hooks that serve as action scripts for all containers.
const globalScriptPrefix = "vps."

// List returns the scripts for the event when: first the host's global script, then the container's own.
func (sc *Scripts) List(c *cluster.Container, when string) (out []cluster.Script, err error) {
	path, err := sc.Hooks.find(globalScriptPrefix + when)
	if err == nil {
		b, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		out = append(out, cluster.Script{Text: string(b)})
	} else if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if s, ok := c.Scripts[when]; ok {
		out = append(out, s)
	}
	return out, nil
}

// Run runs the scripts for the event when and stops at the first failure. root is the host path of the container's root
// file system, if it is mounted.
func (sc *Scripts) Run(ctx context.Context, c *cluster.Container, when, root string) error {
	all, err := sc.List(c, when)
	if err != nil {
		return fmt.Errorf("failed to run the %s script: %w", when, err)
	}
	env := []string{
		"VEID=" + fmt.Sprint(c.ID), "VE_NAME=" + c.Name, "VE_HOSTNAME=" + c.Hostname, "VE_ROOT=" + root,
		"VE_ACTION=" + when,
		"VE_HOST=" + sc.Hooks.Host, "VE_UID=" + fmt.Sprint(c.UIDBase), "VE_ADDRESSES=" + strings.Join(c.Addresses, " "),
	}
	run := func(ctx context.Context, args []string, out io.Writer) (int, error) {
		return runOnHost(ctx, args, env, out)
	}
	if when == cluster.ScriptStart || when == cluster.ScriptStop {
		run = func(ctx context.Context, args []string, out io.Writer) (int, error) {
			return sc.Exec(ctx, c.ID, runtime.ExecOptions{Args: args, Env: env, User: "0", Stdout: out, Stderr: out})
		}
	}
	for _, s := range all {
		if err := runScript(ctx, s, when, run); err != nil {
			return err
		}
	}
	return nil
}

// Try is like Run but only logs a failure.
func (sc *Scripts) Try(ctx context.Context, c *cluster.Container, when, root string) {
	if err := sc.Run(ctx, c, when, root); err != nil {
		sc.Log.Warn("action script failed", "container", c.ID, "script", when, "error", err)
	}
}

// runScript runs s with its timeout. An error includes the end of the script's output.
func runScript(
	ctx context.Context, s cluster.Script, when string, run func(context.Context, []string, io.Writer) (int, error),
) error {
	limited, cancel := context.WithTimeout(ctx, s.Timeout())
	defer cancel()
	var output tailBuffer
	code, err := run(limited, append(interpreter(s.Text), "-c", s.Text, when), &output)
	words := strings.TrimSpace(output.String())
	if words != "" {
		words = api.OutputMarker + words
	}
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case limited.Err() != nil:
		return fmt.Errorf("the %s script was killed after %s%s", when, s.Timeout(), words)
	case err != nil:
		return fmt.Errorf("failed to run the %s script: %w", when, err)
	case code != 0:
		return fmt.Errorf("the %s script failed with exit code %d%s", when, code, words)
	}
	return nil
}

// interpreter returns the command in the script's #! line, or /bin/sh. It must accept -c, as shells and Python do.
func interpreter(text string) []string {
	first, _, _ := strings.Cut(text, "\n")
	if words := strings.Fields(strings.TrimPrefix(first, "#!")); strings.HasPrefix(first, "#!") && len(words) > 0 {
		return words
	}
	return []string{"/bin/sh"}
}

// runOnHost runs a program and returns its exit code. Its process group is killed when ctx is done, and the program is
// killed when the agent exits.
func runOnHost(ctx context.Context, args, env []string, out io.Writer) (int, error) {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Env = append([]string{"PATH=" + os.Getenv("PATH"), "HOME=/root"}, env...)
	cmd.Dir = "/"
	cmd.Stdout = out
	cmd.Stderr = out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second // background children may keep the output open
	goruntime.LockOSThread()    // Pdeathsig is tied to the parent thread
	defer goruntime.UnlockOSThread()
	err := cmd.Run()
	if exit := new(exec.ExitError); errors.As(err, &exit) {
		return exit.ExitCode(), nil
	}
	if errors.Is(err, exec.ErrWaitDelay) {
		err = nil
	}
	return 0, err
}

// tailBuffer keeps the last bytes written to it. It has a lock because writes can continue after the wait has ended.
type tailBuffer struct {
	mu  sync.Mutex
	buf []byte
}

func (l *tailBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return string(l.buf)
}

func (l *tailBuffer) Write(p []byte) (int, error) {
	const maxOutput = 500
	l.mu.Lock()
	defer l.mu.Unlock()
	l.buf = append(l.buf, p...)
	l.buf = l.buf[max(0, len(l.buf)-maxOutput):]
	return len(p), nil
}
