package main

import (
	"context"
	"strconv"

	"golang.org/x/sys/unix"
)

// transfer is a container whose migration takes long because of its amount of data.
type transfer struct {
	name     string
	template string
	ramMiB   int    // of random data, which the load program holds
	diskMiB  int    // of data, which setup writes
	setup    string // shell script; $0 is diskMiB
	link     string // the rate of the source's network interface, for tc; empty: unlimited
}

const (
	writeRandom = `dd if=/dev/urandom of=/data bs=1M count=$0 conv=fsync`
	// One unit of pgbench's scale is 15 MiB. The write-ahead log comes on top.
	writePgbench = `systemctl stop apache2
		su - postgres -c "until pg_isready -q; do sleep 1; done; pgbench -i -q -s $(($0 / 15)); psql -c checkpoint"`
)

// throughputCases returns the cases that time a whole migration.
func throughputCases() (cases []benchmark) {
	for _, t := range []transfer{
		{name: "move-memory", template: "busybox", ramMiB: 2048},
		{name: "move-disk", template: "busybox", diskMiB: 2048, setup: writeRandom},
		{name: "move-slow-link", template: "servers", diskMiB: 1024, setup: writePgbench, link: "200mbit"},
	} {
		cases = append(cases, benchmark{name: t.name, set: "servers", runs: 5, disks: t.diskMiB > 0, run: t.compare})
	}
	return cases
}

// compare times `vzcluster migrate`. Each run has a new container, of which the target can have nothing cached.
func (t transfer) compare(ctx context.Context, b *bench, pairs int) ([]result, error) {
	builds, err := b.builds(ctx, 2)
	if err != nil {
		return nil, err
	}
	for _, v := range builds {
		if err := t.prepare(ctx, v); err != nil {
			return nil, err
		}
	}
	took := samples{}
	sent := samples{}
	err = alternate(builds, pairs, func(v *build) error {
		c := b.newTrial(workload{template: t.template, mib: t.ramMiB, ram: t.ramMiB + spareMiB}, v)
		if err := t.fill(ctx, c, b.sized(t.diskMiB)); err != nil {
			return err
		}
		if err := b.age(ctx, v, strconv.Itoa(c.id), "/"); err != nil {
			return err
		}
		if _, err := c.migrate(ctx); err != nil {
			return err
		}
		took.add(v, c.commands...)
		sent.add(v, float64(c.moves[0].Bytes>>20))
		return v.runAll(ctx, destroyCommand(strconv.Itoa(c.id)))
	})
	return []result{took.compare(t.name), sent.compare(t.name + "-sent").withUnit("MiB")}, err
}

// prepare gives both hosts the template, and then limits the link.
func (t transfer) prepare(ctx context.Context, v *build) error {
	if err := v.importTemplate(ctx, t.template); err != nil {
		return err
	}
	err := v.runAll(ctx,
		[]string{"run", "keeper", "--template", t.template, "--host", "host2", "--wait"}, []string{"stop", "keeper"})
	if err != nil || t.link == "" {
		return err
	}
	return v.runAll(ctx, v.on("host1", "tc", "qdisc", "replace", "dev", "eth0", "root", "tbf", "rate", t.link,
		"burst", "256k", "latency", "10ms"))
}

// fill creates a container with its data.
func (t transfer) fill(ctx context.Context, c *trial, diskMiB int) error {
	if err := c.create(ctx); err != nil {
		return err
	}
	defer unix.Sync()
	if t.ramMiB > 0 {
		return c.startLoad(ctx)
	}
	_, err := c.inside(ctx, nil, "sh", "-ec", t.setup, strconv.Itoa(diskMiB))
	return err
}
