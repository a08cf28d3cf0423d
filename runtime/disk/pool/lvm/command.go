package lvm

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"
)

// commandTimeout bounds one command, including its wait for the lock of the volume group.
const commandTimeout = 2 * time.Minute

var errNotInstalled = errors.New("LVM is not installed; run 'apt-get install lvm2 thin-provisioning-tools'")

// run runs a program. The context can only keep it from starting, because an LVM command that is killed may leave
// devices suspended.
func run(ctx context.Context, out io.Writer, program string, args ...string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	cmd := exec.Command(program, args...)
	cmd.Env = append(os.Environ(), "LC_ALL=C", "LVM_SUPPRESS_FD_WARNINGS=1")
	var messages bytes.Buffer
	cmd.Stdout = out
	cmd.Stderr = &messages
	if err := cmd.Start(); errors.Is(err, exec.ErrNotFound) {
		return errNotInstalled
	} else if err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() { done <- cmd.Wait() }() // a process that waits for a dead disk cannot be killed
	select {
	case err := <-done:
		if err != nil {
			text := strings.Join(strings.Fields(messages.String()), " ")
			return fmt.Errorf("%s %s failed (%w): %s", program, args[0], err, text)
		}
		return nil
	case <-time.After(commandTimeout):
		_ = cmd.Process.Kill() // it may just have ended
		return fmt.Errorf("%s %s did not finish within %s; check the disks of the volume group", program, args[0],
			commandTimeout)
	}
}

// change runs an LVM command.
func change(ctx context.Context, args ...string) error { return run(ctx, nil, "lvm", args...) }

// report runs lvs or vgs and returns the rows.
func report[Row any](ctx context.Context, command, fields string, args ...string) ([]Row, error) {
	const settings = "log/report_command_log=0 report/compact_output=0" // the host's could change the format
	args = append([]string{
		command, "--reportformat", "json", "--units", "b", "--nosuffix", "--binary", "--config", settings,
		"--options", fields,
	}, args...)
	var out bytes.Buffer
	if err := run(ctx, &out, "lvm", args...); err != nil {
		return nil, err
	}
	var parsed struct{ Report []map[string][]Row }
	if err := json.Unmarshal(out.Bytes(), &parsed); err != nil || len(parsed.Report) != 1 {
		return nil, errors.Join(fmt.Errorf("the report of %s has an unknown format", command), err)
	}
	return parsed.Report[0][strings.TrimSuffix(command, "s")], nil
}
