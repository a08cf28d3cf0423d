package main

import (
	"context"
	"fmt"

	"github.com/vzcluster/vzcluster/cluster"
)

// Sizes and goals of the live migration cases. The goals are ratios.
const (
	goalProcess  = 0.20 // downtime of one process over that with plain runc
	goalEcho     = 1.2  // a TCP client's longest gap over the downtime
	goalGigabyte = 2.0  // downtime with 1 GiB over that with 16 MiB
	goalPostCopy = 0.25 // like goalProcess, in post-copy mode
	goalSequence = 0.5  // downtime with 1 GiB over a sequential dump, copy and restore
	goalWire     = 1.05 // bytes sent over bytes resident
	smallMiB     = 16
	largeMiB     = 1024
	dirtyLarge   = "10" // thousandths of the memory per second
	dirtyBusy    = "500"
	smallPort    = "9003" // for the stamps of the 16 MiB container
)

// measureAll migrates each subject in turn, runs times.
func (b *bench) measureAll(ctx context.Context, runs int, all ...*subject) error {
	for run := range runs {
		for _, m := range all {
			if err := m.measure(ctx, b); err != nil {
				return fmt.Errorf("%s, run %d: %w", m.name, run+1, err)
			}
		}
	}
	return nil
}

// observedLoad creates a vzcluster container with the load program and observes it.
func (b *bench) observedLoad(ctx context.Context, what string, mib int, port string) (*loadContainer, *subject, error) {
	l, err := b.createLoad(ctx, mib)
	if err != nil {
		return nil, nil, err
	}
	migrate := func(ctx context.Context) (*cluster.MoveResult, error) { return l.migrate(ctx, b) }
	m, err := b.observeLoad(ctx, subject{caseName: what, name: "ours", migrate: migrate}, l.address, port)
	return l, m, err
}

// oneProcess migrates a process with 16 MiB and one connection to another host. The baseline is a checkpoint and
// restore in place with plain runc. It also compares a TCP client's longest gap with the downtime.
func oneProcess(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.up(ctx); err != nil {
		return nil, err
	}
	_, ours, err := b.observedLoad(ctx, "one-process", smallMiB, ourPort)
	if err != nil {
		return nil, err
	}
	base, err := b.observedBaseline(ctx, "one-process", smallMiB, false)
	if err != nil {
		return nil, err
	}
	if err := b.measureAll(ctx, runs, ours, base); err != nil {
		return nil, err
	}
	return []result{
		compare("one-process", ours.gaps, base.gaps, new(goalProcess)),
		compare("tcp-echo-gap", ours.echoes, ours.gaps, new(goalEcho)),
	}, nil
}

// gigabyte migrates a process with 1 GiB that dirties 1% of it per second. It compares the downtime with that for 16
// MiB and with a sequential dump, copy and restore, and reports the bytes sent.
func gigabyte(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.up(ctx); err != nil {
		return nil, err
	}
	small, sm, err := b.observedLoad(ctx, "gigabyte, 16 MiB", smallMiB, smallPort)
	if err != nil {
		return nil, err
	}
	if err := b.measureAll(ctx, runs, sm); err != nil {
		return nil, err
	}
	if err := b.destroy(ctx, small.Container); err != nil {
		return nil, err
	}
	large, ours, err := b.observedLoad(ctx, "gigabyte", b.sized(largeMiB), ourPort)
	if err != nil {
		return nil, err
	}
	base, err := b.observedBaseline(ctx, "gigabyte", b.sized(largeMiB), true)
	if err != nil {
		return nil, err
	}
	for _, address := range []string{large.address, baselineAddress} {
		if err := b.command(ctx, address, "dirty", dirtyLarge); err != nil {
			return nil, err
		}
	}
	if err := b.measureAll(ctx, runs, ours, base); err != nil {
		return nil, err
	}
	return []result{
		compare("gigabyte-over-16MiB", ours.gaps, sm.gaps, new(goalGigabyte)),
		compare("gigabyte-over-sequence", ours.gaps, base.gaps, new(goalSequence)),
		// The later migrations return to a previous host.
		compare("gigabyte-wire", large.sentMiB()[:1], []float64{float64(b.sized(largeMiB))},
			new(goalWire)).withUnit("MiB"),
	}, nil
}

// postCopy migrates 16 MiB in post-copy mode. It then migrates 1 GiB alternately in that mode and live, first while 1%
// of it is written per second, and then half of it. Every host needs `vzcluster setup --post-copy`.
func postCopy(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.up(ctx); err != nil {
		return nil, err
	}
	small, ours, err := b.observedLoad(ctx, "post-copy", smallMiB, smallPort)
	if err != nil {
		return nil, err
	}
	small.mode = cluster.ModePostCopy
	base, err := b.observedBaseline(ctx, "post-copy", smallMiB, false)
	if err != nil {
		return nil, err
	}
	if err := b.measureAll(ctx, runs, ours, base); err != nil {
		return nil, err
	}
	if err := b.destroy(ctx, small.Container); err != nil {
		return nil, err
	}
	large, big, err := b.observedLoad(ctx, "post-copy, 1 GiB", b.sized(largeMiB), ourPort)
	if err != nil {
		return nil, err
	}
	results := []result{compare("post-copy", ours.gaps, base.gaps, new(goalPostCopy))}
	for _, c := range []struct{ name, dirty string }{{"quiet", dirtyLarge}, {"busy", dirtyBusy}} {
		if err := b.command(ctx, large.address, "dirty", c.dirty); err != nil {
			return nil, err
		}
		gaps := map[string][]float64{}
		for range runs {
			for _, large.mode = range []string{cluster.ModePostCopy, cluster.ModeLive} {
				if err := big.measure(ctx, b); err != nil {
					return nil, err
				}
				gaps[large.mode] = append(gaps[large.mode], last(big.gaps))
			}
		}
		results = append(results,
			compare("post-copy-over-live-"+c.name, gaps[cluster.ModePostCopy], gaps[cluster.ModeLive], nil))
	}
	return results, nil
}

// hundredMigrations migrates a systemd container back and forth. Every migration must succeed, and an open SSH session
// must survive all of them.
func hundredMigrations(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.up(ctx); err != nil {
		return nil, err
	}
	if _, err := b.prepare(ctx, b.roles.endpoint, "debian-12"); err != nil {
		return nil, err
	}
	key, err := b.prepareOutside(ctx)
	if err != nil {
		return nil, err
	}
	m, err := b.observeOurs(ctx, key)
	if err != nil {
		return nil, err
	}
	m.caseName = "hundred"
	if err := b.measureAll(ctx, runs, m); err != nil {
		return nil, err
	}
	return []result{compare("hundred-downtime", m.gaps, nil, nil)}, nil
}
