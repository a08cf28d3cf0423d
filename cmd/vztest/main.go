// Command vztest runs one tier of the Go tests, and says how many it skipped and why. The Makefile calls it in the root
// of the checkout. docs/internals/testing.md describes the tiers.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "vztest:", err)
		os.Exit(1)
	}
}

func run() error {
	tier := flag.String("tier", firstTier, "the tests to run: first, rest or all")
	race := flag.Bool("race", false, "use the race detector for concurrent packages that need no root")
	list := flag.Bool("list", false, "print the tests instead of running them")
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
