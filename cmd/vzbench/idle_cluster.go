package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// idleCluster is a number of hosts without containers.
type idleCluster int

// compare compares the CPU time of the agents with the baseline's. Only one lab is up at a time, because a wake-up
// costs less on a machine that another lab keeps awake.
func (hosts idleCluster) compare(ctx context.Context, b *bench, pairs int) ([]result, error) {
	all := samples{}
	leaders := samples{}
	err := alternate(b.options.builds(), pairs, func(v *build) (err error) {
		if err := v.up(ctx, max(3, b.sized(int(hosts)))); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, v.down()) }()
		percent, leader, err := b.idleCPU(ctx, v, idleWatch)
		sum := 0.0
		for _, p := range percent {
			sum += p
		}
		all.add(v, sum)
		leaders.add(v, percent[leader])
		return err
	})
	return []result{all.compare("idle-cpu").withUnit("%"), leaders.compare("idle-leader-cpu").withUnit("%")}, err
}

// idleCPU lets a lab settle, and then returns the CPU time of each host's agent in percent of a core. It fails if the
// leader changes meanwhile.
func (b *bench) idleCPU(
	ctx context.Context, v *build, watch time.Duration,
) (percent map[string]float64, leader string, err error) {
	var machines []lab.MachineStatus
	var before, after api.Status
	if err := v.decode(ctx, &machines, "lab", "status", "--name", v.labName()); err != nil {
		return nil, "", err
	}
	if err := v.decode(ctx, &before, "status"); err != nil {
		return nil, "", err
	}
	if err := wait.Sleep(ctx, time.Duration(b.sized(int(idleSettle)))); err != nil {
		return nil, "", err
	}
	begin := time.Now()
	first, firstErr := agentCPUTimes(machines)
	slept := wait.Sleep(ctx, time.Duration(b.sized(int(watch))))
	second, err := agentCPUTimes(machines)
	percent = map[string]float64{}
	for host := range second {
		percent[host] = 100 * ms(second[host]-first[host]) / ms(time.Since(begin))
	}
	if err := errors.Join(firstErr, slept, err, v.decode(ctx, &after, "status")); err != nil {
		return nil, "", err
	}
	if before.Leader == "" || after.Leader != before.Leader {
		return nil, "", fmt.Errorf("%s: the leader of the idle lab changed from %q to %q", v.name, before.Leader,
			after.Leader)
	}
	return percent, after.Leader, nil
}

// agentCPUTimes returns the CPU time of each host's agent. The clock ticks in /proc/PID/stat are too coarse for an idle
// process.
func agentCPUTimes(machines []lab.MachineStatus) (map[string]time.Duration, error) {
	const cpuClockSched = 2 // see clock_getcpuclockid in the C library
	times := map[string]time.Duration{}
	for _, m := range machines {
		if m.Name == lab.Outside {
			continue
		}
		var t unix.Timespec
		if err := unix.ClockGettime(^int32(m.Agent)<<3|cpuClockSched, &t); err != nil || m.Agent == 0 {
			return nil, fmt.Errorf("failed to read the CPU time of the agent of %s: %v", m.Name, err)
		}
		times[m.Name] = time.Duration(t.Nano())
	}
	return times, nil
}
