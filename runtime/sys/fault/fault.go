// Package fault injects faults at named failpoints, so that tests can prove what an agent survives. It defines the
// actions and how a test requests them. The code that passes a failpoint defines its name.
//
// The one rule for callers: create an Injector only in tests, so that production code is not wrapped.
package fault

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Action is the fault to inject at a failpoint.
type Action string

// The values of Action.
const (
	Fail  Action = "fail"  // the step fails
	Kill  Action = "kill"  // the agent gets SIGKILL
	Child Action = "child" // the agent's criu and runc processes get SIGKILL
	Stall Action = "stall" // the agent stops for StallTime, as on a swapping machine
	Slow  Action = "slow"  // its criu and runc processes stop for StallTime
	Hold  Action = "hold"  // the step waits until the test removes the Reached file
)

// StallTime is the duration of Stall and Slow.
const StallTime = 5 * time.Second

// Names of the other files in the Injector's directory.
const (
	Reached = ".reached" // suffix of the file that shows that a failpoint was reached
	Trace   = "trace"    // if it exists, the name of every failpoint passed is appended to it
)

// ErrInjected is the error of the action Fail.
var ErrInjected = errors.New("injected failure")

// Injector reads its instructions from a directory. A file named after a failpoint holds an action and optionally the
// number of the pass that triggers it: "kill 3". The file triggers once: it gets the suffix Reached before the action
// runs. With "always" instead of a number, it triggers at every pass until the test removes it.
type Injector struct {
	Host string // name of the host, for Mark

	dir string
	mu  sync.Mutex
}

// New returns an Injector for dir, which it creates if needed.
func New(dir string) (*Injector, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("failed to create the failpoint directory: %w", err)
	}
	return &Injector{dir: dir}, nil
}

// At passes a failpoint. An error must fail the step.
func (in *Injector) At(point string) error {
	action, err := in.take(point)
	if err != nil || action == "" {
		return err
	}
	switch action {
	case Fail:
		return fmt.Errorf("%s: %w", point, ErrInjected)
	case Kill:
		return killSelf()
	case Child:
		signalChildren(syscall.SIGKILL, "criu", "runc")
		return nil
	case Slow:
		time.AfterFunc(StallTime, func() { signalChildren(syscall.SIGCONT, "criu", "runc") })
		signalChildren(syscall.SIGSTOP, "criu", "runc")
		return nil
	case Stall:
		return stall()
	case Hold:
		return in.hold(point)
	}
	return fmt.Errorf("%s: unknown action %q", point, action)
}

// take records a pass of a failpoint and returns the action that is due.
func (in *Injector) take(point string) (Action, error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if err := in.trace(point); err != nil {
		return "", err
	}
	file := filepath.Join(in.dir, point)
	b, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("failed to read the action for %s: %w", point, err)
	}
	action, passage, more := strings.Cut(string(bytes.TrimSpace(b)), " ")
	if passage == "always" {
		return Action(action), nil
	}
	if n, err := strconv.Atoi(passage); err != nil && more {
		return "", fmt.Errorf("failed to read the action for %s: %w", point, err)
	} else if n > 1 {
		return "", os.WriteFile(file, fmt.Appendf(nil, "%s %d", action, n-1), 0o600)
	}
	return Action(action), os.Rename(file, file+Reached)
}

func (in *Injector) trace(point string) error {
	f, err := os.OpenFile(filepath.Join(in.dir, Trace), os.O_WRONLY|os.O_APPEND, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("failed to trace failpoint %s: %w", point, err)
	}
	defer f.Close()
	_, err = fmt.Fprintln(f, point)
	return err
}

func (in *Injector) hold(point string) error {
	for {
		if _, err := os.Stat(filepath.Join(in.dir, point+Reached)); err != nil {
			return nil
		}
		time.Sleep(5 * time.Millisecond)
	}
}

func killSelf() error {
	if err := syscall.Kill(os.Getpid(), syscall.SIGKILL); err != nil {
		return err
	}
	select {} // nothing may run after the failpoint
}

// stall stops every thread of the agent. A helper process continues it.
func stall() error {
	again := exec.Command("sh", "-c", fmt.Sprintf("sleep %g; kill -CONT %d", StallTime.Seconds(), os.Getpid()))
	if err := again.Start(); err != nil {
		return fmt.Errorf("failed to start the process that continues the agent: %w", err)
	}
	start := time.Now()
	if err := syscall.Kill(os.Getpid(), syscall.SIGSTOP); err != nil {
		return err
	}
	for time.Since(start) < StallTime { // the signal may reach this thread a little later
		time.Sleep(time.Millisecond)
	}
	return again.Wait()
}

// signalChildren signals the children of this process that have one of the given names.
func signalChildren(signal syscall.Signal, names ...string) {
	for _, pid := range proc.OwnChildren() {
		if slices.Contains(names, proc.Name(pid)) {
			_ = syscall.Kill(pid, signal)
		}
	}
}
