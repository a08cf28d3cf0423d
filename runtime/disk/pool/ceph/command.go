package ceph

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

// commandTimeout bounds a command that copies no data. Ceph's programs wait for their servers without end.
const commandTimeout = time.Minute

var errNotInstalled = errors.New("the programs of Ceph are not installed; run 'apt-get install ceph-common'")

// client runs the programs of Ceph as one user, on one pool.
type client struct{ user, pool string }

// commandError is the failure of a program. It matches the system error that the program's exit status stands for.
type commandError struct {
	text  string
	errno syscall.Errno
}

func (e commandError) Error() string { return e.text }

// failedWith reports whether a program has ended with a system error. A commandError does not unwrap to that error,
// because ENOENT may also stand for a missing pool or configuration.
func failedWith(err error, errno syscall.Errno) bool {
	var failed commandError
	return errors.As(err, &failed) && failed.errno == errno
}

// runUntil runs rbd or ceph for as long as ctx allows, and returns the output.
func (c client) runUntil(ctx context.Context, program string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, program, append([]string{"--id", c.user}, args...)...)
	cmd.WaitDelay = time.Second
	var messages bytes.Buffer
	cmd.Stderr = &messages
	out, err := cmd.Output()
	var exit *exec.ExitError
	switch {
	case errors.Is(err, exec.ErrNotFound):
		return nil, errNotInstalled
	case err != nil && ctx.Err() != nil:
		return nil, fmt.Errorf("%s %s did not finish; check 'ceph status'", program, args[0])
	case errors.As(err, &exit):
		lines := strings.Split(strings.TrimSpace(messages.String()), "\n") // its log comes first
		text := fmt.Sprintf("%s %s failed (%v): %s", program, args[0], err, lines[len(lines)-1])
		return nil, commandError{text, syscall.Errno(exit.ExitCode())}
	}
	return out, err
}

func (c client) run(ctx context.Context, program string, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	return c.runUntil(ctx, program, args...)
}

// rbd runs a command whose output does not matter.
func (c client) rbd(ctx context.Context, args ...string) error {
	_, err := c.run(ctx, "rbd", args...)
	return err
}

// query runs a command and decodes its output.
func (c client) query(ctx context.Context, result any, program string, args ...string) error {
	out, err := c.run(ctx, program, append(args, "--format", "json")...)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(out, result); err != nil {
		return fmt.Errorf("the output of %s %s has an unknown format: %w", program, args[0], err)
	}
	return nil
}
