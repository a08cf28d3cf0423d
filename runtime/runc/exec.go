package runc

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// initScope is the cgroup that systemd lives in. On v2 commands join it, and so it is there from the start: while a process is in the
// container's top one, the kernel lets systemd switch on no controller, and its units would be without their limits.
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
	who, err := whoRuns(st.PID, o)
	if err != nil {
		return 0, err
	}
	dir, err := os.MkdirTemp(filepath.Join(r.cfg.State, strconv.Itoa(id)), "exec-") // not on a disk, which may be full
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	log, pidFile := filepath.Join(dir, "log"), filepath.Join(dir, "pid")
	args := append([]string{"--log", log, "exec", "--detach", "--pid-file", pidFile}, who...)
	if s, err := r.record(id); err == nil && r.cfg.Unified {
		if _, err := os.Stat(filepath.Join(s.Cgroups[""], initScope)); err == nil {
			args = append(args, "--cgroup", initScope)
		}
	}
	for _, e := range o.Env {
		args = append(args, "--env", e)
	}
	cmd := r.command(ctx, append(append(args, strconv.Itoa(id)), o.Args...)...)
	cmd.Stdin = stdin
	if err := cmd.Run(); err != nil {
		go bury()
		return 0, fmt.Errorf("runc exec: %w: %s", err, lastError(log))
	}
	return readPID(pidFile)
}

// buryTime is how long what a runc that was killed has left may take to end.
const buryTime = time.Second

// bury takes note of the end of what a runc that was killed has left to this process. While nobody does, PID 1 of the container
// cannot end.
func bury() {
	for end := time.Now().Add(buryTime); time.Now().Before(end); time.Sleep(buryTime / 20) {
		lists, _ := filepath.Glob("/proc/self/task/*/children")
		for _, list := range lists {
			b, _ := os.ReadFile(list) // the thread may have ended
			for _, child := range strings.Fields(string(b)) {
				name, _ := os.ReadFile("/proc/" + child + "/comm")
				if pid, err := strconv.Atoi(child); err == nil && strings.HasPrefix(string(name), "runc:[") {
					_, _ = unix.Wait4(pid, nil, unix.WNOHANG, nil)
				}
			}
		}
	}
}

func readPID(file string) (int, error) {
	b, err := os.ReadFile(file)
	if err != nil {
		return 0, fmt.Errorf("read which process runc has started: %w", err)
	}
	pid, err := strconv.Atoi(string(b))
	if err != nil {
		return 0, fmt.Errorf("read which process runc has started: %w", err)
	}
	return pid, nil
}

// whoRuns are the options for the user that a command runs as, and for where.
func whoRuns(init int, o runtime.ExecOptions) ([]string, error) {
	u := user{home: "/root"}
	if o.User != "" {
		var err error
		if u, err = lookUp(fmt.Sprintf("/proc/%d/root", init), o.User); err != nil {
			return nil, err
		}
	}
	dir := u.home
	if o.Dir != "" {
		dir = o.Dir
	}
	args := []string{"--cwd", dir, "--env", "HOME=" + u.home}
	if o.User != "" {
		args = append(args, "--user", fmt.Sprintf("%d:%d", u.uid, u.gid))
	}
	for _, g := range u.groups {
		args = append(args, "--additional-gids", g)
	}
	return args, nil
}
