package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// transfer is a container whose migration takes long because of its amount of data.
type transfer struct {
	name     string
	template string
	ramMiB   int    // of random data, which the load program holds
	diskMiB  int    // of data, which setup writes
	setup    string // shell script; $0 is diskMiB
	link     string // the rate of the source's network interface, for tc; empty: unlimited
	goal     float64
}

const (
	writeRandom = `dd if=/dev/urandom of=/data bs=1M count=$0 conv=fsync`
	// One unit of pgbench's scale is 15 MiB. The write-ahead log comes on top.
	writePgbench = `systemctl stop apache2
		su - postgres -c "until pg_isready -q; do sleep 1; done; pgbench -i -q -s $(($0 / 15)); psql -c checkpoint"`
)

// throughputCases returns the cases that time a whole migration. Their goals are for commit 9d2f85b8 as the baseline.
func throughputCases() (cases []benchmark) {
	for _, t := range []transfer{
		{name: "move-memory", template: "busybox", ramMiB: 2048, goal: 0.7},
		{name: "move-disk", template: "busybox", diskMiB: 2048, setup: writeRandom, goal: 0.75},
		{name: "move-slow-link", template: "servers", diskMiB: 1024, setup: writePgbench, link: "200mbit", goal: 0.4},
	} {
		cases = append(cases, benchmark{name: t.name, set: serversSet, runs: 5, run: t.compare})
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
	totals := samples{}
	downtimes := samples{}
	sent := samples{}
	err = alternate(builds, pairs, func(v *build) error {
		took, move, err := t.measure(ctx, b, v)
		if err != nil {
			return err
		}
		totals.add(v, took)
		downtimes.add(v, move.DowntimeMS)
		sent.add(v, float64(move.Bytes>>20))
		b.logf("%s, %s: %.0f ms, reported downtime %.0f ms (predicted %.0f), sent %d MiB;%s", t.name, v.name, took,
			move.DowntimeMS, move.PredictedMS, move.Bytes>>20, formatPhases(&move))
		return nil
	})
	return []result{
		compare(t.name, totals["ours"], totals["baseline"], &t.goal),
		downtimes.compare(t.name + "-reported-downtime"),
		sent.compare(t.name + "-sent").withUnit("MiB"),
	}, err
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

// measure creates a container, migrates it and destroys it. It returns the time of the migration in ms.
func (t transfer) measure(ctx context.Context, b *bench, v *build) (took float64, move cluster.MoveResult, err error) {
	c := &trial{workload: workload{template: t.template, mib: b.sized(t.ramMiB)}, build: v}
	if err := t.start(ctx, b, c); err != nil {
		return 0, move, err
	}
	if err := flush(); err != nil {
		return 0, move, err
	}
	began := time.Now()
	if err := v.decode(ctx, &move, "migrate", strconv.Itoa(c.id), "host2"); err != nil {
		return 0, move, err
	}
	took = ms(time.Since(began))
	if move.Restarted {
		return 0, move, fmt.Errorf("%s: container %d was restarted instead of migrated live", v.name, c.id)
	}
	_, err = v.run(ctx, nil, "destroy", "-y", "-f", "--now", strconv.Itoa(c.id))
	return took, move, err
}

// start creates the container of c on the first host, and fills it.
func (t transfer) start(ctx context.Context, b *bench, c *trial) error {
	c.id = b.newID()
	var created struct{ Addresses []string }
	err := c.build.decode(ctx, &created, "run", strconv.Itoa(c.id), "--template", t.template, "--host", "host1",
		"--wait", "--cpus", "0", "--ram", fmt.Sprint(t.ramMiB+spareMiB, "M"), "--disk", "4G")
	if err != nil {
		return err
	}
	if t.ramMiB > 0 {
		c.address, _, _ = strings.Cut(created.Addresses[0], "/")
		return c.startLoad(ctx, b)
	}
	_, err = c.inside(ctx, nil, "sh", "-ec", t.setup, strconv.Itoa(b.sized(t.diskMiB)))
	return err
}
