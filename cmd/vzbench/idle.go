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
)

// Sizes of the cases with idle containers and hosts.
const (
	idleContainers = 1000
	idleSample     = 20 // number of first and last starts to compare
	idleSettle     = 20 * time.Second
	idleWatch      = 30 * time.Second
	idleOffered    = 4 << 40 // capacity that the host offers; it is never used
)

// idle runs 1,000 idle containers on one host. It also times `runc run` before and after, to show how much of the
// slowdown is not caused by vzcluster.
func idle(ctx context.Context, b *bench, _ int) ([]result, error) {
	if err := b.up(ctx, lab.Options{Hosts: 1, RAM: idleOffered, Disk: idleOffered}); err != nil {
		return nil, err
	}
	f, err := b.newBaseline(ctx, "busybox", step{})
	if err != nil {
		return nil, err
	}
	sample := b.sized(idleSample)
	alone, err := f.timeStarts(ctx, sample)
	if err != nil {
		return nil, err
	}
	starts := make([]float64, b.sized(idleContainers))
	for i := range starts {
		if starts[i], err = b.startSmallest(ctx, b.owner); err != nil {
			return nil, err
		}
	}
	crowded, err := f.timeStarts(ctx, sample)
	if err != nil {
		return nil, err
	}
	restart, err := b.restartAgent(ctx, b.owner)
	return []result{
		compare("thousandth-start", starts[len(starts)-sample:], starts[:sample]),
		compare("thousandth-runc-run", crowded, alone),
		absolute("idle-agent-restart", "ms", restart),
	}, err
}

// restartAgent restarts an agent as an upgrade does, and returns the time in ms until the next one answers.
func (b *bench) restartAgent(ctx context.Context, host string) (float64, error) {
	pid, err := b.lab.AgentPID(host)
	if err != nil {
		return 0, err
	}
	if _, err := b.clients[host].PrepareUpgrade(ctx, api.UpgradeRequest{}); err != nil {
		return 0, err
	}
	begin := time.Now()
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		return 0, fmt.Errorf("failed to stop the agent of %s: %w", host, err)
	}
	err = waitUntil(ctx, "the next agent to answer", 10*time.Millisecond, func() (bool, error) {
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
