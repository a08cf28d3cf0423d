// Package mounttest runs the tests of a package in a mount namespace of their own. Their mounts then end with them, and
// no namespace that another test creates meanwhile keeps a copy of them.
//
// The one rule for callers: use it only in TestMain.
package mounttest

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
)

const inside = "VZCLUSTER_MOUNTTEST"

// Run calls run, which is the method of testing.M, and returns the exit code. As root it does so in a child process.
func Run(run func() int) int {
	if os.Geteuid() != 0 || os.Getenv(inside) != "" {
		return run()
	}
	child := exec.Command("/proc/self/exe", os.Args[1:]...)
	child.Env = append(os.Environ(), inside+"=1")
	child.Stdout = os.Stdout
	child.Stderr = os.Stderr
	child.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS} // Go also makes all mounts private
	if err := child.Run(); err != nil {
		if exit := (*exec.ExitError)(nil); !errors.As(err, &exit) {
			fmt.Fprintln(os.Stderr, err)
		}
		return 1
	}
	return 0
}
