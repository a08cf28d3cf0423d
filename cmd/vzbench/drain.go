package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Size and goals of the drain cases.
const (
	drained   = 20
	goalDrain = 1.25 // ratio to plain CRIU
	goalLast  = 1.1  // downtime of the last migration over that of the first
)

// drain drains a host with many containers. The baseline is plain CRIU with as many bare processes, at the same
// concurrency.
func drain(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.up(ctx); err != nil {
		return nil, err
	}
	name, err := b.loadTemplate(ctx, smallMiB)
	if err != nil {
		return nil, err
	}
	for _, h := range b.lab.Hosts() {
		if _, err := b.prepare(ctx, h, name); err != nil {
			return nil, err
		}
	}
	var all []api.Container
	for range b.sized(drained) {
		c, err := b.create(ctx, b.roles.owner, name)
		if err != nil {
			return nil, err
		}
		all = append(all, c)
	}
	raw, err := b.rawBaseline(ctx, b.roles.leader, []string{hostLoad, "serve", "71%d", strconv.Itoa(smallMiB)},
		len(all), api.DefaultParallel)
	if err != nil {
		return nil, err
	}
	var totals, baseline, firsts, lasts []float64
	from := b.roles.owner
	for range runs {
		total, downtimes, err := b.drainOnce(ctx, from, len(all))
		if err != nil {
			return nil, err
		}
		took, err := raw.dumpRestore(ctx)
		if err != nil {
			return nil, err
		}
		totals = append(totals, total)
		baseline = append(baseline, took)
		firsts = append(firsts, downtimes[0])
		lasts = append(lasts, downtimes[len(downtimes)-1])
		b.logf("drain: ours %.0f ms, plain CRIU %.0f ms, downtimes %.0f", total, took, downtimes)
		if err := b.undrain(ctx, all, from); err != nil {
			return nil, err
		}
	}
	return []result{
		compare("drain", totals, baseline, new(goalDrain)),
		compare("drain-last-over-first", lasts, firsts, new(goalLast)),
	}, nil
}

// drainOnce drains a host that has count containers. It returns the total time in ms, and the downtimes in the order in
// which the migrations finished.
func (b *bench) drainOnce(ctx context.Context, host string, count int) (total float64, downtimes []float64, err error) {
	begin := time.Now()
	op, err := b.client().Drain(ctx, host, api.PlanRequest{})
	for err == nil && !op.Final() {
		op, err = b.client().Operation(ctx, op.ID, 30*time.Second)
	}
	if err != nil {
		return 0, nil, err
	}
	if op.Status != cluster.OpDone {
		return 0, nil, fmt.Errorf("the drain is %s: %s", op.Status, op.Error)
	}
	total = ms(time.Since(begin))
	ops, err := b.client().Operations(ctx)
	if err != nil {
		return 0, nil, err
	}
	slices.SortFunc(ops, func(a, b api.Operation) int { return a.Ended.Compare(b.Ended) })
	for _, o := range ops {
		if o.Parent == op.ID && o.Result != nil {
			downtimes = append(downtimes, o.Result.DowntimeMS)
		}
	}
	if len(downtimes) < count {
		return 0, nil, fmt.Errorf("only %d of %d containers were migrated", len(downtimes), count)
	}
	return total, downtimes, nil
}

// undrain activates a host and migrates the containers back to it.
func (b *bench) undrain(ctx context.Context, all []api.Container, host string) error {
	if _, err := b.client().SetHostState(ctx, host, cluster.HostActive); err != nil {
		return err
	}
	for _, c := range all {
		if _, err := b.migrate(ctx, c.ID, host, cluster.ModeLive); err != nil {
			return err
		}
	}
	return nil
}

// drainCase drains new BusyBox containers with our build and with another one. The targets have the template, but never
// had these containers.
type drainCase struct {
	name string
	disk string // the value of --disk
}

func (d drainCase) compare(ctx context.Context, b *bench, pairs int) ([]result, error) {
	builds, err := b.builds(ctx, 3)
	if err != nil {
		return nil, err
	}
	for _, v := range builds {
		if err := v.importTemplate(ctx, "busybox"); err != nil {
			return nil, err
		}
		for _, host := range []string{"host2", "host3"} {
			if err := v.runAll(ctx, d.create(host, "first"), destroyCommand("first")); err != nil {
				return nil, err
			}
		}
	}
	took := samples{}
	err = alternate(builds, pairs, func(v *build) error {
		t, err := d.measure(ctx, v, b.sized(drained))
		if err == nil {
			took.add(v, ms(t))
			b.logf("%s, %s: %.0f ms", d.name, v.name, ms(t))
		}
		return err
	})
	return []result{took.compare(d.name)}, err
}

func (d drainCase) create(host, name string) []string {
	return []string{"run", name, "--template", "busybox", "--host", host, "--ram", "64M", "--disk", d.disk}
}

func destroyCommand(name string) []string { return []string{"destroy", "-y", "-f", "--now", name} }

// measure creates count containers on host1, times its drain, and destroys them.
func (d drainCase) measure(ctx context.Context, v *build, count int) (time.Duration, error) {
	before := [][]string{}
	after := [][]string{{"host", "activate", "host1"}}
	for i := range count {
		name := "ct" + strconv.Itoa(i)
		before = append(before, d.create("host1", name))
		after = append(after, destroyCommand(name))
	}
	if err := v.runAll(ctx, before...); err != nil {
		return 0, err
	}
	if err := flush(); err != nil {
		return 0, err
	}
	begin := time.Now()
	if _, err := v.run(ctx, nil, "drain", "host1", "--yes"); err != nil {
		return 0, err
	}
	took := time.Since(begin)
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
