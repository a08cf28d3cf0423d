package runc

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// initScope is systemd's own cgroup. On v2 it is created in advance and exec'd commands join it: a process in the
// container's top cgroup would keep systemd from enabling controllers, and its units would have no limits.
const initScope = "init.scope"

// Spawn implements runtime.OCI.
func (r *Runc) Spawn(ctx context.Context, id int, o runtime.ExecOptions, stdin *os.File) (pid int, err error) {
	st, err := r.Status(id)
	if err != nil {
		return 0, err
	}
	if !st.Running {
		return 0, fmt.Errorf("container %d: %w", id, runtime.ErrNotRunning)
	}
	if r.cfg.ExpectCommand != nil {
		r.cfg.ExpectCommand()
	}
	dir, err := os.MkdirTemp(filepath.Join(r.cfg.State, strconv.Itoa(id)), "exec-") // not on disk, which may be full
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	log := filepath.Join(dir, "log")
	pidFile := filepath.Join(dir, "pid")
	process := filepath.Join(dir, "process.json")
	spec, err := r.readSpec(id)
	if err != nil {
		return 0, err
	}
	if err := r.writeProcess(process, spec, st.PID, o); err != nil {
		return 0, err
	}
	saved, err := openSavedFilter(r.recordFile(id))
	if err != nil {
		return 0, err
	}
	// A sync may freeze the container for a moment at any time. The command then waits for the thaw.
	args := []string{"--log", log, "exec", "--ignore-paused", "--detach", "--pid-file", pidFile, "--process", process}
	if s, err := r.record(id); err == nil && r.cfg.Unified {
		if _, err := os.Stat(filepath.Join(s.Cgroups[""], initScope)); err == nil {
			args = append(args, "--cgroup", initScope)
		}
	}
	command := func(state string) *exec.Cmd {
		cmd := r.command(ctx, state, append(args, strconv.Itoa(id))...)
		cmd.Stdin = stdin
		cmd.Env = append(cmd.Env, "GOMAXPROCS=1") // runc does one thing at a time, and idle threads only cost CPU time
		return cmd
	}
	cmd := command(dir)
	f, err := saved.load(filepath.Join(dir, strconv.Itoa(id), recordName), spec.Linux.Seccomp)
	inherits := err == nil && f.start(cmd) == nil
	if inherits {
		err = cmd.Wait()
	} else {
		err = command(r.cfg.State).Run()
	}
	if err != nil {
		go reapOrphans()
		return 0, fmt.Errorf("runc exec: %w: %s", err, lastError(log))
	}
	if pid, err = readPID(pidFile); err == nil && !inherits {
		_ = saved.save(ctx, pid, st.PID) // after a failure runc compiles the filter again
	}
	return pid, err
}

// reapTimeout is how long the orphans of a killed runc may take to exit.
const reapTimeout = time.Second

// reapOrphans reaps the processes that a killed runc has left to this process. Until then the container's PID 1 cannot
// exit.
func reapOrphans() {
	for end := time.Now().Add(reapTimeout); time.Now().Before(end); time.Sleep(reapTimeout / 20) {
		for _, pid := range proc.OwnChildren() {
			if strings.HasPrefix(proc.Name(pid), "runc:[") {
				_, _ = unix.Wait4(pid, nil, unix.WNOHANG, nil)
			}
		}
	}
}

func readPID(file string) (int, error) {
	b, err := os.ReadFile(file)
	if err != nil {
		return 0, fmt.Errorf("failed to read runc's pid file: %w", err)
	}
	pid, err := strconv.Atoi(string(b))
	if err != nil {
		return 0, fmt.Errorf("failed to read runc's pid file: %w", err)
	}
	return pid, nil
}

// readSpec returns the specification with which a container was started or restored.
func (r *Runc) readSpec(id int) (*specs.Spec, error) {
	var spec specs.Spec
	b, err := os.ReadFile(filepath.Join(r.bundle(id), "config.json"))
	if err == nil {
		err = json.Unmarshal(b, &spec)
	}
	if err != nil {
		return nil, fmt.Errorf("failed to read the specification of container %d: %w; restart the container", id, err)
	}
	return &spec, nil
}

// writeProcess writes the description of a command to a file for runc. Arguments would show the environment to all
// users of the host.
func (r *Runc) writeProcess(file string, spec *specs.Spec, init int, o runtime.ExecOptions) error {
	p, err := stall.Run(&r.stalls, init, stall.Timeout, func() (specs.Process, error) {
		return execProcess(spec, fmt.Sprintf("/proc/%d/root", init), o)
	})
	if err != nil {
		return err
	}
	b, err := json.Marshal(p)
	if err != nil {
		return err
	}
	return os.WriteFile(file, b, 0o600)
}
