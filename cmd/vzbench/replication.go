package main

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
)

// Sizes of the cases that measure what a standby costs.
const (
	pgbenchScale = 68 // about 1 GiB
	pgbenchTime  = 20 * time.Second
	idleStandbys = 20
)

// database is a container with PostgreSQL that sends stamps, and the samples of its runs.
type database struct {
	*trial
	transactions []float64 // ms per transaction
	pauses       []float64 // ms
	lags         []float64 // s
}

// haPgbench runs pgbench alternately in a container with a standby and in one without. Every period of one RPO contains
// a sync, so the longest gap between two stamps in it is an upper bound of the pause.
func haPgbench(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.up(ctx, largeHosts(3)); err != nil {
		return nil, err
	}
	var ours, baseline database
	if err := ours.prepare(ctx, b, "--ha"); err != nil {
		return nil, err
	}
	if err := baseline.prepare(ctx, b); err != nil {
		return nil, err
	}
	for range runs {
		for _, d := range []*database{&ours, &baseline} {
			if _, err := b.waitSynced(ctx, ours.id); err != nil { // the baseline must not pay for a sync
				return nil, err
			}
			if err := d.measure(ctx, b); err != nil {
				return nil, err
			}
		}
		logf("pgbench: %.0f transactions per second with a standby, %.0f without", 1000/last(ours.transactions),
			1000/last(baseline.transactions))
	}
	return []result{
		compare("pgbench-transaction", ours.transactions, baseline.transactions),
		absolute("pgbench-lag", "s", ours.lags...),
		compare("sync-pause", ours.pauses, baseline.pauses),
	}, nil
}

// prepare starts the container with flags for `run`, fills the database, and watches its stamps.
func (d *database) prepare(ctx context.Context, b *bench, flags ...string) (err error) {
	if d.trial, err = b.startService(ctx, "postgres", append(flags, "--ram", "2G")...); err != nil {
		return err
	}
	fill := fmt.Sprintf("pgbench -i -q -s %d && psql -c checkpoint", b.sized(pgbenchScale))
	if _, err := d.inside(ctx, nil, "su", "-", "postgres", "-c", fill); err != nil {
		return err
	}
	return d.watchStamps(ctx)
}

// measure runs pgbench once. It polls the baseline's lag too, so that both runs do the same work.
func (d *database) measure(ctx context.Context, b *bench) error {
	var out []byte
	var g errgroup.Group
	began := time.Now()
	g.Go(func() (err error) {
		out, err = b.ours.in(d.id)(ctx, nil, "su", "-", "postgres", "-c",
			fmt.Sprintf("pgbench -n -c 4 -T %.0f", pgbenchTime.Seconds()))
		return err
	})
	g.Go(func() error {
		for ; time.Since(began) < pgbenchTime; time.Sleep(250 * time.Millisecond) {
			c, err := b.client().Container(ctx, strconv.Itoa(d.id))
			switch {
			case err != nil:
				return err
			case c.HA.LagMS != nil:
				d.lags = append(d.lags, float64(*c.HA.LagMS)/1000)
			case c.HighlyAvailable():
				return fmt.Errorf("the lag of container %d is unknown: %+v", d.id, c.HA)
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
		gap, err = longestGap(d.stamps.times(), from.UnixNano(), from.Add(cluster.DefaultRPO).UnixNano())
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

// haIdle runs 20 idle containers with standbys on one host, and measures the agents.
func haIdle(ctx context.Context, b *bench, _ int) ([]result, error) {
	if err := b.up(ctx, lab.Options{}); err != nil {
		return nil, err
	}
	var all []api.Container
	for range b.sized(idleStandbys) {
		r := b.request(b.owner, "busybox")
		r.RPOMS = cluster.DefaultRPOMS
		r.Limits.Disk = 256 << 20
		c, err := b.create(ctx, r)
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
	percent, leader, err := b.idleCPU(ctx, b.ours, idleWatch)
	return []result{
		absolute("ha-idle-owner", "%", percent[b.owner]), absolute("ha-idle-leader", "%", percent[leader]),
		absolute("ha-idle-third-host", "%", percent[b.ours.via]),
	}, err
}
