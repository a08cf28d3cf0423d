package engine

import (
	"fmt"
	"io/fs"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/engine/activity"
	"github.com/vzcluster/vzcluster/runtime/engine/crontab"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

const (
	// cronDelay is how long after its time a job has certainly begun.
	cronDelay = 3 * time.Second
	// cronTick is the longest time for which cron does not read the clock.
	cronTick = 61 * time.Second
	// maxCronDaemons is how many daemons of a container have their tables read.
	maxCronDaemons = 4
)

// nextCronJob returns when a running container must be awake for the next job of cron. pids are its processes.
func (r *guestReader) nextCronJob(id int, pids []int) (runtime.CronJob, error) {
	daemons := activity.CronDaemons(pids)
	if len(daemons) == 0 {
		return runtime.CronJob{}, nil
	}
	first, err := readGuest(r, id, stall.Timeout, func(files fs.FS) (first runtime.CronJob) {
		root := files.(guestFiles)
		root.followLinks = true // as for /etc/localtime
		for _, d := range daemons[:min(len(daemons), maxCronDaemons)] {
			job := cronJob(root, d)
			if first.From.IsZero() || (!job.From.IsZero() && job.From.Before(first.From)) {
				first = job
			}
		}
		return first
	})
	if err != nil {
		return first, fmt.Errorf("failed to read the tables of cron: %w", err)
	}
	return first, nil
}

// cronJob is nextCronJob for one daemon.
func cronJob(root fs.FS, d activity.CronDaemon) runtime.CronJob {
	started := crontab.Daemon{Args: readList(d.PID, "cmdline")[1:], Env: readList(d.PID, "environ")}
	due := crontab.Next(root, started, time.Now().Add(-cronDelay))
	if due.IsZero() {
		return runtime.CronJob{}
	}
	if d.Interruptible { // by interruptCron
		return runtime.CronJob{From: due, Until: due.Add(cronDelay)}
	}
	return runtime.CronJob{From: due.Add(-cronTick), Until: due.Add(cronDelay), Lag: cronTick + cronDelay}
}

// readList returns at least one string of a file in /proc that separates them with null bytes.
func readList(pid int, name string) []string {
	const limit = 32 << 10
	text, _ := proc.ReadHead(proc.Path(pid, name), limit) // it may have exited
	return strings.Split(text, "\x00")
}

// interruptCron makes the cron daemons among the processes read the clock. After a wake they would first finish a sleep
// of up to a minute, and then skip the jobs that were due meanwhile.
func interruptCron(pids []int) {
	for _, d := range activity.CronDaemons(pids) {
		if d.Interruptible {
			_ = unix.Kill(d.PID, unix.SIGCHLD) // it may have exited
		}
	}
}
