package main

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Goals of the start cases.
const (
	goalCreate   = 3.0    // ratio to plain runc
	goalBoot     = 1.3    // ratio to plain runc
	goalBootTime = 2500.0 // ms
)

// createStart measures creating and starting a container on another host, through the API, raft and placement. The
// baseline is `runc run` of the same spec on a prepared root.
func createStart(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.up(ctx); err != nil {
		return nil, err
	}
	f, err := b.newBaseline(ctx, b.roles.owner, "busybox", agentStyle)
	if err != nil {
		return nil, err
	}
	var ours, baselines []float64
	for range runs {
		begin := time.Now()
		c, err := b.create(ctx, b.roles.owner, "busybox")
		took := time.Since(begin)
		if err != nil {
			return nil, err
		}
		if err := b.destroy(ctx, c); err != nil {
			return nil, err
		}
		d, err := f.start(ctx)
		if err := errors.Join(err, f.stop(ctx)); err != nil {
			return nil, err
		}
		ours = append(ours, ms(took))
		baselines = append(baselines, d.ms())
		b.logf("create-start: ours %.0f ms, baseline %.0f ms", ours[len(ours)-1], baselines[len(baselines)-1])
	}
	return []result{compare("create-start", ours, baselines, new(goalCreate))}, nil
}

// bootedMarker appears in the journal when systemd has started all units.
const bootedMarker = "Startup finished"

// systemdBoot measures the time from the request until systemd has finished booting, against plain runc.
func systemdBoot(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.up(ctx); err != nil {
		return nil, err
	}
	f, err := b.newBaseline(ctx, b.roles.owner, "debian-12", agentStyle)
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
		b.logf("boot: ours %.0f ms, baseline %.0f ms", ms(took), ms(baselineTook))
	}
	return []result{
		compare("systemd-boot", ours, baselines, new(goalBoot)),
		absolute("systemd-boot-time", "ms", ours, goalBootTime),
	}, nil
}

// bootOurs creates a container, times its boot and destroys it.
func (b *bench) bootOurs(ctx context.Context) (time.Duration, error) {
	r := b.request(b.roles.owner, "debian-12")
	wait := b.watchBoot(ctx, b.roles.owner, fmt.Sprintf("%s/containers/%d/layer/upper", hostData, r.ID))
	begin := time.Now()
	c, err := b.createAs(ctx, r)
	if err != nil {
		return 0, err
	}
	at, err := wait()
	if err == nil {
		err = waitForSystemd(ctx, b.runner(c.ID))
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
	wait := f.b.watchBoot(ctx, f.host, baselineLayer(f.step.Slot))
	d, err := f.do(ctx, "start")
	if err != nil {
		return 0, err
	}
	at, err := wait()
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
	type outcome struct {
		at  int64
		err error
	}
	found := make(chan outcome, 1)
	go func() {
		d, err := b.runStep(ctx, host, step{Verb: "watch", Log: log, Text: bootedMarker})
		found <- outcome{d.End, err}
	}()
	return func() (int64, error) {
		o := <-found
		return o.at, o.err
	}
}
