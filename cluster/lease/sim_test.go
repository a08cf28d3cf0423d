package lease

import (
	"flag"
	"runtime/debug"
	"slices"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// The simulation runs the production state, Holder, Grantor and Detector on four hosts. Clocks, network, raft, disks
// and kernel are fake, and a seed decides everything. docs/internals/failover.md explains how to replay a seed.
var (
	simSchedules = flag.Int("sim.schedules", 0, "how many schedules to simulate; 0: 3,000, or 100,000 in a long run")
	simSeed      = flag.Uint64("sim.seed", 0, "simulate only this seed, and print its trace")
)

func TestSimulation(t *testing.T) {
	if *simSeed != 0 {
		w := simulate(*simSeed, true)
		if t.Logf("seed %d:\n%s", *simSeed, w.trace); w.violation != "" {
			t.Error(w.violation)
		}
		return
	}
	schedules := *simSchedules
	switch {
	case schedules != 0:
	case testenv.Long():
		schedules = 100_000
	case testing.Short():
		schedules = 500
	default:
		schedules = 3_000
	}
	defer debug.SetGCPercent(debug.SetGCPercent(1000)) // the heap is tiny
	var takeovers, migrations, thaws, copiesBack int
	first := testenv.Seed(t)
	for seed := first; seed < first+uint64(schedules); seed++ {
		w := simulate(seed, false)
		if w.violation != "" {
			t.Fatalf("%s\n  replay: go test ./cluster/lease -run 'TestSimulation$' -v -sim.seed=%d",
				w.violation, seed)
		}
		takeovers, migrations, thaws = takeovers+w.takeovers, migrations+w.migrations, thaws+w.thaws
		copiesBack += w.copiesBack
	}
	t.Logf("%d schedules with %d takeovers, %d committed migrations, %d fences that were lifted and %d lost copies "+
		"that came back",
		schedules, takeovers, migrations, thaws, copiesBack)
	if min(takeovers, migrations, thaws, 10*copiesBack) < schedules/10 {
		t.Error("the schedules are too harmless")
	}
}

func TestSimulationReplays(t *testing.T) {
	for seed := range uint64(20) {
		if !slices.Equal(simulate(seed, true).trace, simulate(seed, true).trace) {
			t.Fatalf("seed %d ran in two ways", seed)
		}
	}
}

// simulate runs one schedule. One in eight has a single fault, and checks what the documentation promises for it.
func simulate(seed uint64, verbose bool) *world {
	w := newWorld(seed, verbose)
	if seed%8 == 0 {
		w.singleFault(int(seed / 8))
	} else {
		w.manyFaults()
	}
	return w
}

// settled reports whether the owner runs the container and has a ready standby.
func (w *world) settled() bool {
	last := w.last()
	return w.serves(w.host(last.view.Host)) && last.view.HA.Ready && !last.view.HA.Failover.Pending() && last.op == nil
}

func (w *world) singleFault(n int) {
	w.await("the first standby is ready", 10*time.Second, w.settled)
	w.runFor(w.between(0, time.Second))
	owner, standby := w.host(w.last().view.Host), w.host(w.last().view.HA.Standby)
	replaced := func() bool { return w.serves(standby) }
	switch n % 8 {
	case 0:
		w.powerOff(owner, time.Hour)
		w.await("a dead owner is replaced", 17*time.Second, replaced)
		return
	case 1:
		if w.force(); !w.shared {
			w.await("a forced failover ends", 4*time.Second, replaced)
			if standby.standbyDisk != owner.disk {
				w.fail("a forced failover lost writes: the standby has %d of %d", standby.standbyDisk, owner.disk)
			}
			return
		}
	case 2:
		w.stopAgent(owner, 5*time.Second)
	case 3:
		w.stopAgent(standby, 5*time.Second)
	case 4:
		w.powerOff(standby, time.Hour)
	case 5:
		w.loseQuorum(3 * time.Second)
	case 6:
		w.loseQuorum(time.Hour)
		w.stopAgent(standby, 2*time.Second)
		w.runFor(5 * time.Second)
		w.stopAgent(owner, 5*time.Second)
	case 7:
		w.isolate(standby, time.Hour)
	}
	w.protected = owner
	w.runFor(15 * time.Second)
}

func (w *world) manyFaults() {
	w.runFor(w.between(0, 4*time.Second))
	for range 3 + w.rand.IntN(12) {
		w.fault()
		w.runFor(w.between(0, []time.Duration{time.Second, 3 * time.Second, 10 * time.Second}[w.rand.IntN(3)]))
	}
	w.await("the container runs with a standby after the faults have ended", 2*time.Minute,
		func() bool { return w.now > w.faultsEnd && w.settled() })
}

// victim prefers the hosts that the container depends on.
func (w *world) victim() *host {
	v := w.last().view
	if h := w.host([]string{v.Host, v.Host, v.HA.Standby, v.HA.Standby, v.Target, ""}[w.rand.IntN(6)]); h != nil {
		return h
	}
	return w.anyHost()
}

func (w *world) fault() {
	h, length := w.victim(), w.between(0,
		[]time.Duration{3 * time.Second, 12 * time.Second, 25 * time.Second}[w.rand.IntN(3)])
	w.faultsEnd = max(w.faultsEnd, w.now+length)
	switch w.rand.IntN(17) {
	case 0:
		w.powerOff(h, length)
	case 1, 2:
		w.stopAgent(h, length)
	case 3:
		w.logf(h, "is paused for %v", length)
		h.pausedUntil = max(h.pausedUntil, w.now+length)
	case 4, 5:
		w.isolate(h, length)
	case 6:
		w.cut(h, w.victim(), length)
	case 7:
		w.logf(h, "loses the leader for %v", length)
		h.leaderlessUntil = w.now + length
	case 8:
		w.logf(h, "has an outdated replica for %v", length)
		h.staleUntil = w.now + length
	case 9:
		w.logf(h, "has delayed messages for %v", length)
		h.slowUntil = w.now + length
	case 10:
		w.loseQuorum(length / 2)
	case 11, 12:
		w.migrate(w.anyHost())
	case 13:
		w.force()
	case 14:
		v := w.last().view
		w.decide(state.AssignStandby{ID: ctid, Serial: v.HA.Serial, Host: w.anyHost().name})
	case 15:
		if w.rand.IntN(2) == 0 {
			w.logf(h, "cannot read its standby copy for %v", length)
			h.unmountedUntil = w.now + length
		} else {
			w.logf(h, "loses its standby copy")
			h.standbySerial = 0
		}
	case 16: // the standby's grants are then the last ones
		w.logf(h, "loses the leader for %v, and later all hosts", length)
		h.leaderlessUntil = w.now + length
		for _, other := range w.hosts {
			if other.name != w.last().view.HA.Standby {
				w.cut(h, other, length)
			}
		}
		w.runFor(w.between(0, length/3+1))
		w.isolate(h, length*2/3+2)
	}
}
