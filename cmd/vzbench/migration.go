package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Sizes and goals of the live migration cases. The goals are ratios.
const (
	goalProcess   = 0.20 // downtime of one process over that with plain runc
	goalEcho      = 1.2  // a TCP client's longest gap over the downtime
	goalGigabyte  = 2.0  // downtime with 1 GiB over that with 16 MiB
	goalPostCopy  = 0.12 // like goalProcess, in post-copy mode
	goalSequence  = 0.5  // downtime with 1 GiB over a sequential dump, copy and restore
	goalWire      = 1.05 // bytes sent over bytes resident
	goalReturn    = 0.15 // bytes of the return migration over those of the first
	smallMiB      = 16
	largeMiB      = 1024
	dirtyLarge    = "10"   // thousandths of the memory per second
	smallPort     = "9003" // for the stamps of the 16 MiB container
	returnMiB     = 256
	returnFiles   = 2000
	returnFileKiB = 64
	returnAfter   = 10 * time.Second
)

// measureAll migrates each subject in turn, runs times.
func (b *bench) measureAll(ctx context.Context, runs int, all ...*subject) error {
	for range runs {
		for _, m := range all {
			if err := m.measure(ctx, b); err != nil {
				return fmt.Errorf("%s: %w", m.name, err)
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
	m, err := b.observeLoad(ctx, subject{caseName: what, name: "ours", migrate: func(ctx context.Context) error { return l.migrate(ctx, b) }}, l.address, port)
	return l, m, err
}

// oneProcess migrates a process with 16 MiB and one connection to another host. The baseline is a checkpoint and
// restore in place with plain runc. It also compares a TCP client's longest gap with the downtime.
func oneProcess(ctx context.Context, b *bench, runs int) (_ []result, err error) {
	if err := b.up(ctx); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	l, ours, err := b.observedLoad(ctx, "one-process", smallMiB, ourPort)
	if err != nil {
		return nil, err
	}
	f, base, err := b.observedBaseline(ctx, "one-process", smallMiB, false)
	if f != nil {
		defer f.stopAfter(ctx, &err)
	}
	if err != nil {
		return nil, err
	}
	if err := b.measureAll(ctx, runs, ours, base); err != nil {
		return nil, err
	}
	return []result{
		compare("one-process", ours.gaps, base.gaps, new(goalProcess)),
		compare("tcp-echo-gap", ours.echoes, ours.gaps, new(goalEcho)),
	}, b.destroy(ctx, l.Container)
}

// gigabyte migrates a process with 1 GiB that dirties 1% of it per second. It compares the downtime with that for 16
// MiB and with a sequential dump, copy and restore, and reports the bytes sent.
func gigabyte(ctx context.Context, b *bench, runs int) (_ []result, err error) {
	if err := b.up(ctx); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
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
	large, ours, err := b.observedLoad(ctx, "gigabyte", largeMiB, ourPort)
	if err != nil {
		return nil, err
	}
	f, base, err := b.observedBaseline(ctx, "gigabyte", largeMiB, true)
	if f != nil {
		defer f.stopAfter(ctx, &err)
	}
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
		compare("gigabyte-wire", large.sentMiB()[:1], []float64{largeMiB}, new(goalWire)).withUnit("MiB"), // the later migrations return to a previous host
	}, b.destroy(ctx, large.Container)
}

// postCopy migrates in post-copy mode: first 16 MiB, then 1 GiB of which 1% is dirtied per second. Every host needs
// `vzcluster setup --post-copy`.
func postCopy(ctx context.Context, b *bench, runs int) (_ []result, err error) {
	if err := b.up(ctx); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	small, ours, err := b.observedLoad(ctx, "post-copy", smallMiB, smallPort)
	if err != nil {
		return nil, err
	}
	small.mode = cluster.ModePostCopy
	f, base, err := b.observedBaseline(ctx, "post-copy", smallMiB, false)
	if f != nil {
		defer f.stopAfter(ctx, &err)
	}
	if err != nil {
		return nil, err
	}
	if err := errors.Join(b.measureAll(ctx, runs, ours, base), b.destroy(ctx, small.Container)); err != nil {
		return nil, err
	}
	large, big, err := b.observedLoad(ctx, "post-copy, 1 GiB", largeMiB, ourPort)
	if err != nil {
		return nil, err
	}
	large.mode = cluster.ModePostCopy
	if err := errors.Join(b.command(ctx, large.address, "dirty", dirtyLarge), b.measureAll(ctx, runs, big)); err != nil {
		return nil, err
	}
	return []result{
		compare("post-copy", ours.gaps, base.gaps, new(goalPostCopy)),
		compare("post-copy-gigabyte-over-16MiB", big.gaps, ours.gaps, new(goalGigabyte)),
	}, b.destroy(ctx, large.Container)
}

// quickReturn migrates a container back after ten seconds, in which 1% of its memory and files changed.
func quickReturn(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.up(ctx); err != nil {
		return nil, err
	}
	var there, back []float64
	for range runs {
		l, err := b.createLoad(ctx, returnMiB)
		if err != nil {
			return nil, err
		}
		if err := b.command(ctx, l.address, "write", strconv.Itoa(returnFiles), strconv.Itoa(returnFileKiB)); err != nil {
			return nil, err
		}
		if err := l.migrate(ctx, b); err != nil {
			return nil, err
		}
		for _, words := range [][]string{{"once", "10"}, {"touch", strconv.Itoa(returnFiles / 100)}} {
			if err := b.command(ctx, l.address, words...); err != nil {
				return nil, err
			}
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(returnAfter):
		}
		if err := l.migrate(ctx, b); err != nil {
			return nil, err
		}
		sent := l.sentMiB()
		there, back = append(there, sent[0]), append(back, sent[1])
		if err := b.destroy(ctx, l.Container); err != nil {
			return nil, err
		}
	}
	return []result{compare("quick-return-wire", back, there, new(goalReturn)).withUnit("MiB")}, nil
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
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	key, err := b.prepareOutside(ctx)
	if err != nil {
		return nil, err
	}
	m, err := b.observeOurs(ctx, key)
	if err != nil {
		return nil, err
	}
	m.caseName = "hundred"
	session, failed := m.echo, 0.0
	for range runs {
		if err := m.measure(ctx, b); err != nil {
			b.logf("hundred: %v", err)
			failed++
		}
	}
	if m.echo != session {
		failed++
		b.logf("hundred: the ssh session broke")
	}
	return []result{
		absolute("migrations-failed", fmt.Sprintf("of %d", runs), []float64{failed}, 0),
		compare("hundred-downtime", m.gaps, nil, nil),
	}, m.remove(ctx)
}
