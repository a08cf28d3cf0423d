package activity

import (
	"path"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// addDescriptors sets the first timer of the processes, and the one that keeps the container awake.
func addDescriptors(b *budget.Budget, a *runtime.Activity, pids []int) {
	for _, pid := range pids {
		_ = proc.EachDescriptor(pid, func(fd proc.Descriptor) error { // the process may have exited
			if path.Base(strings.TrimSuffix(fd.Target, proc.Deleted)) == runtime.KeepAwakeFile {
				a.KeptAwakeBy = describe(proc.Status(pid))
			}
			if fd.Target == "anon_inode:[timerfd]" {
				addTimer(a, timeLeft(string(proc.FDInfoHead(pid, fd.FD))))
			}
			return b.Spend("the open files", 0)
		})
	}
}

func addTimer(a *runtime.Activity, left time.Duration) {
	isFirst := a.Timer.IsZero() || left < time.Until(a.Timer)
	if left > 0 && isFirst {
		a.Timer = time.Now().Round(0).Add(left)
	}
}

// describe keeps no part of the status, which can be large.
func describe(status proc.Fields) runtime.GuestProcess {
	return runtime.GuestProcess{PID: status.OuterPID(), Name: strings.Clone(status.Text("Name"))}
}

// process holds fields of a status file.
type process struct {
	runtime.GuestProcess
	parent, session int // on the host
	catchesSIGCHLD  bool
}

// processes holds processes by their IDs on the host.
type processes map[int]process

// readProcesses leaves out the processes that have exited.
func readProcesses(b *budget.Budget, pids []int) processes {
	all := processes{}
	for _, pid := range pids {
		if b.Spend("the processes", processCost) != nil {
			break
		}
		if status := proc.Status(pid); status != "" && status.Word("State") != "Z" {
			caught, _ := strconv.ParseUint(status.Word("SigCgt"), 16, 64)
			all[pid] = process{
				GuestProcess: describe(status), parent: status.Int("PPid"), session: status.Int("NSsid"),
				catchesSIGCHLD: caught&(1<<(unix.SIGCHLD-1)) != 0,
			}
		}
	}
	return all
}

// isCron reports whether a process is a cron daemon, or a copy that it has forked for a job.
func (p process) isCron() bool { return p.Name == "cron" || p.Name == "crond" }

// tasks returns the processes that may be jobs: the children of cron, and those that lead a session.
func (all processes) tasks() (found []runtime.Task) {
	for pid, p := range all {
		ofCron := all[p.parent].isCron()
		if ofCron || p.session == pid {
			found = append(found, runtime.Task{GuestProcess: p.GuestProcess, OfCron: ofCron})
		}
	}
	return found
}

// CronDaemon is a running cron. It sleeps until the next minute, and reads the time of day only then.
type CronDaemon struct {
	PID int // on the host
	// Interruptible says that SIGCHLD ends its sleep, as after each job.
	Interruptible bool
}

// CronDaemons returns those among the processes. Its limits are wider than those of Read.
func CronDaemons(pids []int) (found []CronDaemon) {
	all := readProcesses(budget.New(), pids)
	for pid, p := range all {
		if p.isCron() && !all[p.parent].isCron() {
			found = append(found, CronDaemon{PID: pid, Interruptible: p.catchesSIGCHLD})
		}
	}
	return found
}
