package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/lab"
)

// Size and goal of the connections case. The goal is a ratio to plain CRIU.
const (
	connections     = 1000
	goalConnections = 1.1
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
		_, _ = b.lab.Exec(ctx, lab.Outside, []string{outsideLoad, "hold", address, strconv.Itoa(n)}, inR, outW,
			os.Stderr)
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
func manyConnections(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.up(ctx); err != nil {
		return nil, err
	}
	l, ours, err := b.observedLoad(ctx, "connections", smallMiB, ourPort)
	if err != nil {
		return nil, err
	}
	oursConns, err := b.openConnections(ctx, l.address+":"+loadPort, connections)
	if err != nil {
		return nil, err
	}
	raw, err := b.rawBaseline(ctx, b.roles.leader, []string{hostLoad, "serve", rawPort, strconv.Itoa(smallMiB)}, 1, 1)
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
	if n, err := bare.alive(); err != nil || n != connections { // it would have done less work
		return nil, errors.Join(fmt.Errorf("the baseline has kept only %d of %d connections", n, connections), err)
	}
	return []result{
		absolute("connections-lost", fmt.Sprintf("of %d", connections), []float64{float64(connections - alive)}, 0),
		compare("connections-downtime", ours.gaps, baseline, new(goalConnections)),
	}, nil
}
