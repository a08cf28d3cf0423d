package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
)

// Sizes and goals of the cases with many connections or containers. The goals are ratios to plain CRIU.
const (
	connections     = 1000
	goalConnections = 1.1
	drained         = 20
	goalDrain       = 1.25
	goalLast        = 1.1 // downtime of the last migration over that of the first
	drainWidth      = api.DefaultParallel
	rawPort         = "7100"
)

// connectionSet is a set of open connections from the outside machine.
type connectionSet struct {
	in  *os.File
	out *bufio.Reader
}

// openConnections opens n connections from the outside machine. They close when ctx is done.
func (b *bench) openConnections(ctx context.Context, address string, n int) (*connectionSet, error) {
	inR, inW, err1 := os.Pipe()
	outR, outW, err2 := os.Pipe()
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	go func() {
		defer inR.Close()
		defer outW.Close()
		_, _ = b.lab.Exec(ctx, lab.Outside, []string{outsideLoad, "hold", address, strconv.Itoa(n)}, inR, outW, os.Stderr)
	}()
	h := &connectionSet{inW, bufio.NewReader(outR)}
	alive, err := h.alive()
	if err == nil && alive != n {
		err = fmt.Errorf("only %d of %d connections to %s echo", alive, n, address)
	}
	return h, err
}

// alive counts the connections that still echo.
func (h *connectionSet) alive() (int, error) {
	if _, err := io.WriteString(h.in, "\n"); err != nil {
		return 0, err
	}
	line, err := h.out.ReadString('\n')
	if err != nil {
		return 0, fmt.Errorf("the process that holds the connections exited: %w", err)
	}
	return strconv.Atoi(strings.TrimSpace(line))
}

// manyConnections migrates a container with 1,000 established connections. The baseline is plain CRIU with a bare
// process that has as many.
func manyConnections(ctx context.Context, b *bench, runs int) (_ []result, err error) {
	if err := b.up(ctx); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	l, ours, err := b.observedLoad(ctx, "connections", smallMiB, ourPort)
	if err != nil {
		return nil, err
	}
	oursConns, err := b.openConnections(ctx, l.address+":"+loadPort, connections)
	if err != nil {
		return nil, err
	}
	raw, err := b.rawBaseline(ctx, b.roles.leader, []string{hostLoad, "serve", rawPort, strconv.Itoa(smallMiB)}, 1, 1)
	defer func() { err = errors.Join(err, raw.stop(ctx)) }()
	if err != nil {
		return nil, err
	}
	bare, err := b.openConnections(ctx, b.lab.Address(b.roles.leader)+":"+rawPort, connections)
	if err != nil {
		return nil, err
	}
	var baseline []float64
	for range runs {
		if err := ours.measure(ctx, b); err != nil {
			return nil, err
		}
		took, err := raw.dumpRestore(ctx)
		if err != nil {
			return nil, err
		}
		baseline = append(baseline, took)
		b.logf("connections, baseline: %.0f ms", took)
	}
	alive, err := oursConns.alive()
	if err != nil {
		return nil, err
	}
	if n, err := bare.alive(); err != nil || n != connections {
		b.logf("connections, baseline: %d of %d are alive, %v", n, connections, err)
	}
	return []result{
		absolute("connections-lost", fmt.Sprintf("of %d", connections), []float64{float64(connections - alive)}, 0),
		compare("connections-downtime", ours.gaps, baseline, new(goalConnections)),
	}, b.destroy(ctx, l.Container)
}

// drain drains a host with many containers. The baseline is plain CRIU with as many bare processes, at the same
// concurrency.
func drain(ctx context.Context, b *bench, runs int) (_ []result, err error) {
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
	for range drained {
		c, err := b.create(ctx, b.roles.owner, name)
		if err != nil {
			return nil, err
		}
		all = append(all, c)
	}
	raw, err := b.rawBaseline(ctx, b.roles.leader, []string{hostLoad, "serve", "71%d", strconv.Itoa(smallMiB)}, drained, drainWidth)
	defer func() { err = errors.Join(err, raw.stop(ctx)) }()
	if err != nil {
		return nil, err
	}
	var totals, baseline, firsts, lasts []float64
	from := b.roles.owner
	for range runs {
		total, downtimes, err := b.drainOnce(ctx, from)
		if err != nil {
			return nil, err
		}
		took, err := raw.dumpRestore(ctx)
		if err != nil {
			return nil, err
		}
		totals, baseline = append(totals, total), append(baseline, took)
		firsts, lasts = append(firsts, downtimes[0]), append(lasts, downtimes[len(downtimes)-1])
		b.logf("drain: ours %.0f ms, plain CRIU %.0f ms, downtimes %.0f", total, took, downtimes)
		if err := b.undrain(ctx, all, from); err != nil {
			return nil, err
		}
	}
	for _, c := range all {
		if err := b.destroy(ctx, c); err != nil {
			return nil, err
		}
	}
	return []result{compare("drain", totals, baseline, new(goalDrain)), compare("drain-last-over-first", lasts, firsts, new(goalLast))}, nil
}

// drainOnce drains a host. It returns the total time, and the downtimes in the order in which the migrations finished.
func (b *bench) drainOnce(ctx context.Context, host string) (total float64, downtimes []float64, err error) {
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
	if len(downtimes) < drained {
		return 0, nil, fmt.Errorf("only %d of %d containers were migrated", len(downtimes), drained)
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
