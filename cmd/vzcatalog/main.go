// Command vzcatalog takes real programs through a live migration, a sleep, a snapshot with a switch, and a failover,
// while a client checks every answer. It creates a lab, installs each program of the directory programs in a Debian 13
// container, and can write the results to docs/software.md. docs/internals/catalog.md explains how to add a program.
//
// It needs root and runs in the top directory of a checkout. It exits with 1 if a program fails.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"slices"
	"syscall"
)

const (
	catalogDir = "cmd/vzcatalog/programs"
	tablePage  = "docs/software.md"
	tableSuite = "trixie" // the release of the QEMU machines that the page describes

	// batchSize is the number of programs that share one failover, which mostly waits for a lease to expire.
	batchSize = 4
)

type options struct {
	binary, pattern, part, suite string
	qemu, write                  bool
	migrations                   uint
}

func main() {
	var o options
	flag.StringVar(&o.binary, "binary", "bin/vzcluster", "the vzcluster binary to test")
	flag.StringVar(&o.pattern, "run", "", "run only the programs whose directory name matches this regular expression")
	flag.StringVar(&o.part, "part", "1/1", "run only part `I/N` of the programs")
	flag.UintVar(&o.migrations, "migrations", 3, "migrate each program `N` times")
	flag.BoolVar(&o.qemu, "qemu", false, "use two QEMU machines, instead of three hosts that share this kernel")
	flag.StringVar(&o.suite, "suite", tableSuite, "the Debian release of the QEMU machines, such as bookworm")
	flag.BoolVar(&o.write, "write", false, "update the rows of these programs in "+tablePage)
	flag.Parse()
	log.SetFlags(log.Ltime)

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, o)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "vzcatalog:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options) (err error) {
	usableSuite := o.qemu && !o.write
	if o.suite != tableSuite && !usableSuite {
		return errors.New("-suite needs -qemu, and excludes -write")
	}
	programs, err := loadPrograms(catalogDir)
	if err != nil {
		return err
	}
	if programs, err = selectPrograms(programs, o.pattern, o.part); err != nil {
		return err
	}
	start, section := startSharedKernel, sharedKernelSection
	if o.qemu {
		start, section = startMachines, machinesSection
	}
	bed, err := start(ctx, o)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, bed.down()) }()
	bed.migrations = max(1, int(o.migrations))
	if err := bed.prepare(ctx, programs); err != nil {
		return err
	}

	var failed []string
	skipped := 0
	for batch := range slices.Chunk(programs, batchSize) {
		results, err := runBatch(ctx, bed, batch)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		for _, r := range results {
			fmt.Println(r.row())
			if r.failed() {
				failed = append(failed, r.program.name)
			} else if r.outcomes[setupStep] != passed {
				skipped++
			}
		}
		if o.write {
			err = errors.Join(err, updatePage(tablePage, section, results))
		}
		if err != nil {
			return err
		}
	}
	fmt.Printf("%d passed, %d failed, %d skipped\n", len(programs)-len(failed)-skipped, len(failed), skipped)
	if len(failed) > 0 {
		return fmt.Errorf("these programs failed: %v; the log above has the reasons, and -run repeats one", failed)
	}
	return nil
}
