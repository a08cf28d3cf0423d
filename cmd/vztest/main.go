// Command vztest runs one tier of the Go tests, or the tests that depend on the kernel in QEMU machines. It says how
// many it skipped and why. The Makefile calls it in the root of the checkout. See docs/internals/testing.md.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "vztest:", err)
		os.Exit(1)
	}
}

func run() error {
	tier := flag.String("tier", firstTier, "the tests to run: first, rest, extra or all")
	race := flag.Bool("race", false, "use the race detector for concurrent packages that need no root")
	list := flag.Bool("list", false, "print the tests instead of running them")
	kernels := flag.String("kernels", "",
		"run the tests that depend on the kernel in QEMU, on these Debian `releases`; arguments select packages")
	only := flag.String("run", "", "with -kernels: run only the tests that match this `pattern`")
	patterns := flag.String("patterns", "", "internal: start a test binary with its pattern in this `directory`")
	flag.Parse()
	if *patterns != "" {
		return startTestBinary(*patterns, flag.Args())
	}

	tests, err := findTests(".")
	if err != nil {
		return err
	}
	if err := checkTables(tests); err != nil {
		return err
	}
	if *kernels != "" {
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
		defer stop()
		return runOnKernels(ctx, tests, strings.Fields(*kernels), flag.Args(), *only)
	}
	stages, err := plan(tests, *tier, *race)
	if err != nil {
		return err
	}
	if *list {
		printPlan(stages)
		return nil
	}

	results := newReport(os.Stdout)
	var failures []error
	for _, s := range stages {
		failures = append(failures, runStage(s, results))
	}
	// A checkout that another user owns is no reason to fail.
	if err := results.writeTimes(filepath.Join("out", "test-times-"+*tier+".tsv")); err != nil {
		fmt.Fprintln(os.Stderr, "vztest: failed to record the times:", err)
	}
	results.summarize()
	return errors.Join(failures...)
}

func printPlan(stages []stage) {
	for _, s := range stages {
		for _, t := range s.tests {
			fmt.Printf("%s\t%s\t%s\n", s.title, t.dir, t.name)
		}
	}
}
