package migrate

import (
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// The simulation runs the production state machine, Manager, Source and Target with a fake clock, network, disk and
// kernel. Each effect is an event that waits until a seeded scheduler picks it. The invariants are checked between
// events. docs/internals/migration-testing.md explains how to replay a seed.
var (
	simSchedules = flag.Int("sim.schedules", 0, "how many schedules to simulate; 3,000 by default, 20,000 if long")
	simSeed      = flag.Uint64("sim.seed", 0, "simulate only this seed, and print its trace")
	simFirst     = flag.Uint64("sim.first", 0, "the first seed; 0: that of the run")
)

// simulate runs one schedule and returns its trace and the violated invariants.
func simulate(t *testing.T, seed uint64, verbose bool) (trace string, violations []string) {
	synctest.Test(t, func(*testing.T) {
		s := newSim(seed)
		s.verbose = verbose
		s.run()
		trace, violations = string(s.trace), s.violations
	})
	return trace, violations
}

func TestSimulation(t *testing.T) {
	if *simSeed != 0 {
		trace, violations := simulate(t, *simSeed, true)
		t.Logf("seed %d:\n%s", *simSeed, trace)
		for _, v := range violations {
			t.Error(v)
		}
		return
	}
	first := *simFirst
	if first == 0 {
		first = testenv.Seed(t)
	}
	schedules := int64(3_000)
	if *simSchedules > 0 {
		schedules = int64(*simSchedules)
	} else if testenv.Long() {
		schedules = 20_000
	}
	defer debug.SetGCPercent(debug.SetGCPercent(400)) // streams have large buffers
	started := time.Now()
	var count, failed atomic.Int64
	var workers sync.WaitGroup
	for range 2 {
		workers.Go(func() {
			for failed.Load() < 3 {
				n := count.Add(1)
				if n > schedules {
					count.Add(-1)
					return
				}
				seed := first + uint64(n)
				if _, violations := simulate(t, seed, false); len(violations) > 0 {
					failed.Add(1)
					t.Errorf("seed %d: %v\n  replay: go test ./migrate -run TestSimulation -v -sim.seed=%d", seed,
						violations, seed)
				}
			}
		})
	}
	workers.Wait()
	took := time.Since(started)
	fmt.Fprintf(os.Stderr, "simulated %d schedules from seed %d in %v: %.0f a minute\n", count.Load(), first+1,
		took.Round(time.Millisecond), float64(count.Load())/took.Minutes())
}

// The same seed must produce the same trace.
func TestSimulationReplays(t *testing.T) {
	first := testenv.Seed(t)
	for seed := first; seed < first+50; seed++ {
		one, _ := simulate(t, seed, false)
		two, _ := simulate(t, seed, false)
		if one != two {
			t.Fatalf("seed %d ran in two ways:\n%s", seed, firstDifference(one, two))
		}
	}
}

// firstDifference shows where two traces diverge.
func firstDifference(one, two string) string {
	i := 0
	for i < len(one) && i < len(two) && one[i] == two[i] {
		i++
	}
	from := max(0, i-300)
	return fmt.Sprintf("... %s\n--- or ---\n... %s", one[from:min(len(one), i+200)], two[from:min(len(two), i+200)])
}
