package relief

import (
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker/usage/monitor"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/scheduler"
)

const mib = 1 << 20

func using(id int, used, rate int64) container {
	c := container{id: id}
	c.Used = used * mib
	c.Rate = rate * mib
	c.MilliCPU = 400
	return c
}

// hostWith returns a host of 1000 MiB.
func hostWith(containers ...container) host {
	h := host{fill: scheduler.Fill{Size: 1000 * mib}, containers: containers}
	for _, c := range containers {
		h.fill.Used += c.Used
	}
	return h
}

func TestWhoIsThrottled(t *testing.T) {
	guaranteed := using(1, 300, 20)
	guaranteed.guarantee = 400 * mib
	for name, c := range map[string]struct {
		host host
		want bool
	}{
		"much is free":          {hostWith(using(1, 300, 50), using(2, 400, 0)), false},
		"enough is free":        {hostWith(using(1, 300, 5), using(2, 550, 0)), false},
		"too fast":              {hostWith(using(1, 300, 20), using(2, 550, 0)), true},
		"another one grows":     {hostWith(using(1, 300, 0), using(2, 640, 20)), false},
		"within its guarantee":  {hostWith(guaranteed, using(2, 640, 0)), false},
		"together they're fast": {hostWith(using(1, 300, 8), using(2, 550, 8)), true},
	} {
		if _, got := nextBrakes(c.host, nil, time.Now())[1]; got != c.want {
			t.Errorf("%s: throttled is %t", name, got)
		}
	}
}

// A container that needs 20 millicores for each MiB per second must approach the ceiling ever more slowly.
func TestThrottleConverges(t *testing.T) {
	now := time.Now()
	grower := using(1, 300, 20)
	var brakes map[int]brake
	for range 60 {
		brakes = nextBrakes(hostWith(grower, using(2, 520, 0)), brakes, now)
		b, braked := brakes[1]
		if !braked || b.Memory > grower.Used+30*mib {
			t.Fatalf("at %d MiB the brake is %+v", grower.Used/mib, b)
		}
		grower.MilliCPU = min(b.MilliCPU, 400)
		grower.Rate = grower.MilliCPU * mib / 20
		grower.Used += grower.Rate
		now = now.Add(time.Second)
	}
	if used := grower.Used/mib + 520; used < 940 || used > 990 {
		t.Errorf("after a minute, the host has %d of 1000 MiB in use", used)
	}
}

func TestThrottleEnds(t *testing.T) {
	start := time.Now()
	short := hostWith(using(1, 400, 20), using(2, 540, 0))
	brakes := nextBrakes(short, nil, start)
	for name, c := range map[string]struct {
		host  host
		after time.Duration
		stays bool
	}{
		"it still grows":            {short, calmTime, true},
		"it has just paused":        {hostWith(using(1, 400, 0), using(2, 540, 0)), time.Second, true},
		"it has stopped growing":    {hostWith(using(1, 400, 0), using(2, 540, 0)), calmTime, false},
		"it is held at the ceiling": {hostWith(using(1, 420, 0), using(2, 540, 0)), calmTime, true},
		"the host has recovered":    {hostWith(using(1, 400, 20)), time.Second, false},
		"it has lasted too long":    {short, longestThrottle, false},
	} {
		next := nextBrakes(c.host, brakes, start.Add(c.after))
		next = nextBrakes(c.host, next, start.Add(c.after+time.Second))
		if stays := next[1].Throttle != (runtime.Throttle{}); stays != c.stays {
			t.Errorf("%s: the brake is %+v", name, next[1])
		}
	}
}

func TestThrottleWaitsForAMigration(t *testing.T) {
	for name, c := range map[string]struct{ begins, ends, want time.Duration }{
		"a short migration": {0, time.Minute, longestThrottle},
		"a long one":        {time.Minute, 5 * time.Minute, 5*time.Minute + calmTime},
		"an endless one":    {0, time.Hour, longestWait},
		"a late one":        {3 * time.Minute, time.Hour, longestThrottle},
	} {
		full := hostWith(using(1, 420, 20), using(2, 540, 0))
		var brakes map[int]brake
		var throttled time.Duration
		for at := time.Duration(0); at < 2*longestWait; at += time.Second {
			full.containers[1].leaving = c.begins <= at && at <= c.ends
			brakes = nextBrakes(full, brakes, time.Unix(0, 0).Add(at))
			if brakes[1].Throttle != (runtime.Throttle{}) {
				throttled += time.Second
			}
		}
		if throttled != c.want {
			t.Errorf("%s: the throttle lasted %s, want %s", name, throttled, c.want)
		}
	}
}

func TestThrashing(t *testing.T) {
	for name, c := range map[string]struct {
		available, refaults int64 // MiB, and pages per second
		migrates            int   // for how many seconds a container is leaving
		want                int   // the second of the first kill
	}{
		"thrashes":                   {10, 1000, 0, 5},
		"full and calm":              {10, 1, 0, -1},
		"reads files":                {30, 1000, 0, -1},
		"a migration does not help":  {10, 1000, 51, 55},
		"a migration takes too long": {10, 1000, 600, 124},
	} {
		var watch thrashing
		got := -1
		for second := 0; second < 600 && got < 0; second++ {
			r := monitor.Reading{Fill: hostWith().fill, Available: c.available * mib}
			r.Refaulted = c.refaults * 4096 * int64(second)
			if watch.lasts(r, second < c.migrates, time.Unix(int64(second), 0)) {
				got = second
			}
		}
		if got != c.want {
			t.Errorf("%s: killed in second %d, want %d", name, got, c.want)
		}
	}
}

// A host may be full for minutes before another one has woken. Only a stall counts against the wait for a migration.
func TestCalmTimeDoesNotShortenTheWaitForAMigration(t *testing.T) {
	const calmSeconds, migrationSeconds = 300, 60
	var watch thrashing
	for second := range int64(calmSeconds + migrationSeconds) {
		r := monitor.Reading{Fill: hostWith().fill, Available: 10 * mib}
		r.Refaulted = max(second-calmSeconds, 0) * mib
		if watch.lasts(r, second >= calmSeconds, time.Unix(second, 0)) {
			t.Fatalf("killed in second %d", second)
		}
	}
}

// condition describes a container for the order of kills. Sizes are in MiB.
type condition struct {
	used, mean, demand, guarantee int64
	priority                      int
	growing                       bool
}

func hostIn(conditions ...condition) host {
	var containers []container
	for id, is := range conditions {
		c := using(id, is.used, 0)
		c.Mean = is.mean * mib
		c.Growing = is.growing
		c.demand = is.demand * mib
		c.guarantee = is.guarantee * mib
		c.priority = is.priority
		containers = append(containers, c)
	}
	return hostWith(containers...)
}

func TestKillOrder(t *testing.T) {
	grower := condition{used: 300, mean: 5, growing: true}
	for name, c := range map[string]struct{ spared, victim condition }{
		"a larger idle one":                {condition{used: 700, mean: 690}, grower},
		"an idle one that has just filled": {condition{used: 700, mean: 100}, grower},
		"a larger busy one":                {condition{used: 700, mean: 650, demand: 720, growing: true}, grower},
		"growth within the demand": {
			condition{used: 20, mean: 19, demand: 32}, condition{used: 900, mean: 400, demand: 999, growing: true},
		},
		"a slow leak": {
			condition{used: 400, mean: 397, demand: 420, growing: true}, condition{used: 600, mean: 590, demand: 300},
		},
		"further above its demand": {
			condition{used: 600, mean: 9, demand: 500, growing: true},
			condition{used: 400, mean: 9, demand: 100, growing: true},
		},
		"a lower priority": {grower, condition{used: 20, mean: 20, priority: -1}},
		"a guarantee":      {condition{used: 700, guarantee: 700, priority: -1, growing: true}, grower},
	} {
		if order := killOrder(hostIn(c.spared, c.victim)); len(order) != 2 || order[0].id != 1 {
			t.Errorf("%s: the order is %+v", name, order)
		}
	}
}

func TestKernelChoosesIfOtherProgramsFillTheMachine(t *testing.T) {
	for _, growing := range []bool{false, true} {
		h := hostIn(condition{used: 300, mean: 200, growing: growing})
		h.machineIsFull = true
		if order := killOrder(h); (len(order) > 0) != growing {
			t.Errorf("with growing=%t, the order is %+v", growing, order)
		}
	}
}

func TestCommonLimit(t *testing.T) {
	for name, c := range map[string]struct{ used, onMachine, present, want int64 }{
		"the machine has enough":          {100, 5000, 0, 1024},
		"the machine has less":            {100, 500, 1024, 568},
		"a small change":                  {100, 503, 568, 568},
		"it would kill":                   {950, 0, 1024, 1000},
		"the containers are at the limit": {600, 0, 600, 600},
		"the machine has more again":      {600, 300, 600, 868},
	} {
		r := monitor.Reading{Fill: scheduler.Fill{Used: c.used * mib}, OnMachine: c.onMachine * mib}
		if got := commonLimit(r, 1024*mib, c.present*mib); got/mib != c.want {
			t.Errorf("%s: the limit is %d MiB, want %d", name, got/mib, c.want)
		}
	}
}
