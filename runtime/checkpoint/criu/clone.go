package criu

import (
	"context"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/adapt"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/random"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/scan"
)

// Reseed implements runtime.CheckpointCloner.
func (*Criu) Reseed(ctx context.Context, pids []int, limit int64) (all []runtime.Process, err error) {
	for _, pid := range pids {
		p := scan.Identify(pid)
		if p.Generator, err = random.Reseed(ctx, pid, &limit); err != nil {
			return nil, err
		}
		all = append(all, p)
	}
	return all, nil
}

// Adapt implements runtime.CheckpointCloner.
func (*Criu) Adapt(images string, r runtime.Renaming) error { return adapt.Checkpoint(images, r) }
