package sleep

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

var (
	tenMinutes = cluster.SleepSettings{SleepAfter: 600_000}
	client     = netip.MustParseAddrPort("192.0.2.7:51234")
)

// second changes the activity of a container in one second.
type second func(*runtime.Activity)

func nothing(*runtime.Activity) {}

// requests are answered with some bytes each.
func requests(n, bytes int64) second {
	return func(a *runtime.Activity) {
		a.Opened += n
		a.Accepted += n
		a.Sent += n
		a.SentBytes += n * bytes
	}
}

func connect(a *runtime.Activity)  { requests(1, 100)(a); a.Peer = client }
func exchange(a *runtime.Activity) { a.Sent++ }
func hangUp(a *runtime.Activity)   { a.Peer = netip.AddrPort{} }
func compute(a *runtime.Activity)  { a.CPU += time.Second }
func query(a *runtime.Activity)    { a.Datagrams.Read++; a.Sent++ }

// every repeats an activity n times, with a distance in seconds.
func every(distance, n int, s second) []second {
	return slices.Repeat(append(slices.Repeat([]second{nothing}, distance-1), s), n)[distance-1:]
}

// simulation runs the watch of a container with --sleep-after 10m, which begins asleep.
type simulation struct {
	watch
	now      time.Time
	since    time.Time // of its sleep; zero: it is awake
	activity runtime.Activity
}

// step lets a second pass, and reports whether the container was awake in it.
func (s *simulation) step(do second) bool {
	s.now = s.now.Add(time.Second)
	before := s.activity
	do(&s.activity)
	if !s.since.IsZero() {
		if s.activity.Sent == before.Sent && s.activity.CPU == before.CPU {
			return false
		}
		s.woke(s.now, applied.Asleep{Since: s.since}, false)
		s.since = time.Time{}
	}
	if s.now.Sub(s.sampled) >= s.interval(s.now, tenMinutes) {
		s.observe(s.now, s.activity)
	}
	if s.sampled == s.now && s.awake(s.now, tenMinutes, s.idleTime(tenMinutes)) == "" {
		s.since = s.now
		s.activity = runtime.Activity{HalfClosed: s.activity.HalfClosed}
	}
	return true
}

func TestTimeAwakeFollowsTheCause(t *testing.T) {
	const brief, whole = 5, 600
	halfClose := func(a *runtime.Activity) { requests(1, 0)(a); a.HalfClosed = []netip.AddrPort{client} }
	ownDatabase := func(a *runtime.Activity) { requests(1, 1000)(a); a.Opened += 20; a.Accepted += 10 }
	session := func(within []second) []second { return slices.Concat([]second{connect}, within, []second{hangUp}) }
	for name, c := range map[string]struct {
		seconds []second
		stays   int // after the last of them
	}{
		"an empty connection":           {[]second{requests(1, 0)}, brief},
		"a scan of three ports":         {[]second{requests(3, 100)}, brief},
		"one page":                      {[]second{requests(1, 100<<10)}, brief},
		"one page from its database":    {[]second{ownDatabase}, brief},
		"one datagram":                  {[]second{query}, brief},
		"six wrong passwords":           {session(every(3, 7, exchange)), brief},
		"a login that times out":        {session(every(1, 120, nothing)), brief},
		"a monitor":                     {every(60, 30, requests(1, 1000)), brief},
		"a short job":                   {every(1, 3, compute), brief},
		"a client that half-closes":     {[]second{halfClose}, 30},
		"a page with images":            {[]second{requests(1, 5000), requests(3, 5000)}, whole},
		"a download":                    {[]second{requests(1, 1<<20)}, whole},
		"a visitor who clicks":          {every(20, 5, requests(1, 1000)), whole},
		"a UDP client":                  {every(3, 5, query), whole},
		"a UDP client for an hour":      {every(10, 360, query), whole},
		"a conversation":                {session(every(2, 10, exchange)), whole},
		"a long connection":             {session(every(1, 200, nothing)), whole},
		"a long job":                    {every(1, 70, compute), whole},
		"a visit, then probes for 8min": {append([]second{requests(6, 0)}, every(120, 5, requests(1, 0))...), 120},
	} {
		s := simulation{now: noon, since: noon}
		for _, do := range c.seconds {
			s.step(do)
		}
		stays := 0
		for s.step(nothing) && stays < 2*whole {
			stays++
		}
		if margin := c.stays/10 + 2; stays < c.stays-margin || stays > c.stays+margin {
			t.Errorf("after %s it stays awake for %d s, want %d", name, stays, c.stays)
		}
	}
}

func TestRandomProbesLetItSleep(t *testing.T) {
	const seconds = 7 * 24 * 3600
	random := rand.New(rand.NewPCG(1, 2))
	s := simulation{now: noon, since: noon}
	awake := 0
	for range seconds {
		do := second(nothing)
		if random.IntN(120) == 0 {
			do = requests(1, 10<<10)
		}
		if s.step(do) {
			awake++
		}
	}
	share := float64(awake) / seconds
	if t.Logf("awake for %.1f%% of the time", 100*share); share < 0.045 || share > 0.09 {
		t.Error("the relative timers need a twentieth, and the goal leaves room for the wakes and for jobs")
	}
}

func TestJobsThatWaitKeepItAwake(t *testing.T) {
	task := func(pid int, ofCron bool) runtime.Task {
		return runtime.Task{GuestProcess: runtime.GuestProcess{PID: pid}, OfCron: ofCron}
	}
	daemon := task(1, false)
	for name, c := range map[string]struct {
		timer time.Time
		task  runtime.Task
		isJob bool
	}{
		"a service after a timer":  {noon, task(7, false), true},
		"a service at other times": {noon.Add(-time.Minute), task(7, false), false},
		"a child of cron":          {time.Time{}, task(7, true), true},
	} {
		var j jobs
		j.observe(noon, []runtime.Task{daemon}, c.timer)
		j.observe(noon.Add(time.Second), []runtime.Task{daemon, c.task}, c.timer)
		j.observe(noon.Add(time.Minute), []runtime.Task{daemon, c.task}, c.timer)
		if _, running := j.running(noon.Add(time.Minute)); running != c.isJob {
			t.Errorf("%s: running is %t", name, running)
		}
		if _, running := j.running(noon.Add(2 * longestJob)); running {
			t.Errorf("%s keeps it awake for ever", name)
		}
		j.observe(noon.Add(time.Minute), []runtime.Task{daemon}, c.timer)
		if _, running := j.running(noon.Add(time.Minute)); running {
			t.Errorf("%s keeps it awake after its end", name)
		}
	}
}
