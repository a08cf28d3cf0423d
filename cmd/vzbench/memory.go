package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Sizes and goals of the agent-memory case.
const (
	memoryContainers = 50
	memorySystemd    = 20
	memorySamples    = 20
	goalMemory       = 64.0 // MiB
	goalProcesses    = 0.0  // helper processes per container
)

// agentMemory measures the agent's memory and the number of helper processes on a host with many containers. It uses
// the leader, whose agent has the most work.
func agentMemory(ctx context.Context, b *bench, _ int) ([]result, error) {
	if err := b.up(ctx); err != nil {
		return nil, err
	}
	host := b.roles.leader
	for _, template := range []string{"busybox", "debian-12"} {
		if _, err := b.prepare(ctx, host, template); err != nil {
			return nil, err
		}
	}
	pid, err := b.lab.AgentPID(host)
	if err != nil {
		return nil, err
	}
	before, err := processesOf(pid)
	if err != nil {
		return nil, err
	}
	if err := b.fill(ctx, host); err != nil {
		return nil, err
	}
	var samples []float64
	tick := time.NewTicker(250 * time.Millisecond)
	defer tick.Stop()
	for range memorySamples {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-tick.C:
		}
		mib, err := memoryOf(pid, "VmRSS")
		if err != nil {
			return nil, err
		}
		samples = append(samples, mib)
	}
	after, err := processesOf(pid)
	if err != nil {
		return nil, err
	}
	peak, err := memoryOf(pid, "VmHWM")
	if err != nil {
		return nil, err
	}
	b.logf("agent-memory: %.1f MiB with %d containers, peak %.1f MiB", median(samples), b.sized(memoryContainers), peak)
	each := float64(after-before) / float64(b.sized(memoryContainers))
	return []result{
		absolute("agent-memory", "MiB", samples, goalMemory),
		absolute("processes-per-container", "processes", []float64{each}, goalProcesses),
	}, nil
}

// fill creates the containers and waits until all of them are running.
func (b *bench) fill(ctx context.Context, host string) error {
	first := b.nextID + 1
	for i := range b.sized(memoryContainers) {
		template := "busybox"
		if i < b.sized(memorySystemd) {
			template = "debian-12"
		}
		r := b.request(host, template)
		r.Start = true
		if template == "debian-12" {
			r.Limits.RAM = 192 << 20
		}
		if _, err := b.client().Create(ctx, r); err != nil {
			return err
		}
	}
	running := func(c api.Container) bool { return c.ID >= first && c.State == cluster.Running }
	for range 3 { // twenty systemd boots can take longer than one waitTimeout
		err := waitUntil(ctx, "the containers to run", time.Second, func() (bool, error) {
			cs, err := b.client().Containers(ctx)
			n := 0
			for _, c := range cs {
				if running(c) {
					n++
				}
			}
			return n == b.sized(memoryContainers), err
		})
		if err == nil || ctx.Err() != nil {
			return err
		}
	}
	return fmt.Errorf("not all %d containers are running on %s", b.sized(memoryContainers), host)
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

// processesOf counts the processes in the agent's mount namespace, which is all of the host's except the containers'.
func processesOf(agent int) (int, error) {
	mounts, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/mnt", agent))
	if err != nil {
		return 0, fmt.Errorf("failed to find the agent's mount namespace: %w", err)
	}
	all, err := filepath.Glob("/proc/[0-9]*/ns/mnt")
	if err != nil {
		return 0, err
	}
	n := 0
	for _, link := range all {
		if to, err := os.Readlink(link); err == nil && to == mounts {
			n++
		}
	}
	return n, nil
}
