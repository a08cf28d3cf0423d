package main

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
)

// Sizes and goals of the cases that measure what a standby costs.
const (
	pgbenchScale    = 68 // about 1 GiB
	pgbenchTime     = 20 * time.Second
	goalTransaction = 1 / 0.8 // time per transaction over that of the baseline
	goalLag         = 10.0    // s
	goalSyncPause   = 100.0   // ms
	idleStandbys    = 20
	goalIdleHACPU   = 3.0 // percent of one CPU
)

// database is a container with PostgreSQL that sends stamps, and the samples of its runs.
type database struct {
	api.Container
	stamps       *series
	transactions []float64 // ms per transaction
	pauses       []float64 // ms
	lags         []float64 // s
}

// haPgbench runs pgbench alternately in a container with a standby and in one without. Every period of one RPO contains
// a sync, so the longest gap between two stamps in it is an upper bound of the pause.
func haPgbench(ctx context.Context, b *bench, runs int) ([]result, error) {
	err := b.up(ctx)
	if err != nil {
		return nil, err
	}
	var ours, baseline database
	for i, d := range []*database{&ours, &baseline} {
		if d.Container, err = b.createService(ctx, "postgres", d == &ours); err != nil {
			return nil, err
		}
		if err := d.prepare(ctx, b, strconv.Itoa(7100+i)); err != nil {
			return nil, err
		}
	}
	for range runs {
		for _, d := range []*database{&ours, &baseline} {
			if _, err := b.waitSynced(ctx, ours.ID); err != nil { // the baseline must not pay for a sync
				return nil, err
			}
			if err := d.measure(ctx, b); err != nil {
				return nil, err
			}
		}
		b.logf("pgbench: %.0f transactions per second with a standby, %.0f without", 1000/last(ours.transactions),
			1000/last(baseline.transactions))
	}
	return []result{
		compare("pgbench-transaction", ours.transactions, baseline.transactions, new(goalTransaction)),
		quantile("pgbench-lag-p99", "s", ours.lags, 99, goalLag),
		quantile("sync-pause-p99", "ms", ours.pauses, 99,
			goalSyncPause).withBaseline([]float64{percentile(baseline.pauses, 99)}),
	}, nil
}

// prepare fills the database, and makes the container send stamps to a port of the outside machine.
func (d *database) prepare(ctx context.Context, b *bench, port string) error {
	fill := fmt.Sprintf("pgbench -i -q -s %d && psql -c checkpoint", b.sized(pgbenchScale))
	if _, err := b.runIn(ctx, d.ID, nil, "su", "-", "postgres", "-c", fill); err != nil {
		return err
	}
	stamp, err := b.buildProgram(ctx, "stamp")
	if err != nil {
		return err
	}
	if err := b.copyProgram(ctx, lab.Outside, stamp, outsideStamp); err != nil {
		return err
	}
	d.stamps = b.receive(ctx, addressOf(d.Container), port)
	if err := b.command(ctx, addressOf(d.Container), "stamp", b.lab.Address(lab.Outside)+":"+port); err != nil {
		return err
	}
	return d.stamps.waitFor(ctx, "stamps", 0)
}

// measure runs pgbench once. It polls the baseline's lag too, so that both runs do the same work.
func (d *database) measure(ctx context.Context, b *bench) error {
	var out []byte
	var g errgroup.Group
	began := time.Now()
	g.Go(func() (err error) {
		out, err = b.runIn(ctx, d.ID, nil, "su", "-", "postgres", "-c",
			fmt.Sprintf("pgbench -n -c 4 -T %.0f", pgbenchTime.Seconds()))
		return err
	})
	g.Go(func() error {
		for ; time.Since(began) < pgbenchTime; time.Sleep(250 * time.Millisecond) {
			c, err := b.client().Container(ctx, strconv.Itoa(d.ID))
			switch {
			case err != nil:
				return err
			case c.HA.LagMS != nil:
				d.lags = append(d.lags, float64(*c.HA.LagMS)/1000)
			case c.HighlyAvailable():
				return fmt.Errorf("the lag of container %d is unknown: %+v", d.ID, c.HA)
			}
		}
		return nil
	})
	if err := g.Wait(); err != nil {
		return err
	}
	if err := d.stamps.waitFor(ctx, "stamps", began.Add(pgbenchTime).UnixNano()); err != nil {
		return err
	}
	transaction, err := transactionTime(out)
	d.transactions = append(d.transactions, transaction)
	for from := began; err == nil && from.Before(began.Add(pgbenchTime)); from = from.Add(cluster.DefaultRPO) {
		var gap time.Duration
		gap, err = d.stamps.gap(from.UnixNano(), from.Add(cluster.DefaultRPO).UnixNano())
		d.pauses = append(d.pauses, ms(gap))
	}
	return err
}

// transactionTime returns the ms per transaction from the output of pgbench.
func transactionTime(out []byte) (float64, error) {
	found := regexp.MustCompile(`(?m)^tps = ([0-9.]+)`).FindSubmatch(out)
	if found == nil {
		return 0, fmt.Errorf("pgbench printed no result: %s", out)
	}
	tps, err := strconv.ParseFloat(string(found[1]), 64)
	return 1000 / tps, err
}

// haIdle runs 20 idle containers with standbys on one host, and measures the busiest agent.
func haIdle(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.up(ctx); err != nil {
		return nil, err
	}
	if _, err := b.template(ctx, "busybox"); err != nil {
		return nil, err
	}
	var all []api.Container
	for range b.sized(idleStandbys) {
		r := b.request(b.roles.owner, "busybox")
		r.RPOMS = cluster.DefaultRPOMS
		r.Limits.Disk = 256 << 20
		c, err := b.createAs(ctx, r)
		if err != nil {
			return nil, err
		}
		all = append(all, c)
	}
	for _, c := range all {
		if _, err := b.waitForContainer(ctx, c.ID, "the first sync",
			func(c api.Container) bool { return c.HA.Ready }); err != nil {
			return nil, err
		}
	}
	time.Sleep(2 * cluster.DefaultRPO) // for the syncs of what the boot has written
	var busiest []float64
	for range runs {
		busy := make([]float64, len(b.lab.Hosts()))
		var g errgroup.Group
		for i, host := range b.lab.Hosts() {
			g.Go(func() error {
				pid, err := b.lab.AgentPID(host)
				if err == nil {
					busy[i], err = cpuPercent(ctx, pid, idleWatch)
				}
				return err
			})
		}
		if err := g.Wait(); err != nil {
			return nil, err
		}
		b.logf("ha-idle: the agents of %v use %.1f %%; %s is the owner", b.lab.Hosts(), busy, b.roles.owner)
		busiest = append(busiest, slices.Max(busy))
	}
	return []result{absolute("ha-idle-agent-cpu", "%", busiest, goalIdleHACPU)}, nil
}
