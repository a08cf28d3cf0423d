package relief

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker/monitor"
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

func TestOOMLevels(t *testing.T) {
	with := func(id, priority int, guarantee int64) container {
		c := using(id, 100, 0)
		c.priority = priority
		c.guarantee = guarantee * mib
		return c
	}
	for name, c := range map[string]struct {
		host host
		want map[int]int
	}{
		"all equal":            {hostWith(with(1, 3, 0), with(2, 3, 0)), nil},
		"above the guarantee":  {hostWith(with(1, 0, 50), with(2, 0, 0)), nil},
		"within the guarantee": {hostWith(with(1, -9, 200), with(2, 9, 0)), map[int]int{2: 8}},
		"priorities":           {hostWith(with(1, -1, 0), with(2, 0, 0), with(3, 9, 0)), map[int]int{1: 8, 2: 4, 3: 0}},
		"both":                 {hostWith(with(1, 0, 300), with(2, 0, 0), with(3, 9, 0)), map[int]int{2: 8, 3: 5}},
	} {
		if got := oomLevels(c.host); !maps.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestThrashing(t *testing.T) {
	for name, c := range map[string]struct {
		available, refaults int64 // MiB, and pages per second
		want                int   // the second of the first kill
	}{"thrashes": {10, 1000, 5}, "full and calm": {10, 1, -1}, "reads files": {30, 1000, -1}} {
		var watch thrashing
		got := -1
		for second := 0; second < 600 && got < 0; second++ {
			r := monitor.Reading{Fill: hostWith().fill, Available: c.available * mib}
			r.Refaults = c.refaults * int64(second)
			if watch.lasts(r, time.Unix(int64(second), 0)) {
				got = second
			}
		}
		if got != c.want {
			t.Errorf("%s: killed in second %d, want %d", name, got, c.want)
		}
	}
}

func TestKillOrder(t *testing.T) {
	h := hostWith(using(1, 300, 0), using(2, 100, 0), using(3, 10, 0), using(4, 500, 0))
	h.containers[2].priority = -1
	h.containers[3].guarantee = 500 * mib
	var got []int
	for _, c := range killOrder(h) {
		got = append(got, c.id)
	}
	if !slices.Equal(got, []int{3, 1, 2}) {
		t.Errorf("the order is %v", got)
	}
}

func TestHigherPriorityIsSparedWhileALowerOneLeaves(t *testing.T) {
	h := hostWith(using(1, 300, 0), using(2, 100, 0), using(3, 10, 0))
	h.containers[0].priority = 1
	h.containers[1].leaving = true
	if order := killOrder(h); len(order) != 1 || order[0].id != 3 {
		t.Errorf("the order is %+v", order)
	}
}
