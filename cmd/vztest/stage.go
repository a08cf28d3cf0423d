package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// runStage runs the tests of a stage with one go test. That command has only one -run pattern for all packages, and
// names repeat between them. So it starts each test binary through this program, which adds the package's pattern.
func runStage(s stage, results *report) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	patterns, err := os.MkdirTemp("", "vztest-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(patterns)

	// make check runs go vet.
	cmd := exec.Command("go", "test", "-json", "-count=1", "-vet=off", "-timeout=40m", "-parallel=4",
		fmt.Sprint("-p=", s.packagesAtOnce), fmt.Sprintf("-exec='%s' -patterns '%s'", self, patterns))
	if s.race {
		// The compiler must not starve the clusters that already run, or their leaders lose their leases.
		cmd.Args = append(cmd.Args, "-race", "-toolexec=nice")
		// Without the option, each test binary sleeps for a second before it exits.
		cmd.Env = append(os.Environ(), "CGO_ENABLED=1", "GORACE=atexit_sleep_ms=0")
	}
	for _, dir := range s.dirs() {
		if err := writePattern(patterns, dir, s.names(dir)); err != nil {
			return err
		}
		cmd.Args = append(cmd.Args, "./"+dir)
	}
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}

	fmt.Printf("== %s: %d tests\n", s.title, len(s.tests))
	began := time.Now()
	if err := cmd.Start(); err != nil {
		return err
	}
	readErr := results.read(events)
	exitErr := cmd.Wait()
	fmt.Printf("== %s took %s\n", s.title, time.Since(began).Round(time.Second))

	if err := errors.Join(readErr, exitErr, results.checkComplete(s.tests)); err != nil {
		return fmt.Errorf("%s failed: %w", s.title, err)
	}
	return nil
}

// patternFile returns the file below patterns that selects the tests of the package in dir.
func patternFile(patterns, dir string) (string, error) {
	absolute, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	resolved, err := filepath.EvalSymlinks(absolute)
	return filepath.Join(patterns, resolved, ".run"), err
}

func writePattern(patterns, dir string, names []string) error {
	file, err := patternFile(patterns, dir)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	return os.WriteFile(file, []byte("^("+strings.Join(names, "|")+")$"), 0o600)
}

// startTestBinary replaces this process with the test binary of the package in the working directory.
func startTestBinary(patterns string, command []string) error {
	testenv.Reset()
	file, err := patternFile(patterns, ".")
	if err != nil {
		return err
	}
	pattern, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	return syscall.Exec(command[0], append(command, "-test.run="+string(pattern)), os.Environ())
}
