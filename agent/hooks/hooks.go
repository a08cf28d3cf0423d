// Package hooks runs programs that the administrator supplies: the hooks in a host's hooks_dir and the action scripts
// of containers. It does not decide when they run.
//
// The one rule for callers: these programs run as root, so only root may supply them.
package hooks

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Dir is a host's directory of hooks.
type Dir struct {
	Path string
	Host string // for error messages
}

// hookTimeout limits the run time of a hook.
const hookTimeout = 30 * time.Minute

// Run runs the named hook. Hooks run as root at the cluster's request, so the file must be owned by root and writable
// only by root.
func (d *Dir) Run(ctx context.Context, name string, args ...string) error {
	if err := cluster.CheckHook(name); err != nil {
		return err
	}
	path, err := d.find(name)
	if err != nil {
		return err
	}
	return RunProgram(ctx, path, args...)
}

// Check returns an error with api.CodeRefused if Run could not start the named hook.
func (d *Dir) Check(name string) error {
	err := cluster.CheckHook(name)
	if err == nil {
		_, err = d.find(name)
	}
	if err == nil || errors.As(err, new(*api.Error)) {
		return err
	}
	return api.Errorf(api.CodeRefused, "check the name, or put the hook on that host", "%v", err)
}

// find returns the path of a hook after checking its owner and permissions.
func (d *Dir) find(name string) (string, error) {
	path := filepath.Join(d.Path, name)
	info, err := os.Lstat(path)
	if err != nil {
		return "", fmt.Errorf("cannot run hook %s on %s: %w", name, d.Host, err)
	}

	st, ok := info.Sys().(*syscall.Stat_t)
	otherOwner := ok && st.Uid != uint32(os.Geteuid())
	othersCanWrite := info.Mode().Perm()&0o022 != 0
	if !info.Mode().IsRegular() || othersCanWrite || otherOwner {
		return "", api.Errorf(api.CodeRefused, "run chown root and chmod 0755 on it",
			"hook %s on %s must be a regular file that only root can write", path, d.Host)
	}
	return path, nil
}

// RunProgram runs a program with the timeout of a hook. An error includes the end of the program's output.
func RunProgram(ctx context.Context, path string, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, hookTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.WaitDelay = time.Second // background children may keep the output open
	out, err := cmd.CombinedOutput()
	if err == nil || errors.Is(err, exec.ErrWaitDelay) {
		return nil
	}
	const maxOutput = 500
	text := strings.TrimSpace(string(out))
	if text != "" {
		text = api.OutputMarker + text[max(0, len(text)-maxOutput):]
	}
	action := args[max(0, len(args)-3):] // the earlier arguments of ipmitool identify an account
	return fmt.Errorf("%s %s: %w%s", filepath.Base(path), strings.Join(action, " "), err, text)
}
