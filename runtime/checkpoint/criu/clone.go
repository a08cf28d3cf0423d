package criu

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/adapt"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/random"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/pages"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/scan"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Identify implements runtime.CheckpointCloner.
func (*Criu) Identify(pids []int) ([]runtime.Process, runtime.Reseed) {
	all := make([]runtime.Process, len(pids))
	inImages := make([]int, len(pids))
	inspected := make([]random.Process, len(pids))
	for i, pid := range pids {
		all[i] = scan.Identify(pid)
		inImages[i] = proc.Status(pid).OuterPID()
		inspected[i] = random.Inspect(pid)
	}
	return all, func(ctx context.Context, images string) (err error) {
		for i, pid := range inImages {
			if all[i].Generator, err = reseed(ctx, images, pid, inspected[i]); err != nil {
				return fmt.Errorf("failed to reseed the random number generators of process %d: %w", pid, err)
			}
		}
		return nil
	}
}

func reseed(ctx context.Context, images string, pid int, p random.Process) (unsafe string, _ error) {
	memory, err := pages.OpenMemory(images, pid)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	unsafe, err = p.Reseed(ctx, memory)
	return unsafe, errors.Join(err, memory.Close())
}

// Adapt implements runtime.CheckpointCloner.
func (*Criu) Adapt(images string, r runtime.Renaming) error { return adapt.Checkpoint(images, r) }
