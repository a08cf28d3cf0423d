package sleep

import (
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

// This file tells real use from probes and short jobs, without knowing any protocol. A wrong answer costs a client the
// delay of a wake, or the host some memory for one idle time.

// rowGap is the longest pause between activities that belong together.
const rowGap = 30 * time.Second

// Any of these makes a visit. A probe or a failed ssh login stays below all of them, and so do 30 random probes in an
// hour, except for about one in 400.
const (
	visitContacts    = 5                 // seconds with a new connection or a datagram, in a row
	visitConnections = 4                 // accepted without a pause, as for a page and its images
	visitBytes       = 256 << 10         // sent to those connections
	visitExchanges   = 10                // seconds with packets on open connections; sshd allows six attempts
	visitLength      = 150 * time.Second // of those connections; sshd waits 120 s for a login
)

// contactStays has the time awake after the first contacts of a row.
var contactStays = [visitContacts]time.Duration{briefIdle, briefIdle, 10 * time.Second, rowGap, rowGap}

// visit follows how a container uses the network.
type visit struct {
	latest   time.Time // use
	contacts int64     // in a row
	burst    burst
}

// burst is a use of the network without a pause.
type burst struct {
	connections, bytes, exchanges int64
	length                        time.Duration
}

func (b burst) isVisit() bool {
	served := b.connections >= visitConnections || (b.connections > 0 && b.bytes >= visitBytes)
	return served || b.exchanges >= visitExchanges || b.length >= visitLength
}

// observe describes the use between two samples, or returns "". It also returns how long the container stays awake.
func (v *visit) observe(now time.Time, was, a runtime.Activity, elapsed time.Duration) (string, time.Duration) {
	contact := usedNetwork(was, a)
	open := a.Peer.IsValid() || was.Peer.IsValid()
	if !contact && !open {
		v.burst = burst{}
		return "", 0
	}

	if now.Sub(v.latest) > rowGap {
		v.contacts = 0
	}
	v.latest = now
	accepted := a.Accepted - was.Accepted
	dialed := a.Opened - was.Opened - accepted
	fromOutside := max(accepted-dialed, 0)                  // a connection to itself is both
	if a.Forwarded > was.Forwarded && !was.Peer.IsValid() { // those of nested containers are not counted
		fromOutside = max(fromOutside, 1)
	}
	if contact {
		// In a long interval, several clients probably came in different seconds.
		answered := min(a.Datagrams.Read-was.Datagrams.Read, a.Sent-was.Sent)
		v.contacts += max(min(max(fromOutside, answered), int64(elapsed/time.Second)), 1)
	}
	if elapsed > 2*time.Second && !was.Peer.IsValid() { // it may have paused
		v.burst = burst{}
	}
	v.burst.connections += fromOutside
	v.burst.bytes += a.SentBytes - was.SentBytes
	v.burst.length += elapsed
	if open && a.Sent > was.Sent {
		v.burst.exchanges++
	}

	what := "used the network"
	if open {
		what = "had an open connection"
	}
	if v.contacts >= visitContacts || v.burst.isVisit() {
		return what, wholeTime
	}
	return what + " briefly", contactStays[v.contacts]
}

// usedNetwork reports whether a container has probably exchanged data with the outside. Pings, address resolution and
// broadcasts do not count.
func usedNetwork(was, now runtime.Activity) bool {
	connected := now.Opened > was.Opened && now.Sent > was.Sent
	queuedDatagrams := now.Unread > was.Unread
	forwarded := now.Forwarded > was.Forwarded
	return connected || queuedDatagrams || forwarded || now.Datagrams.ExternalSince(was.Datagrams)
}

// An idle container stays below these rates. Its init and its databases always do a little work.
const (
	idleCPU  = 0.02     // of a core
	idleDisk = 32 << 10 // bytes per second
)

const (
	// savedIdle is for how many seconds an idle container may save up those rates, to use them at once.
	savedIdle = 5.0
	// longWork is real use, if it is done in a row.
	longWork = time.Minute
)

// work follows how a container uses the CPU and the disk.
type work struct {
	savedCPU, savedDisk float64 // in seconds at the idle rate
	latest              time.Time
	length              time.Duration // in a row
}

// rest records a sleep.
func (w *work) rest() { *w = work{savedCPU: savedIdle, savedDisk: savedIdle} }

// observe is like visit.observe. The container stays awake for as long as it has worked.
func (w *work) observe(now time.Time, was, a runtime.Activity, elapsed time.Duration) (string, time.Duration) {
	seconds := max(elapsed.Seconds(), 1) // a rate over a moment says little
	spend := func(saved *float64, used float64) (exceeded bool) {
		left := *saved + seconds - used
		*saved = min(max(left, 0), savedIdle)
		return left < 0
	}
	cpu := (a.CPU - was.CPU).Seconds()
	var what string
	if spend(&w.savedDisk, float64(a.Disk-was.Disk)/idleDisk) {
		what = "used its disk"
	}
	if spend(&w.savedCPU, cpu/idleCPU) {
		what = fmt.Sprintf("used %.0f%% of a core", 100*cpu/seconds)
	}
	if what == "" {
		return "", 0
	}

	if now.Sub(w.latest) > rowGap {
		w.length = 0
	}
	w.latest = now
	w.length += elapsed
	if w.length >= longWork {
		return what, wholeTime
	}
	return what, max(w.length, briefIdle)
}

const (
	// jobStart is how long after a timer a new task counts as its job.
	jobStart = 5 * time.Second
	// longestJob is how long a job may wait for something and keep its container awake. It may also be a new daemon.
	longestJob = time.Hour
)

// jobs follows the tasks that cron or a timer has started. Many of them wait, for example for a random time.
type jobs struct {
	began map[int]time.Time // by PID, for each task; zero: it is no job
	last  runtime.GuestProcess
}

// observe takes the present tasks, and the time of the latest timer.
func (j *jobs) observe(now time.Time, tasks []runtime.Task, timer time.Time) {
	afterTimer := j.began != nil && now.Sub(timer).Abs() <= jobStart
	next := jobs{began: make(map[int]time.Time, len(tasks))}
	for _, task := range tasks {
		began, known := j.began[task.PID]
		if !known && (task.OfCron || afterTimer) {
			began = now
		}
		next.began[task.PID] = began
		if began.After(next.began[next.last.PID]) {
			next.last = task.GuestProcess
		}
	}
	*j = next
}

// running returns the newest job that keeps the container awake.
func (j *jobs) running(now time.Time) (runtime.GuestProcess, bool) {
	return j.last, now.Sub(j.began[j.last.PID]) < longestJob
}
