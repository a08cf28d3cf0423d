package sleep

import (
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
)

// CLOCK_MONOTONIC stops during a sleep, and the host cannot see most timeouts. So a container owes them a second awake
// for each sleepRatio seconds asleep. Any time awake pays for that. At maxDebt, it wakes and pays everything.
const (
	sleepRatio = 20
	maxDebt    = 3 * time.Minute
	debtRetry  = 15 * time.Minute // after a wake that has failed
)

// debt is the time awake that a container owes its relative timers.
type debt struct {
	owed   time.Duration
	paying bool
}

func (d *debt) asleep(slept time.Duration) {
	d.owed = min(d.owed+slept/sleepRatio, maxDebt)
	d.paying = d.paying || d.owed == maxDebt
}

func (d *debt) awake(elapsed time.Duration) {
	d.owed = max(d.owed-elapsed, 0)
	d.paying = d.paying && d.owed > 0
}

// A container wakes timerLead before its timer, and wakeTime earlier for each one that must wake after it.
const timerLead, wakeTime, maxLead = 2 * time.Second, time.Second, 2 * time.Minute

// sleeper is a sleeping container, as planWakes needs it.
type sleeper struct {
	id     int
	timer  time.Time // zero: none
	inDebt bool
	waking bool
}

// sleeper describes the entry of a sleeping container. One without --sleep-after would stay awake, so it has no debt.
func (e *entry) sleeper(now time.Time, c *cluster.Container, a *applied.Asleep) sleeper {
	d := e.debt
	d.asleep(cluster.Age(a.Since, now))
	failedLately := now.Sub(e.rest) < debtRetry
	inDebt := c.SleepAfter != 0 && d.owed == maxDebt && !failedLately
	timer := a.Timer
	if !timer.IsZero() && cluster.IsInFuture(a.Since, now) { // the same wrong clock has dated the timer
		timer = now
	}
	return sleeper{id: c.ID, timer: timer, inDebt: inDebt, waking: e.waking != nil}
}

// plannedWake is a wake for which no client waits.
type plannedWake struct {
	id    int
	cause string
}

// planWakes returns the wakes that are due. Containers with timers at the same time wake one after the other, so that
// the last one is in time. A debt is paid when no other wake is due.
func planWakes(now time.Time, all []sleeper) (due []plannedWake) {
	timed := slices.DeleteFunc(slices.Clone(all), func(s sleeper) bool { return s.timer.IsZero() || s.waking })
	slices.SortStableFunc(timed, func(a, b sleeper) int { return b.timer.Compare(a.timer) })
	var next time.Time // when the following container begins to wake
	for i, s := range timed {
		begin := s.timer.Add(-timerLead)
		if beforeNext := next.Add(-wakeTime); i > 0 && beforeNext.Before(begin) {
			begin = later(beforeNext, s.timer.Add(-maxLead))
		}
		if !begin.After(now) {
			due = append(due, plannedWake{s.id, "a timer"})
		}
		next = begin
	}

	if len(due) > 0 || slices.ContainsFunc(all, func(s sleeper) bool { return s.waking }) {
		return due
	}
	if i := slices.IndexFunc(all, func(s sleeper) bool { return s.inDebt }); i >= 0 {
		return []plannedWake{{all[i].id, "its relative timers"}}
	}
	return nil
}

// scheduled reports whether now is near a multiple of every since 1970; 0: never. A scheduler may notice the time only
// when its sleep of up to a minute has ended, so the container wakes that much earlier.
func scheduled(now time.Time, every time.Duration) bool {
	if every == 0 {
		return false
	}
	past := time.Duration(now.UnixNano() % int64(every))
	return past < min(10*time.Second, every/4) || every-past <= min(65*time.Second, every/4)
}

// longestYield is how long a planned wake waits for clients. cron skips a job that is a minute late.
const longestYield = 20 * time.Second

// turns lets one planned wake proceed at a time, after those of clients. The zero value is ready for use.
type turns struct {
	mu      sync.Mutex
	clients map[int]bool // the containers that wake for a client
	planned int          // the container that has the turn; 0: none
}

// take reports whether the wake of a container may proceed, after it has waited for some time.
func (t *turns) take(id int, planned bool, waited time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !planned {
		if t.clients == nil {
			t.clients = map[int]bool{}
		}
		t.clients[id] = true
		return true
	}
	yields := len(t.clients) > 0 && waited < longestYield
	taken := t.planned != 0 && t.planned != id
	if yields || taken {
		return false
	}
	t.planned = id
	return true
}

// pass ends the turn of a container, if it has it.
func (t *turns) pass(id int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.planned == id {
		t.planned = 0
	}
}

// leave records that a container no longer competes with other wakes.
func (t *turns) leave(id int) {
	t.pass(id)
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.clients, id)
}
