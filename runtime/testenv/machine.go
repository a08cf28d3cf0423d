package testenv

import (
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
)

// IsolatedVariable is set for tests that package mounttest has started again in namespaces of their own.
const IsolatedVariable = "VZCLUSTER_TEST_ISOLATED"

// ErrNoContainers is wrapped by the error that says what a machine lacks.
var ErrNoContainers = errors.New("containers cannot run here")

//go:embed machine.sh
var machineScript string

var checkMachine = sync.OnceValue(func() error {
	if os.Getenv(IsolatedVariable) != "" {
		return nil // the parent has checked, and the tests may since have covered /sys
	}
	reason, err := exec.Command("/bin/sh", "-c", machineScript).Output()
	switch {
	case err == nil:
		return nil
	case len(reason) == 0:
		return fmt.Errorf("failed to check this machine: %w", err)
	}
	return fmt.Errorf("%w: %s", ErrNoContainers, strings.TrimSpace(string(reason)))
})

// CheckMachine returns nil if this process has the privileges and the kernel to run containers, and otherwise an error
// that says what it lacks. It does not look for installed programs.
func CheckMachine() error { return checkMachine() }

// NeedRoot stops the test unless CheckMachine passes and -short is off. The user ID 0 alone is not enough.
func NeedRoot(t testing.TB) {
	t.Helper()
	SkipIfShort(t, "needs root")
	if err := CheckMachine(); err != nil {
		Missing(t, err)
	}
}
