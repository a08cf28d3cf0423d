package process

import (
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// checkDumpable finds the threads that CRIU refuses to dump.
func (c *checker) checkDumpable() error {
	for _, t := range c.tasks {
		tids, _ := proc.Threads(t.pid) // it may have exited
		for _, tid := range tids {
			if thread := (task{status: proc.Status(tid)}); thread.hadPending(unix.SIGTRAP) {
				c.transient(t, "it has a pending SIGTRAP, which CRIU needs for itself")
			}
			for _, kind := range []string{"pid", "time"} {
				link := "task/" + strconv.Itoa(tid) + "/ns/" + kind
				// A new pid namespace has no link before its first process.
				forChildren := proc.Link(t.pid, link+"_for_children")
				if own := proc.Link(t.pid, link); own != "" && own != forChildren {
					c.transient(t, "it has created a "+kind+" namespace for its children")
				}
			}
		}
	}
	return nil
}
