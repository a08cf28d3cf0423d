package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// bootedMarker appears in the journal when systemd has started all units.
const bootedMarker = "Startup finished"

// systemdBoot measures the time from the request until systemd has finished booting, against plain runc.
func systemdBoot(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.up(ctx, lab.Options{}); err != nil {
		return nil, err
	}
	f, err := b.newBaseline(ctx, "debian-12", step{})
	if err != nil {
		return nil, err
	}
	var ours, baselines []float64
	for range runs {
		took, err := b.bootOurs(ctx)
		if err != nil {
			return nil, err
		}
		baselineTook, err := f.boot(ctx)
		if err != nil {
			return nil, err
		}
		ours = append(ours, ms(took))
		baselines = append(baselines, ms(baselineTook))
		logf("boot: ours %.0f ms, baseline %.0f ms", ms(took), ms(baselineTook))
	}
	return []result{compare("systemd-boot", ours, baselines)}, nil
}

// bootOurs creates a container, times its boot and destroys it.
func (b *bench) bootOurs(ctx context.Context) (time.Duration, error) {
	r := b.request(b.owner, "debian-12")
	booted := b.watchBoot(ctx, b.owner, fmt.Sprintf("%s/containers/%d/layer/upper", hostData, r.ID))
	begin := time.Now()
	c, err := b.create(ctx, r)
	if err != nil {
		return 0, err
	}
	at, err := booted()
	if err == nil {
		err = waitForSystemd(ctx, b.ours.in(c.ID))
	}
	if err := errors.Join(err, b.destroy(ctx, c)); err != nil {
		return 0, err
	}
	return time.Duration(at - begin.UnixNano()), nil
}

// boot starts the baseline container, times its boot and removes it.
func (f *baseline) boot(ctx context.Context) (time.Duration, error) {
	if _, err := f.do(ctx, "prepare"); err != nil {
		return 0, err
	}
	booted := f.b.watchBoot(ctx, f.host, baselineLayer(f.step.Slot))
	d, err := f.do(ctx, "start")
	if err != nil {
		return 0, err
	}
	at, err := booted()
	if err == nil {
		err = waitForSystemd(ctx, f.run)
	}
	if err := errors.Join(err, f.stop(ctx)); err != nil {
		return 0, err
	}
	return time.Duration(at - d.Start), nil
}

// watchBoot starts to watch a layer's journal. The returned function waits for the end of the boot and returns its
// time. The watch times out by itself.
func (b *bench) watchBoot(ctx context.Context, host, log string) func() (int64, error) {
	var d stepResult
	done := wait.Async(func() (err error) {
		d, err = b.runStep(ctx, host, step{Verb: "watch", Log: log, Text: bootedMarker})
		return err
	})
	return func() (int64, error) {
		err := done()
		return d.End, err
	}
}
