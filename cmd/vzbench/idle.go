package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Sizes and goals of the idle case.
const (
	idleContainers = 1000
	goalThousandth = 1.2    // start time of the last containers over that of the first
	goalIdleMemory = 256.0  // KiB of agent memory per container
	goalLs         = 50.0   // ms
	goalIdleCPU    = 2.0    // percent of one CPU
	goalRestart    = 5000.0 // ms; a longer restart can fence containers
	idleSample     = 20     // number of first and last starts to compare
	idleWatch      = 20 * time.Second
	idleRAM        = 16 << 20
	idleOffered    = 4 << 40 // capacity that the host offers; it is never used
	lsRuns         = 20
	userClockTicks = 100 // per second; the unit of CPU time in /proc
)

// idle runs 1,000 idle containers on one host. It also times `runc run` before and after, to show how much of the
// slowdown is not caused by vzcluster.
func idle(ctx context.Context, b *bench, _ int) ([]result, error) {
	if err := b.upWith(ctx, lab.Options{Hosts: 1, RAM: idleOffered, Disk: idleOffered}); err != nil {
		return nil, err
	}
	host := b.roles.owner
	f, err := b.newBaseline(ctx, host, "busybox", agentStyle)
	if err != nil {
		return nil, err
	}
	count := b.sized(idleContainers)
	sample := b.sized(idleSample)
	alone, err := f.timeStarts(ctx, sample)
	if err != nil {
		return nil, err
	}
	pid, err := b.lab.AgentPID(host)
	if err != nil {
		return nil, err
	}
	before, err := memoryOf(pid, "VmRSS")
	if err != nil {
		return nil, err
	}
	starts, err := b.startMany(ctx, count)
	if err != nil {
		return nil, err
	}
	after, err := memoryOf(pid, "VmRSS")
	if err != nil {
		return nil, err
	}
	crowded, err := f.timeStarts(ctx, sample)
	if err != nil {
		return nil, err
	}
	var lists []float64
	for range lsRuns {
		begin := time.Now()
		if err := b.vzcluster(ctx, "ls"); err != nil {
			return nil, err
		}
		lists = append(lists, ms(time.Since(begin)))
	}
	busy, err := cpuPercent(ctx, pid, idleWatch)
	if err != nil {
		return nil, err
	}
	restart, err := b.restartAgent(ctx, host, pid)
	if err != nil {
		return nil, err
	}
	return []result{
		compare("thousandth-start", starts[count-sample:], starts[:sample], new(goalThousandth)),
		compare("thousandth-runc-run", crowded, alone, nil),
		absolute("idle-memory-each", "KiB", []float64{(after - before) * 1024 / float64(count)}, goalIdleMemory),
		absolute("idle-ls", "ms", lists, goalLs),
		absolute("idle-agent-cpu", "%", []float64{busy}, goalIdleCPU),
		absolute("idle-agent-restart", "ms", []float64{restart}, goalRestart),
	}, nil
}

// restartAgent restarts an agent as an upgrade does, and returns the time in ms until the next one answers.
func (b *bench) restartAgent(ctx context.Context, host string, pid int) (float64, error) {
	if _, err := b.clients[host].PrepareUpgrade(ctx, api.UpgradeRequest{}); err != nil {
		return 0, err
	}
	begin := time.Now()
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		return 0, fmt.Errorf("failed to stop the agent of %s: %w", host, err)
	}
	err := waitUntil(ctx, "the next agent to answer", 10*time.Millisecond, func() (bool, error) {
		if now, _ := b.lab.AgentPID(host); now == pid {
			return false, nil
		}
		_ = b.lab.Start(ctx, host) // the lab would wait before it starts the agent
		_, err := b.clients[host].Hosts(ctx)
		return err == nil, nil
	})
	return ms(time.Since(begin)), err
}

// timeStarts starts and removes the container n times, and returns each start time in ms.
func (f *baseline) timeStarts(ctx context.Context, n int) ([]float64, error) {
	var took []float64
	for range n {
		d, err := f.start(ctx)
		if err := errors.Join(err, f.stop(ctx)); err != nil {
			return nil, err
		}
		took = append(took, d.ms())
	}
	return took, nil
}

// startMany starts n BusyBox containers in sequence and returns each start time in ms.
func (b *bench) startMany(ctx context.Context, n int) ([]float64, error) {
	var took []float64
	for i := range n {
		r := b.request(b.roles.owner, "busybox")
		r.Start = true
		r.Limits.RAM = idleRAM
		begin := time.Now()
		c, err := b.client().Create(ctx, r)
		if err == nil && c.State != cluster.Running {
			err = fmt.Errorf("container %d is %s: %s", c.ID, c.State, c.Detail)
		}
		if err != nil {
			return nil, fmt.Errorf("failed to start container %d of %d: %w", i+1, n, err)
		}
		took = append(took, ms(time.Since(begin)))
		if i%100 == 99 {
			b.logf("%d containers, the last took %.0f ms", i+1, last(took))
		}
	}
	return took, nil
}

// cpuPercent measures a process's CPU usage, in percent of one CPU.
func cpuPercent(ctx context.Context, pid int, during time.Duration) (float64, error) {
	before, err := cpuTicks(pid)
	if err != nil {
		return 0, err
	}
	begin := time.Now()
	if err := wait.Sleep(ctx, during); err != nil {
		return 0, err
	}
	after, err := cpuTicks(pid)
	return (after - before) / userClockTicks / time.Since(begin).Seconds() * 100, err
}

// cpuTicks returns the CPU time of a process in clock ticks.
func cpuTicks(pid int) (float64, error) {
	stat, err := proc.ReadStat(pid)
	if err != nil {
		return 0, fmt.Errorf("failed to read the CPU time: %w", err)
	}
	return float64(stat.CPUTicks), nil
}

// memoryOf returns a field of /proc/PID/status, such as VmRSS or VmHWM, in MiB.
func memoryOf(pid int, what string) (float64, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, fmt.Errorf("failed to read the agent's memory usage: %w", err)
	}
	return parseMemory(string(b), what)
}

func parseMemory(status, what string) (float64, error) {
	for line := range strings.Lines(status) {
		f := strings.Fields(line)
		if len(f) == 3 && f[0] == what+":" {
			kib, err := strconv.ParseFloat(f[1], 64)
			return kib / 1024, err
		}
	}
	return 0, fmt.Errorf("the agent's memory usage is missing from /proc")
}
