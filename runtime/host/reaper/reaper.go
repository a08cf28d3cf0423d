// Package reaper makes this process a child subreaper, so that it becomes the parent of each container's init. Only the
// parent reliably learns an exit status, and only until it reaps the process. The package reaps the adopted processes
// that nothing else waits for.
//
// The one rule for callers: wait for a child as soon as it exits. A zombie that is seen in two scans is reaped.
package reaper

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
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
	dead map[int]string // start times of the zombies of the last scan, by pid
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
	dead := map[int]string{}
	defer func() { r.dead = dead }()
	var one unix.Siginfo
	if err := unix.Waitid(unix.P_ALL, 0, &one, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil); err != nil ||
		one.Signo == 0 {
		return // no zombies; this avoids checking a thousand children one by one
	}
	for _, pid := range children() {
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

// children lists the children of this process, including zombies.
func children() (pids []int) {
	files, _ := filepath.Glob("/proc/self/task/*/children")
	for _, f := range files {
		b, _ := os.ReadFile(f) // a thread may have exited
		for _, word := range strings.Fields(string(b)) {
			if pid, err := strconv.Atoi(word); err == nil {
				pids = append(pids, pid)
			}
		}
	}
	return pids
}

// isZombie returns the start time of a process and reports whether it is a zombie.
func isZombie(pid int) (started string, is bool) {
	stat, err := runtime.ReadStat(pid)
	if err != nil {
		return "", false
	}
	return stat.Fields[19], stat.State == "Z"
}
