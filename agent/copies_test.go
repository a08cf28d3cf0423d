package agent_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/spare"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// docs/internals/ownership.md describes this test.
var (
	copiesSeed = flag.Uint64("copies.seed", 0, "the seed of the first episode; 0: that of the run")
	copiesJobs = flag.Int("copies.jobs", 0, "how many episodes run at once; 0: two, or six in a long run")
)

// TestCopies runs four agents against random commands and faults, and checks the rule for copies all the time. A seed
// repeats the choices, but not the timing of the agents.
func TestCopies(t *testing.T) {
	testenv.SkipIfShort(t, "waits for leases in real time")
	end, rounds, jobs := time.Now(), 2, 2
	if testenv.Long() {
		end, rounds, jobs = end.Add(testenv.Duration(t, 20*time.Minute)), 5, 6
	} else {
		t.Parallel()
	}
	var seed, steps, failovers atomic.Uint64
	seed.Store(cmp.Or(*copiesSeed, testenv.Seed(t)*1000))
	var workers sync.WaitGroup
	for range cmp.Or(*copiesJobs, jobs) {
		workers.Go(func() {
			for first := true; first || time.Now().Before(end) && !t.Failed(); first = false {
				seed := seed.Add(1) - 1
				t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
					e := newEpisode(t, seed)
					steps.Add(uint64(e.run(rounds)))
					e.world.mu.Lock()
					defer e.world.mu.Unlock()
					failovers.Add(uint64(e.world.failovers))
				})
			}
		})
	}
	workers.Wait()
	t.Logf("%d steps with %d failovers", steps.Load(), failovers.Load())
}

// episode is one cluster with one container.
type episode struct {
	t      *testing.T
	lab    *agenttest.Cluster
	world  *copyWorld
	rand   *rand.Rand
	began  time.Time
	trace  []string
	backup map[*agenttest.Host]string // the directory with each host's last backup
	spoilt bool                       // a restore may have destroyed the last copy
	latest *cluster.Container
}

func newEpisode(t *testing.T, seed uint64) *episode {
	w := &copyWorld{
		engines: map[string]*agenttest.Engine{}, running: map[string]bool{}, changed: map[string]time.Time{},
		written: make([]time.Time, 1),
	}
	e := &episode{t: t, world: w, rand: rand.New(rand.NewPCG(seed, 0)), backup: map[*agenttest.Host]string{}}
	e.lab = &agenttest.Cluster{T: t, Mover: w, Lease: worldLease, RestartDelay: 100 * time.Millisecond}
	e.lab.DeadHost = pick(e, time.Second, time.Minute) // the second never replaces a standby
	e.lab.Grow(4)
	w.mu.Lock()
	for _, h := range e.lab.Hosts {
		w.engines[h.Config.Name] = h.Engine
	}
	w.mu.Unlock()
	e.lab.Hosts[0].WaitForThreeVoters()
	c := pick(e, e.lab.Hosts...).RunWithData("db")
	w.id, w.volume, e.began = c.ID, c.Mounts[0].Source, time.Now()
	for _, h := range e.lab.Hosts {
		w.running[h.Config.Name] = true
		h.Engine.With(func(f *agenttest.Engine) { f.OnStart = func(int) { w.starting(h.Config.Name) } })
	}
	var writer sync.WaitGroup
	t.Cleanup(writer.Wait)
	writer.Go(func() {
		for ; t.Context().Err() == nil; time.Sleep(50 * time.Millisecond) {
			for _, f := range w.engines {
				w.write(f)
			}
		}
	})
	agenttest.Eventually(t, "a ready standby", func() error {
		e.protect()
		return e.record().CheckFailover()
	})
	return e
}

func pick[T any](e *episode, all ...T) T { return all[e.rand.IntN(len(all))] }

func (e *episode) logf(format string, args ...any) {
	c := e.record()
	ha, _ := json.Marshal(c.HA)
	e.trace = append(e.trace, fmt.Sprintf("%5.1f  %-60s [%s on %s, %.60q, %s]",
		time.Since(e.began).Seconds(), fmt.Sprintf(format, args...), c.State, c.Host, c.Detail, ha))
}

func (e *episode) running() []*agenttest.Host {
	return slices.DeleteFunc(slices.Clone(e.lab.Hosts), func(h *agenttest.Host) bool { return h.Agent == nil })
}

// front returns the leader, or else any host that runs, or nil.
func (e *episode) front() (found *agenttest.Host) {
	for _, h := range e.running() {
		if _, leads := h.Node().Store.Leader(); leads || found == nil {
			found = h
		}
	}
	return found
}

// record returns the latest record that is known.
func (e *episode) record() *cluster.Container {
	if h := e.front(); h != nil {
		e.latest = cmp.Or(h.Node().Store.State().Container(e.world.id), e.latest)
	}
	return e.latest
}

// host returns the named host, or a random one.
func (e *episode) host(name string) *agenttest.Host {
	other := pick(e, e.lab.Hosts...)
	if i := slices.IndexFunc(e.lab.Hosts, func(h *agenttest.Host) bool { return h.Config.Name == name }); i >= 0 {
		return e.lab.Hosts[i]
	}
	return other
}

func (e *episode) owner() *agenttest.Host   { return e.host(e.record().Host) }
func (e *episode) standby() *agenttest.Host { return e.host(e.record().HA.Standby) }

// await checks the rule until cond holds or the time has passed. Cond may be nil.
func (e *episode) await(d time.Duration, cond func() bool) bool {
	for end := time.Now().Add(d); ; time.Sleep(100 * time.Millisecond) {
		e.world.check()
		e.world.mu.Lock()
		violations := slices.Clone(e.world.violations)
		e.world.mu.Unlock()
		if len(violations) > 0 {
			e.logf("the end")
			e.t.Fatalf("the rule for copies is broken: %s\n%s", strings.Join(violations, "; "),
				strings.Join(e.trace, "\n"))
		}
		if done := cond != nil && cond(); done || time.Now().After(end) {
			return done
		}
	}
}

func (e *episode) pass(least, most time.Duration) {
	e.await(least+time.Duration(e.rand.Int64N(int64(most-least)+1)), nil)
}

func (e *episode) protected() bool {
	c := e.record()
	return c.State == cluster.Running && c.HA.Ready && !c.HA.Stale && !c.HA.Failover.Pending() &&
		e.owner().Engine.Runs(c.ID)
}

// command runs a request of an operator. It may fail.
func (e *episode) command(what string, do func(context.Context, *agenttest.Host) error) {
	if h := e.front(); h != nil {
		ctx, cancel := context.WithTimeout(e.t.Context(), 3*time.Second)
		defer cancel()
		e.logf("%s: %v", what, do(ctx, h))
	}
}

func (e *episode) act(action string) {
	e.command(action, func(ctx context.Context, h *agenttest.Host) error {
		_, err := h.Action(ctx, fmt.Sprint(e.world.id), action, api.ActionRequest{})
		return err
	})
}

func (e *episode) undelete() {
	e.command("undelete", func(ctx context.Context, h *agenttest.Host) error {
		_, err := h.Restore(ctx, fmt.Sprint(e.world.id), api.RestoreRequest{})
		return err
	})
}

// protect switches high availability on, with times that the API would not accept.
func (e *episode) protect() {
	e.command("set --ha", func(ctx context.Context, h *agenttest.Host) error {
		_, err := h.Node().Store.Commit(ctx,
			state.SetContainer{
				ID: e.world.id, Values: cluster.Values{
					"rpo":     cluster.Millis(worldRPO.Milliseconds()),
					"max_lag": cluster.Millis(worldMaxLag.Milliseconds()),
				},
			})
		return err
	})
}

func (e *episode) unprotect() {
	e.command("set --ha=false", func(ctx context.Context, h *agenttest.Host) error {
		_, err := h.Set(ctx, "db", api.SetRequest{"ha": false})
		return err
	})
}

func (e *episode) failOver(force bool) {
	e.world.mu.Lock()
	e.world.accepted = e.world.accepted || force
	e.world.mu.Unlock()
	e.command(fmt.Sprint("failover, forced: ", force), func(ctx context.Context, h *agenttest.Host) error {
		_, err := h.Failover(ctx, "db", api.FailoverRequest{Force: force})
		return err
	})
}

func (e *episode) migrate() {
	to := pick(e, e.lab.Hosts...).Config.Name
	e.command("migrate to "+to, func(ctx context.Context, h *agenttest.Host) error {
		_, err := h.Migrate(ctx, "db", api.MigrateRequest{To: to, Mode: cluster.ModeOffline})
		return err
	})
	e.await(5*time.Second, func() bool { return e.record().Operation == "" })
}

func (e *episode) off(h *agenttest.Host) {
	if h.Agent == nil {
		return
	}
	e.logf("%s loses power", h.Config.Name)
	h.Engine.Exit(e.world.id)
	h.PowerOff()
	agenttest.Must(e.t, spare.Remove(filepath.Join(h.Config.RunDir, "leases.json")))
	h.Engine.Forget()
	e.world.mu.Lock()
	defer e.world.mu.Unlock()
	e.world.running[h.Config.Name], e.world.changed[h.Config.Name] = false, time.Now()
}

func (e *episode) on(h *agenttest.Host) {
	if h.Agent != nil {
		return
	}
	e.logf("%s boots", h.Config.Name)
	e.world.mu.Lock()
	e.world.running[h.Config.Name], e.world.changed[h.Config.Name] = true, time.Now()
	e.world.mu.Unlock()
	h.Start()
}

// jam makes every write to a host's standby copy fail, as a full disk does, or ends that.
func (e *episode) jam(h *agenttest.Host, jammed bool) {
	if jammed {
		e.logf("the standby copy on %s is jammed", h.Config.Name)
	}
	dir := filepath.Join(h.Engine.Dir, runtime.Standbys, fmt.Sprint(e.world.id))
	h.Engine.With(func(f *agenttest.Engine) { f.ImageErr = map[bool]error{true: syscall.ENOSPC}[jammed] })
	for _, name := range []string{"journal.part", "probe"} {
		if !jammed {
			_ = os.RemoveAll(filepath.Join(dir, name, "jam"))
			_ = syscall.Rmdir(filepath.Join(dir, name))
		} else if _, err := os.Stat(dir); err == nil {
			e.await(time.Second, func() bool { return os.MkdirAll(filepath.Join(dir, name, "jam"), 0o700) == nil })
		}
	}
}

func (e *episode) failDisk(h *agenttest.Host, failed bool) {
	if failed {
		e.logf("the disk of %s fails", h.Config.Name)
	}
	h.Engine.With(func(f *agenttest.Engine) {
		if f.DiskFault = (runtime.DiskFault{}); failed {
			f.DiskFault = runtime.DiskFault{Reason: "the host's disk returns errors", ReadOnly: true}
		}
	})
}

// backUp copies a host's containers while no write is in progress.
func (e *episode) backUp(h *agenttest.Host) {
	dir := filepath.Join(agenttest.MemoryDir(e.t), "backup")
	h.Engine.With(func(*agenttest.Engine) {
		if err := os.CopyFS(dir, os.DirFS(h.Engine.Dir)); err == nil { // a file may vanish meanwhile
			e.backup[h] = dir
		}
	})
	e.logf("%s is backed up", h.Config.Name)
}

// restore switches a host off and replaces its containers with its last backup.
func (e *episode) restore(h *agenttest.Host) {
	if e.backup[h] == "" {
		return
	}
	e.off(h)
	e.pass(300*time.Millisecond, 300*time.Millisecond)
	e.logf("%s is restored", h.Config.Name)
	e.world.mu.Lock()
	defer e.world.mu.Unlock()
	agenttest.Must(e.t, errors.Join(os.RemoveAll(h.Engine.Dir), os.CopyFS(h.Engine.Dir, os.DirFS(e.backup[h]))))
	e.world.seen, e.world.restored, e.spoilt = e.world.scan(), true, true
}

// passDays empties the caches, and lets the old copies of failovers expire. Their writes may then be lost, but only if
// the container's owner is up and has its disks.
func (e *episode) passDays() {
	e.logf("days pass")
	for _, h := range e.running() {
		longAgo := time.Now().AddDate(0, -1, 0)
		_ = os.Chtimes(filepath.Join(h.Engine.Dir, "cached", fmt.Sprint(e.world.id, ".json")), longAgo, longAgo)
		sweeper := h.Node().Orphans
		sweeper.Wake.Ring()
		all, _ := sweeper.Guard.Store.Orphans()
		expiring := holdings{}
		for _, o := range all {
			if _ = sweeper.Guard.Store.AddAge(o.ID, 25*time.Hour); !o.FailedOver.IsZero() {
				expiring.add(h.Config.Name, sweeper.Guard.Store.OrphanDir(o.ID))
			}
		}
		e.await(0, nil)
		before, owner := e.record(), e.owner()
		ctx, cancel := context.WithTimeout(e.t.Context(), 2*time.Second)
		_ = sweeper.Expiry.Tick(ctx)
		cancel()
		e.world.mu.Lock()
		if e.world.up(owner.Config.Name) || e.record().Host != before.Host {
			maps.DeleteFunc(e.world.seen, func(w holding, _ bool) bool { return expiring[w] })
		}
		e.world.mu.Unlock()
	}
	e.pass(0, time.Second)
}

func (e *episode) repair() {
	e.logf("all faults end")
	for _, h := range e.lab.Hosts {
		e.jam(h, false)
		e.failDisk(h, false)
		e.on(h)
	}
	e.await(15*time.Second, func() bool {
		switch c := e.record(); {
		case c.InTrash():
			e.undelete()
		case !c.HighlyAvailable():
			e.protect()
		case c.Operation == "" && !c.HA.Failover.Pending() &&
			(c.Desired != cluster.WantRunning || c.State == cluster.Failed):
			e.act("start")
			e.pass(time.Second, time.Second)
		}
		return e.protected()
	})
}

// step does one thing, or a sequence that single things would rarely form.
func (e *episode) step() {
	const long = worldMaxLag*3/2 + worldLease + 2*worldSlack // a loss of this length is always a violation
	owner, standby := e.owner(), e.standby()
	victim := pick(e, owner, owner, standby, pick(e, e.lab.Hosts...))
	pick(e,
		func() { e.off(victim) },
		func() { e.on(victim) },
		func() { e.act(pick(e, "stop", "start", "restart")) },
		func() { e.failOver(e.rand.IntN(3) == 0) },
		func() { e.failDisk(victim, true) },
		func() { e.jam(standby, true) },
		func() { e.backUp(victim) },
		func() { e.restore(victim); e.on(victim) },
		e.migrate, e.passDays, e.unprotect,
		func() { e.off(owner); e.act("destroy"); e.pass(0, 2*time.Second); e.undelete() },
		func() { // the standby lags, and then the owner fails
			fail, heal := func() { e.jam(standby, true) }, func() { e.jam(standby, false) }
			if e.rand.IntN(2) == 0 {
				fail, heal = func() { e.off(standby) }, func() { e.on(standby) }
			}
			fail()
			e.pass(pick(e, 0, long, long), long)
			e.off(owner)
			heal()
			e.pass(2*worldLease, 3*worldLease)
		},
		func() { // the owner returns with old data
			e.backUp(owner)
			e.pass(time.Second, 2*time.Second)
			e.act("stop")
			e.restore(owner)
			e.on(owner)
			e.pass(time.Second, 2*time.Second)
			pick(e, func() { e.act("start") }, e.unprotect)()
		},
		func() { // the standby returns with old data
			e.backUp(standby)
			e.pass(long, long)
			e.restore(standby)
			e.off(owner)
			e.on(standby)
			e.pass(2*worldLease, 3*worldLease)
		},
		func() { // the container moves, and its new host fails while the old copy gets old
			pick(e, func() { e.unprotect(); e.migrate() },
				func() { e.off(owner); e.pass(2*worldLease, 3*worldLease); e.on(owner) })()
			e.pass(time.Second, 2*time.Second)
			e.act("stop")
			e.off(e.owner())
			e.pass(worldSlack, worldSlack+time.Second)
			e.passDays()
		},
	)()
	e.pass(0, time.Second)
}

// run plays some rounds. Each has a few steps, and ends with a repair.
func (e *episode) run(rounds int) (steps int) {
	for range rounds {
		for range 1 + e.rand.IntN(3) {
			e.step()
			steps++
		}
		if e.repair(); e.protected() {
			continue
		}
		if !e.spoilt {
			e.repair()
		}
		if !e.spoilt && !e.protected() {
			e.logf("the end")
			e.t.Fatalf("the container does not recover after the repair\n%s", strings.Join(e.trace, "\n"))
		}
		break
	}
	return steps
}

// TestCopiesFindsPlantedBugs applies each patch in testdata/bugs to a copy of the code, and expects TestCopies to find
// the bug. That takes minutes for each, so it only checks that the patches apply unless the run is long.
func TestCopiesFindsPlantedBugs(t *testing.T) {
	patches, _ := filepath.Glob("testdata/bugs/*.patch")
	if len(patches) < 5 {
		t.Fatalf("there are only %d bugs", len(patches))
	}
	for _, patch := range patches {
		t.Run(strings.TrimSuffix(filepath.Base(patch), ".patch"), func(t *testing.T) {
			overlay := testenv.Overlay(t, "..", patch)
			testenv.NeedLong(t)
			t.Setenv(testenv.DurationVariable, "5m")
			out, _ := exec.Command("go", "test", "-count=1", "-vet=off", "-overlay", overlay, "-run", "^TestCopies$",
				".", "-copies.jobs=8").CombinedOutput()
			_, found, ok := strings.Cut(string(out), "the rule for copies is broken: ")
			if !ok {
				t.Fatalf("the test did not find the bug:\n%s", out)
			}
			t.Log(strings.SplitN(found, "\n", 2)[0])
		})
	}
	testenv.NeedLong(t) // a test that has only applied the patches must not pass
}
