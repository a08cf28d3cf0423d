// Package mounttest runs the tests of a package in a mount namespace of their own. Their mounts then end with them, and
// no namespace that another test creates meanwhile keeps a copy of them.
//
// The one rule for callers: use it only in TestMain, and call testenv.NeedRoot in every test that needs the namespace.
// Where that function stops tests, no namespace is created.
package mounttest

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// Run calls run, which is the method of testing.M, in a child process, and returns the exit code.
func Run(run func() int) int {
	return isolate(run, syscall.CLONE_NEWNS, func() error { return nil })
}

// RunWithNetwork is like Run, but also creates a network namespace. It calls prepare in the new namespaces first.
func RunWithNetwork(run func() int, prepare func() error) int {
	return isolate(run, syscall.CLONE_NEWNS|syscall.CLONE_NEWNET, prepare)
}

func isolate(run func() int, namespaces uintptr, prepare func() error) int {
	if os.Getenv(testenv.IsolatedVariable) != "" {
		if err := prepare(); err != nil {
			fmt.Fprintln(os.Stderr, "failed to prepare the namespaces of the tests:", err)
			return 1
		}
		return run()
	}

	testenv.Reset()
	flag.Parse()
	if testing.Short() || testenv.CheckMachine() != nil {
		return run()
	}

	child := exec.Command("/proc/self/exe", os.Args[1:]...)
	child.Env = append(os.Environ(), testenv.IsolatedVariable+"=1")
	child.Stdout = os.Stdout
	child.Stderr = os.Stderr
	// Go also makes all mounts private.
	child.SysProcAttr = &syscall.SysProcAttr{Unshareflags: namespaces, Pdeathsig: syscall.SIGKILL}
	err := child.Run()
	if err == nil {
		return 0
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || !exit.Exited() {
		fmt.Fprintln(os.Stderr, "failed to run the tests in namespaces of their own:", err)
	}
	return 1
}
