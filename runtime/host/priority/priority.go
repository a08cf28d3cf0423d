// Package priority gives the threads of this process more CPU time than the programs that it starts.
//
// The one rule for callers: nothing needs to be undone before a program is started, because the kernel gives every new
// process and thread the default priority (SCHED_FLAG_RESET_ON_FORK).
package priority

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// nice gives a thread nine times the CPU time of one with the default priority. CRIU's priority is still higher.
const nice = -10

// Threads appear in bursts, so the interval between two scans doubles while there are no new ones.
const minInterval, maxInterval = 100 * time.Millisecond, 2 * time.Second

// Keep raises the priority of all present and future threads until ctx is done. It fails without CAP_SYS_NICE. It
// leaves a thread alone whose nice value or scheduling policy is not the default.
func Keep(ctx context.Context) error {
	var seen map[int]bool
	interval := wait.Backoff{First: minInterval, Max: maxInterval}
	for {
		threads, err := proc.OwnThreads()
		if err != nil {
			return fmt.Errorf("failed to list the threads: %w", err)
		}
		now := make(map[int]bool, len(threads))
		for _, id := range threads {
			now[id] = true
			if seen[id] {
				continue
			}
			interval.Reset()
			if err := raise(id); err != nil && !errors.Is(err, unix.ESRCH) {
				return fmt.Errorf("failed to set the nice value of thread %d to %d: %w", id, nice, err)
			}
		}
		seen = now
		if wait.Sleep(ctx, wait.Aligned(interval.Next())) != nil {
			return nil
		}
	}
}

func raise(thread int) error {
	now, err := unix.SchedGetAttr(thread, 0)
	if err != nil || now.Policy != unix.SCHED_NORMAL || now.Nice != 0 {
		return err
	}
	return unix.SchedSetAttr(thread, &unix.SchedAttr{Flags: unix.SCHED_FLAG_RESET_ON_FORK, Nice: nice}, 0)
}
