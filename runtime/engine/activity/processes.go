package activity

import (
	"path"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// addDescriptors sets the first timer of the processes, and the one that keeps the container awake.
func addDescriptors(a *runtime.Activity, pids []int) {
	for _, pid := range pids {
		fds, _ := proc.Descriptors(pid) // the process may have exited
		for _, fd := range fds {
			if path.Base(strings.TrimSuffix(fd.Target, proc.Deleted)) == runtime.KeepAwakeFile {
				a.KeptAwakeBy = describe(proc.Status(pid))
			}
			if fd.Target != "anon_inode:[timerfd]" {
				continue
			}
			left := timeLeft(string(proc.FDInfo(pid, fd.FD)))
			if left <= 0 {
				continue
			}
			if a.Timer.IsZero() || left < time.Until(a.Timer) {
				a.Timer = time.Now().Round(0).Add(left)
			}
		}
	}
}

func describe(status proc.Fields) runtime.GuestProcess {
	return runtime.GuestProcess{PID: status.InnerPID(), Name: status.Text("Name")}
}

// statuses holds the status files of processes, by their IDs on the host.
type statuses map[int]proc.Fields

// readStatuses leaves out the processes that have exited.
func readStatuses(pids []int) statuses {
	all := statuses{}
	for _, pid := range pids {
		if status := proc.Status(pid); status != "" && status.Word("State") != "Z" {
			all[pid] = status
		}
	}
	return all
}

// isCron reports whether a process is a cron daemon, or a copy that it has forked for a job.
func (s statuses) isCron(pid int) bool {
	name := s[pid].Text("Name")
	return name == "cron" || name == "crond"
}

// tasks returns the processes that may be jobs: the children of cron, and those that lead a session.
func (s statuses) tasks() (all []runtime.Task) {
	for pid, status := range s {
		ofCron := s.isCron(status.Int("PPid"))
		if ofCron || status.Int("NSsid") == pid {
			all = append(all, runtime.Task{GuestProcess: describe(status), OfCron: ofCron})
		}
	}
	return all
}

// CronDaemon is a running cron. It sleeps until the next minute, and reads the time of day only then.
type CronDaemon struct {
	PID int // on the host
	// Interruptible says that SIGCHLD ends its sleep, as after each job.
	Interruptible bool
}

// CronDaemons returns those among the processes.
func CronDaemons(pids []int) (found []CronDaemon) {
	all := readStatuses(pids)
	for pid, status := range all {
		if all.isCron(pid) && !all.isCron(status.Int("PPid")) {
			caught, _ := strconv.ParseUint(status.Word("SigCgt"), 16, 64)
			found = append(found, CronDaemon{PID: pid, Interruptible: caught&(1<<(unix.SIGCHLD-1)) != 0})
		}
	}
	return found
}
