package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Sizes of the cases that compare idle clusters.
const (
	idleSettle   = 20 * time.Second
	idleCommands = 5 // of each kind in each lab
)

// idleSamples holds the samples of one build, by the name of their result.
type idleSamples map[string][]float64

// idleThree compares the CPU time of three idle hosts with the baseline's. It also times what less idle work could
// delay: commands, elections and failovers.
func idleThree(ctx context.Context, b *bench, runs int) ([]result, error) {
	ours, base, err := b.alternateLabs(ctx, 3, runs, func(v *build, s idleSamples) error {
		if err := b.measureIdle(ctx, v, s); err != nil {
			return err
		}
		if err := b.timeCommands(ctx, v, s); err != nil {
			return err
		}
		return b.timeLosses(ctx, v, s)
	})
	if err != nil {
		return nil, err
	}
	rs := []result{
		compare("idle-three-cpu", ours["all"], base["all"], nil).withUnit("%"),
		compare("idle-three-switches", ours["switches"], base["switches"], nil).withUnit("1/s"),
	}
	for _, name := range []string{"run", "migrate", "election", "failover"} {
		rs = append(rs, compare("idle-three-"+name, ours[name], base[name], nil))
	}
	return rs, nil
}

// idleTwenty compares the CPU time of the leader of twenty idle hosts with the baseline's.
func idleTwenty(ctx context.Context, b *bench, runs int) ([]result, error) {
	ours, base, err := b.alternateLabs(ctx, max(3, b.sized(20)), runs,
		func(v *build, s idleSamples) error { return b.measureIdle(ctx, v, s) })
	if err != nil {
		return nil, err
	}
	return []result{
		compare("idle-twenty-leader-cpu", ours["leader"], base["leader"], nil).withUnit("%"),
		compare("idle-twenty-cpu", ours["all"], base["all"], nil).withUnit("%"),
		compare("idle-twenty-switches", ours["switches"], base["switches"], nil).withUnit("1/s"),
	}, nil
}

// alternateLabs calls measure with a new lab of each build in turn. Only one lab is up at a time, because a wake-up
// costs less on a machine that another lab keeps awake.
func (b *bench) alternateLabs(
	ctx context.Context, hosts, runs int, measure func(*build, idleSamples) error,
) (ours, baseline idleSamples, err error) {
	builds := b.options.builds()
	samples := []idleSamples{{}, {}}
	for run := range len(builds) * runs {
		v := builds[run%len(builds)]
		if err = v.up(ctx, hosts); err == nil {
			err = measure(v, samples[run%len(builds)])
		}
		if err := errors.Join(err, v.down()); err != nil {
			return nil, nil, err
		}
	}
	return samples[0], samples[1], nil
}

// measureIdle adds the CPU time of the agents in percent of a core, and their context switches per second. The latter
// depend less on the machine.
func (b *bench) measureIdle(ctx context.Context, v *build, s idleSamples) error {
	var machines []lab.MachineStatus
	var before, after api.Status
	err := v.decode(ctx, &machines, "lab", "status", "--name", v.labName())
	if err == nil {
		err = v.decode(ctx, &before, "status")
	}
	if err == nil {
		err = wait.Sleep(ctx, time.Duration(b.sized(int(idleSettle))))
	}
	if err != nil {
		return err
	}
	machines = slices.DeleteFunc(machines, func(m lab.MachineStatus) bool { return m.Name == lab.Outside })
	var all, leader, switches float64
	add := func(sign float64) {
		for _, m := range machines {
			cpu, count, failed := processUsage(m.Agent)
			all += sign * cpu
			switches += sign * count
			if m.Name == before.Leader {
				leader += sign * cpu
			}
			err = errors.Join(err, failed)
		}
	}
	begin := time.Now()
	add(-1)
	slept := wait.Sleep(ctx, time.Duration(b.sized(int(3*idleWatch/2))))
	took := time.Since(begin).Seconds()
	add(1)
	if err := errors.Join(err, slept, v.decode(ctx, &after, "status")); err != nil {
		return err
	}
	if before.Leader == "" || after.Leader != before.Leader {
		return fmt.Errorf("%s: the leader changed from %q to %q while the lab was idle", v.name, before.Leader,
			after.Leader)
	}
	s["all"] = append(s["all"], 100*all/took)
	s["leader"] = append(s["leader"], 100*leader/took)
	s["switches"] = append(s["switches"], switches/took)
	b.logf("%s: all agents %.2f %%, the leader %.2f %%, %.0f context switches per second", v.name, last(s["all"]),
		last(s["leader"]), last(s["switches"]))
	return nil
}

// processUsage returns the CPU time of a process in seconds, and how often its threads have been scheduled. The clock
// ticks in /proc/PID/stat are too coarse for an idle process.
func processUsage(pid int) (cpu, switches float64, err error) {
	const cpuClockSched = 2 // see clock_getcpuclockid in the C library
	var t unix.Timespec
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
	if err := unix.ClockGettime(^int32(pid)<<3|cpuClockSched, &t); err != nil || len(threads) == 0 {
		return 0, 0, fmt.Errorf("failed to read the CPU time of the agent with PID %d: %v", pid, err)
	}
	for _, thread := range threads {
		text, _ := os.ReadFile(thread) // it may have exited
		if f := strings.Fields(string(text)); len(f) == 3 {
			n, _ := strconv.ParseFloat(f[2], 64)
			switches += n
		}
	}
	return time.Duration(t.Nano()).Seconds(), switches, nil
}

// timeCommands times the creation and the migration of containers on hosts that do not lead, each after a pause.
func (b *bench) timeCommands(ctx context.Context, v *build, s idleSamples) error {
	if err := v.importTemplate(ctx, "busybox"); err != nil {
		return err
	}
	for i := range b.sized(idleCommands) + 1 {
		name := fmt.Sprint("c", i)
		for _, args := range [][]string{
			{"run", name, "--template", "busybox", "--host", "host2", "--disk", "256M"}, {"migrate", name, "host3"},
		} {
			if err := wait.Sleep(ctx, time.Second); err != nil {
				return err
			}
			begin := time.Now()
			if err := v.runAll(ctx, args); err != nil {
				return err
			}
			if i > 0 { // the first ones copy the template
				s[args[0]] = append(s[args[0]], ms(time.Since(begin)))
			}
		}
		if err := v.runAll(ctx, destroyCommand(name)); err != nil {
			return err
		}
	}
	return nil
}

// timeLosses powers off the leader while it runs an --ha container. It times the next commit, and the failover.
func (b *bench) timeLosses(ctx context.Context, v *build, s idleSamples) error {
	var st api.Status
	var c api.Container
	until := func(done func() bool) error {
		for end := time.Now().Add(waitTimeout); !done(); {
			if wait.Sleep(ctx, 50*time.Millisecond) != nil || time.Now().After(end) {
				return fmt.Errorf("%s: the cluster did not reach the expected state; the container is %s on %s",
					v.name, c.State, c.Host)
			}
		}
		return nil
	}
	if err := v.decode(ctx, &st, "status"); err != nil {
		return err
	}
	v.via = map[bool]string{true: "host2", false: "host1"}[st.Leader == "host1"]
	defer func() { v.via = "" }()
	show := func() bool { return v.decode(ctx, &c, "show", "ha") == nil }
	err := v.runAll(ctx, []string{"run", "ha", "--template", "busybox", "--host", st.Leader, "--disk", "256M", "--ha"})
	if err == nil {
		err = until(func() bool { return show() && c.HA.Ready })
	}
	if err == nil { // a random moment between two heartbeats
		err = wait.Sleep(ctx, 2*time.Second+rand.N(time.Second))
	}
	begin := time.Now()
	if err == nil {
		err = v.runAll(ctx, []string{"lab", "poweroff", "--name", v.labName(), st.Leader})
	}
	if err == nil {
		err = until(func() bool { return v.runAll(ctx, []string{"token", "create"}) == nil })
	}
	s["election"] = append(s["election"], ms(time.Since(begin)))
	if err == nil {
		err = until(func() bool { return show() && c.Host != st.Leader && c.State == cluster.Running })
	}
	s["failover"] = append(s["failover"], ms(time.Since(begin)))
	return err
}
