// Package reaper makes this process a child subreaper, so that it becomes the parent of each container's init. Only the
// parent reliably learns an exit status, and only until it reaps the process. The package reaps the adopted processes
// that nothing else waits for.
//
// The one rule for callers: wait for a child as soon as it exits. A zombie that is seen in two scans is reaped.
package reaper

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// scanInterval is the time between two scans for zombies.
const scanInterval = 10 * time.Second

// Adopt makes this process the parent of its orphaned descendants. They pass to PID 1 when this process exits.
func Adopt() error {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("failed to become a child subreaper: %w", err)
	}
	return nil
}

// Reaper reaps adopted processes.
type Reaper struct {
	dead map[int]uint64 // start times of the zombies of the last scan, by pid
}

// Run calls Scan periodically until ctx is done.
func (r *Reaper) Run(ctx context.Context) {
	tick := time.NewTicker(scanInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			r.Scan()
		}
	}
}

// Scan reaps the children that were already zombies in the previous scan.
func (r *Reaper) Scan() {
	dead := map[int]uint64{}
	defer func() { r.dead = dead }()
	var one unix.Siginfo
	if err := unix.Waitid(unix.P_ALL, 0, &one, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil); err != nil ||
		one.Signo == 0 {
		return // no zombies; this avoids checking a thousand children one by one
	}
	for _, pid := range proc.OwnChildren() {
		started, is := isZombie(pid)
		switch {
		case !is:
		case r.dead[pid] != started:
			dead[pid] = started
		default:
			_, _ = unix.Wait4(pid, nil, unix.WNOHANG, nil) // another waiter may have just reaped it
		}
	}
}

// isZombie returns the start time of a process and reports whether it is a zombie.
func isZombie(pid int) (started uint64, is bool) {
	stat, _ := proc.ReadStat(pid)
	return stat.Started, stat.State == "Z"
}
