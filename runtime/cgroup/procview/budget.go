package procview

import (
	goruntime "runtime"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// The server's CPU time counts against no container's limit. A container may therefore use only a share of it, and the
// answers to it are delayed beyond that.
const (
	shareOfCPU  = 10                    // for each of its CPUs, a container gets one part in so many of a core
	savedTime   = 10 * time.Second      // it can save up the share of this long
	transitCost = 80 * time.Microsecond // what a request costs outside of its handler
	// maxDelay also bounds the delay of a freeze or a kill, because the kernel waits for the answer. A signal does not
	// end the delay, or a program could avoid it with a timer.
	maxDelay = 2 * time.Second
)

// account holds the CPU time that one container has used.
type account struct {
	paid    time.Time // when its share covers all its requests so far
	cpus    int
	counted time.Time // when cpus was read
}

// charge adds the cost of a request, and returns the delay of its answer.
func (a *account) charge(now time.Time, cost time.Duration) time.Duration {
	debt := max(a.paid.Sub(now), -savedTime)
	debt += cost * shareOfCPU / time.Duration(max(a.cpus, 1))
	debt = min(debt, maxDelay)
	a.paid = now.Add(debt)
	return max(debt, 0)
}

// budgets holds the account of each container that has made a request lately.
type budgets struct {
	cpus func(id int) int

	mu    sync.Mutex
	of    map[int]*account // by CTID
	swept time.Time
}

// spend calls handle, which returns the CTID that it has worked for, and waits while that container is over its share.
// The host, with CTID 0, never waits.
func (b *budgets) spend(handle func() (container int)) {
	goruntime.LockOSThread()
	before := threadTime()
	container := handle()
	cost := threadTime() - before + transitCost
	goruntime.UnlockOSThread()
	if container != 0 {
		time.Sleep(b.charge(container, time.Now(), cost))
	}
}

func (b *budgets) charge(container int, now time.Time, cost time.Duration) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.sweep(now)
	a := b.of[container]
	if a == nil {
		a = &account{}
		b.of[container] = a
	}
	if now.Sub(a.counted) > savedTime {
		a.cpus = b.cpus(container)
		a.counted = now
	}
	return a.charge(now, cost)
}

// sweep forgets the accounts that are as good as new.
func (b *budgets) sweep(now time.Time) {
	if now.Sub(b.swept) < savedTime {
		return
	}
	b.swept = now
	for container, a := range b.of {
		if now.Sub(a.paid) > savedTime {
			delete(b.of, container)
		}
	}
}

func threadTime() time.Duration {
	var used unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &used) // never fails for this clock
	return time.Duration(used.Nano())
}
