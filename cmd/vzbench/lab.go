package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab"
)

// Goals of the lab-up and demo cases, in seconds.
const (
	goalLabUp = 5.0
	goalDemo  = 120.0
)

// labUp measures creating a lab of three hosts and forming its cluster.
func labUp(ctx context.Context, b *bench, runs int) ([]result, error) {
	const name = labName + "-up"
	var took []float64
	for range runs {
		if err := removeLab(name); err != nil {
			return nil, err
		}
		begin := time.Now()
		l, err := lab.Up(ctx, lab.Options{Name: name, Hosts: 3, Binary: b.options.binary})
		if err != nil {
			return nil, err // Up cleans up after itself
		}
		took = append(took, time.Since(begin).Seconds())
		b.logf("lab-up: %.2f s", took[len(took)-1])
		if err := removeLab(l.Name()); err != nil {
			return nil, err
		}
	}
	return []result{absolute("lab-up", "s", took, goalLabUp)}, nil
}

// demo times `vzcluster demo`. Its output goes to demo.log in the results directory.
func demo(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := os.MkdirAll(b.options.out, 0o755); err != nil {
		return nil, fmt.Errorf("failed to create the results directory: %w", err)
	}
	log, err := os.Create(filepath.Join(b.options.out, "demo.log"))
	if err != nil {
		return nil, fmt.Errorf("failed to create the demo's log: %w", err)
	}
	defer log.Close()
	var took []float64
	for range runs {
		begin := time.Now()
		cmd := exec.CommandContext(ctx, b.options.binary, "demo")
		cmd.Stdout, cmd.Stderr = log, log
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // lets the demo remove its lab
		cmd.WaitDelay = 30 * time.Second
		if err := cmd.Run(); err != nil {
			return nil, fmt.Errorf("the demo failed, see %s: %w", log.Name(), err)
		}
		took = append(took, time.Since(begin).Seconds())
	}
	return []result{absolute("demo", "s", took, goalDemo)}, nil
}
