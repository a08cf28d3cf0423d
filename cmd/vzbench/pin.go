package main

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"strconv"

	"golang.org/x/sys/unix"
)

// pinned wraps a case so that it runs on one core, with GOMAXPROCS 1. It restores both settings afterwards.
func pinned(
	run func(context.Context, *bench, int) ([]result, error),
) func(context.Context, *bench, int) ([]result, error) {
	return func(ctx context.Context, b *bench, runs int) ([]result, error) {
		var before, one unix.CPUSet
		if err := unix.SchedGetaffinity(0, &before); err != nil {
			return nil, fmt.Errorf("failed to get the CPU affinity: %w", err)
		}
		for cpu := 0; one.Count() == 0; cpu++ {
			if before.IsSet(cpu) {
				one.Set(cpu)
			}
		}
		if err := setAffinity(&one); err != nil {
			return nil, err
		}
		procs := runtime.GOMAXPROCS(1)
		rs, err := run(ctx, b, runs)
		runtime.GOMAXPROCS(procs)
		if back := setAffinity(&before); err == nil {
			err = back
		}
		return rs, err
	}
}

// setAffinity sets the CPU affinity of all threads of this program. New threads inherit it.
func setAffinity(cores *unix.CPUSet) error {
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return fmt.Errorf("failed to list the threads of this program: %w", err)
	}
	for _, t := range threads {
		id, err := strconv.Atoi(t.Name())
		if err != nil {
			continue
		}
		if err := unix.SchedSetaffinity(id, cores); err != nil && err != unix.ESRCH {
			return fmt.Errorf("failed to set the CPU affinity of thread %d: %w", id, err)
		}
	}
	return nil
}
