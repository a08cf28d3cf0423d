package process

import (
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// checkTraps finds the threads with a pending SIGTRAP, which CRIU refuses to dump.
func (c *checker) checkTraps() error {
	for _, t := range c.tasks {
		tids, _ := proc.Threads(t.pid) // it may have exited
		for _, tid := range tids {
			if thread := (task{status: proc.Status(tid)}); thread.hadPending(unix.SIGTRAP) {
				c.transient(t, "it has a pending SIGTRAP, which CRIU needs for itself")
			}
		}
	}
	return nil
}
