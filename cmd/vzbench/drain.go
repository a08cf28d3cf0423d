package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
)

// drainCase drains 20 new BusyBox containers with our build and with another one. The targets have the template, but
// never had these containers.
type drainCase struct {
	name string
	disk string // the value of --disk
	mib  int    // unless 0, each container runs the load program with that much memory, and sends stamps
}

const drained = 20

func (d drainCase) compare(ctx context.Context, b *bench, pairs int) ([]result, error) {
	builds, err := b.builds(ctx, 3)
	if err != nil {
		return nil, err
	}
	for _, v := range builds {
		if err := v.warm(ctx, "busybox", "host2", "host3"); err != nil {
			return nil, err
		}
	}
	took := samples{}
	err = alternate(builds, pairs, func(v *build) error {
		t, err := d.measure(ctx, b, v)
		took.add(v, t)
		logf("%s, %s: %.0f ms", d.name, v.name, t)
		return err
	})
	return []result{took.compare(d.name)}, err
}

// start starts one container on host1.
func (d drainCase) start(ctx context.Context, t *trial) error {
	if err := t.create(ctx, "--ram", fmt.Sprint(64+d.mib, "M"), "--disk", d.disk); err != nil || d.mib == 0 {
		return err
	}
	if err := t.startLoad(ctx); err != nil {
		return err
	}
	_, err := t.sendStamps(ctx)
	return err
}

// measure creates the containers, times the drain of their host in ms, and destroys them.
func (d drainCase) measure(ctx context.Context, b *bench, v *build) (float64, error) {
	count := b.sized(drained)
	after := [][]string{{"host", "activate", "host1"}}
	for range count {
		t := b.newTrial(workload{template: "busybox", mib: d.mib}, v)
		if err := d.start(ctx, t); err != nil {
			return 0, err
		}
		after = append(after, destroyCommand(strconv.Itoa(t.id)))
	}
	took, err := v.timed(ctx, "drain", "host1", "--yes")
	if err != nil {
		return 0, err
	}
	var all []api.Container
	if err := v.decode(ctx, &all, "ls"); err != nil {
		return 0, err
	}
	stayed := func(c api.Container) bool { return c.Host == "host1" || c.State != cluster.Running || c.Restarted != 0 }
	if live := len(slices.DeleteFunc(all, stayed)); live != count {
		return 0, fmt.Errorf("%s: only %d of %d containers were migrated live", v.name, live, count)
	}
	return took, v.runAll(ctx, after...)
}

// drainRaw dumps and restores as many bare processes with plain CRIU, at the concurrency of a drain.
func drainRaw(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.up(ctx, lab.Options{Hosts: 1}); err != nil {
		return nil, err
	}
	raw, err := b.startRaw(ctx, b.sized(drained), api.DefaultParallel)
	if err != nil {
		return nil, err
	}
	var took []float64
	for range runs {
		d, err := raw.do(ctx, "raw")
		if err != nil {
			return nil, err
		}
		took = append(took, d.ms())
	}
	return []result{absolute("drain-criu", "ms", took...)}, nil
}
