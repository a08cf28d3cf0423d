package main

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
)

// largeDisk is a container whose files do not compress, on hosts with links of 1 Gbit/s. It measures how long a move
// takes to a host that already has a copy.
type largeDisk struct {
	*bench
	id    int
	pool  string               // the storage pool
	times map[string][]float64 // ms, by step
}

// firstCopy is the step of largeDisk that the others are compared with.
const firstCopy = "first-copy"

// largeDiskCases returns the cases of the set "disks".
func largeDiskCases() (cases []benchmark) {
	for _, size := range []struct{ gib, runs int }{{4, 3}, {16, 1}} {
		name := fmt.Sprintf("disk-%dg", size.gib)
		run := func(ctx context.Context, b *bench, runs int) ([]result, error) {
			d := &largeDisk{bench: b, pool: cluster.LocalStorage, times: map[string][]float64{}}
			return d.compare(ctx, name, b.sized(size.gib<<10), runs)
		}
		cases = append(cases, benchmark{name: name, set: "disks", runs: size.runs, disks: true, run: run})
	}
	return cases
}

// compare runs the steps on a new container in each run.
func (d *largeDisk) compare(ctx context.Context, name string, mib, runs int) (results []result, err error) {
	steps := []struct {
		name string // only a step with a name is reported
		do   func(context.Context) (ms float64, err error)
	}{
		{firstCopy, d.moveTo("host2")},
		{"way-back", d.moveTo("host1")},
		{"", d.restartAgent("host2")},
		{"way-back-after-restart", d.moveTo("host2")},
		{"", d.protect},
		{"to-standby", d.moveToStandby},
		{"protected-again", d.awaitSync},
	}
	if err := d.prepare(ctx, largeHosts(3)); err != nil {
		return nil, err
	}
	for range runs {
		if err := d.fill(ctx, mib); err != nil {
			return nil, err
		}
		for _, step := range steps {
			took, err := step.do(ctx)
			if err != nil {
				return nil, err
			}
			d.times[step.name] = append(d.times[step.name], took)
		}
		if err := d.ours.runAll(ctx, destroyCommand(d.key())); err != nil {
			return nil, err
		}
	}
	for _, step := range steps {
		if step.name != "" {
			results = append(results, compare(name+"-"+step.name, d.times[step.name], d.times[firstCopy]))
		}
	}
	return results, nil
}

func (d *largeDisk) key() string { return strconv.Itoa(d.id) }

// prepare creates the lab, gives its hosts the template, and then limits their links.
func (d *largeDisk) prepare(ctx context.Context, o lab.Options) error {
	if err := d.up(ctx, o); err != nil {
		return err
	}
	if err := d.ours.warm(ctx, "busybox", d.lab.Hosts()...); err != nil {
		return err
	}
	for _, host := range d.lab.Hosts() {
		_, err := d.ours.exec(ctx, host, "tc", "qdisc", "replace", "dev", "eth0", "root", "tbf", "rate", "1gbit",
			"burst", "1mb", "latency", "50ms")
		if err != nil {
			return err
		}
	}
	return nil
}

// fill creates the container on host1, and writes its data.
func (d *largeDisk) fill(ctx context.Context, mib int) error {
	d.id = d.newID()
	err := d.ours.do(ctx, "run", d.key(), "--template", "busybox", "--host", "host1", "--wait", "--cpus", "0",
		"--ram", "64M", "--disk", fmt.Sprint(mib+mib/8+512+d.ageMiB(), "M"), "--storage", d.pool)
	if err != nil {
		return err
	}
	if err := d.age(ctx, d.ours, d.key(), "/"); err != nil {
		return err
	}
	_, err = d.ours.in(d.id)(ctx, nil, "sh", "-ec", writeRandom, strconv.Itoa(mib))
	return err
}

func (d *largeDisk) moveTo(host string) func(context.Context) (float64, error) {
	return func(ctx context.Context) (float64, error) { return d.ours.timed(ctx, "migrate", d.key(), host) }
}

// restartAgent returns a step that kills the agent of a host, and waits until the container can migrate there.
func (d *largeDisk) restartAgent(host string) func(context.Context) (float64, error) {
	return func(ctx context.Context) (float64, error) {
		if err := d.lab.Kill(ctx, host, true); err != nil {
			return 0, err
		}
		if err := d.lab.Start(ctx, host); err != nil {
			return 0, err
		}
		return 0, waitUntil(ctx, host+" to take migrations", 200*time.Millisecond, func() (bool, error) {
			return d.ours.do(ctx, "migrate", "--check-only", d.key(), host) == nil, ctx.Err()
		})
	}
}

func (d *largeDisk) protect(ctx context.Context) (float64, error) {
	if err := d.ours.do(ctx, "set", d.key(), "--ha"); err != nil {
		return 0, err
	}
	return d.awaitSync(ctx)
}

// awaitSync waits until a ready standby has all that the container wrote before the call.
func (d *largeDisk) awaitSync(ctx context.Context) (float64, error) {
	begin := time.Now()
	_, err := d.waitSynced(ctx, d.id)
	return ms(time.Since(begin)), err
}

func (d *largeDisk) moveToStandby(ctx context.Context) (float64, error) {
	c, err := d.client().Container(ctx, d.key())
	if err != nil {
		return 0, err
	}
	return d.moveTo(c.HA.Standby)(ctx)
}
