package process

import (
	"slices"

	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// InVfork reports whether one of the processes is a child of vfork that has not called execve yet. Its parent waits
// uninterruptibly until then, so CRIU could not stop it. dash, posix_spawn and Go start each program that way.
func InVfork(pids []int) bool {
	info, err := taskinfo.Open()
	return err == nil && slices.ContainsFunc(pids, info.BlocksParent) // checkThreads reports the error
}

func (c *checker) checkVfork(t *task) {
	if !c.frozen && c.info.BlocksParent(t.pid) {
		c.transient(t, "its parent waits in vfork until it executes a program")
	}
}
