// Command vzbench measures vzcluster against baselines: the same task done with plain runc or CRIU in the same lab, or
// with another vzcluster binary. It creates its own labs, always removes them, and leaves only its results.
//
// The one rule for new cases: vzcluster and the baseline run alternately with the same spec, and the timed part of each
// does the same work. Each case gets new labs, so it need not remove its containers.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// benchmark is one case. Its name is also the name of its result file.
type benchmark struct {
	name   string
	set    string
	runs   int  // default number of runs, or of pairs of runs
	traces bool // it reads public traces
	run    func(ctx context.Context, b *bench, runs int) ([]result, error)
}

// The sets of cases.
const (
	generalSet   = "general"
	migrateSet   = "migrate"
	schedulerSet = "scheduler"
	runtimeSet   = "runtime"
	haSet        = "ha"
	backupSet    = "backup"
	downtimeSet  = "downtime"
	storageSet   = "storage"
	sleepSet     = "sleep"
	scaleSet     = "scale"
	serversSet   = "servers"
	nativeSet    = "native"
)

func sets() []string {
	return []string{
		generalSet, migrateSet, schedulerSet, runtimeSet, haSet, backupSet, downtimeSet, storageSet, sleepSet,
		scaleSet, serversSet, nativeSet,
	}
}

func benchmarks() []benchmark {
	return append([]benchmark{
		{name: "create-start", set: generalSet, runs: 10, run: createStart},
		{name: "systemd-boot", set: generalSet, runs: 5, run: systemdBoot},
		{name: "downtime-systemd", set: migrateSet, runs: 10, run: downtimeSystemd},
		{name: "one-process", set: migrateSet, runs: 10, run: oneProcess},
		{name: "gigabyte", set: migrateSet, runs: 10, run: gigabyte},
		{name: "post-copy", set: migrateSet, runs: 5, run: postCopy},
		{name: "connections", set: migrateSet, runs: 10, run: manyConnections},
		{name: "layer", set: migrateSet, runs: 10, run: layer},
		{name: "drain", set: migrateSet, runs: 10, run: drain},
		{name: "placements", set: schedulerSet, runs: 3, run: pinned(placements)},
		{name: "compact", set: schedulerSet, runs: 3, run: pinned(compact)},
		{name: "openb", set: schedulerSet, runs: 3, traces: true, run: pinned(openb)},
		{name: "dlrm", set: schedulerSet, runs: 1, traces: true, run: pinned(dlrm)},
		{name: "durable", set: schedulerSet, runs: 3, run: durable},
		{name: "idle", set: runtimeSet, runs: 1, run: idle},
		{name: "idle-three", set: scaleSet, runs: 5, run: idleThree},
		{name: "idle-twenty", set: scaleSet, runs: 2, run: idleTwenty},
		{name: "hundred", set: migrateSet, runs: 100, run: hundredMigrations},
		{name: "failover", set: haSet, runs: 20, run: failover},
		{name: "ha-pgbench", set: haSet, runs: 4, run: haPgbench},
		{name: "ha-idle", set: haSet, runs: 1, run: haIdle},
		{name: "leader-loss", set: haSet, runs: 20, run: leaderLoss},
		{name: "backup", set: backupSet, runs: 5, run: backup},
		{name: "wake", set: sleepSet, runs: 50, run: wake},
		{name: "wake-random", set: sleepSet, runs: 1000, run: wakeAtRandom},
		{name: "density", set: sleepSet, runs: 1, run: density},
		{name: "simulated-cluster", set: scaleSet, runs: 1, run: simulatedCluster},
		{name: "large-lab", set: scaleSet, runs: 1, run: largeLab},
		{name: "drain-limited", set: downtimeSet, runs: 10, run: drainCase{"drain-limited", "2G"}.compare},
		{name: "drain-unlimited", set: downtimeSet, runs: 10, run: drainCase{"drain-unlimited", "0"}.compare},
	}, slices.Concat(workloadCases(), storageCases(), serverCases(), nativeCases(), throughputCases())...)
}

type options struct {
	runs   int
	cases  string
	set    string
	limit  time.Duration
	out    string
	binary string
	traces string

	baseline     string
	baselineCRIU string
	shrink       int
}

func main() {
	if len(os.Args) == 2 && os.Args[1] == stepArg {
		exit(serveStep(context.Background(), os.Stdin, os.Stdout))
	}
	var o options
	flag.IntVar(&o.runs, "n", 0, "number of runs, or pairs of runs, per case (0: the default of the case)")
	flag.StringVar(&o.cases, "case", "", "run only these comma-separated cases: "+strings.Join(names(), ", "))
	flag.StringVar(&o.set, "set", generalSet,
		"run this set of cases, or all, unless -case is given: "+strings.Join(sets(), ", "))
	flag.DurationVar(&o.limit, "limit", 15*time.Minute, "time limit for all cases together")
	flag.StringVar(&o.out, "out", filepath.Join("out", "bench"), "write the results to this directory")
	flag.StringVar(&o.traces, "traces", os.Getenv("VZCLUSTER_TRACES"),
		"directory with the openb and dlrm traces, as CSV files for vzcluster simulate")
	flag.StringVar(&o.binary, "binary", filepath.Join("bin", "vzcluster"), "vzcluster binary to measure")
	flag.StringVar(&o.baseline, "baseline", "",
		"vzcluster binary that the downtime, storage and scale sets compare with (default: none)")
	flag.StringVar(&o.baselineCRIU, "baseline-criu", "",
		"CRIU that the -baseline binary runs with (default: the installed one)")
	flag.IntVar(&o.shrink, "shrink", 1,
		"divide the sizes of the cases by this number, to check that they run; no goal applies then")
	flag.Parse()
	if flag.NArg() > 0 {
		flag.Usage()
		os.Exit(2)
	}
	exit(run(o))
}

func exit(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "vzbench:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

func names() []string {
	var all []string
	for _, c := range benchmarks() {
		all = append(all, c.name)
	}
	return all
}

// choose returns the selected cases, in the order of the benchmarks list.
func choose(o options) ([]benchmark, error) {
	if o.runs < 0 || o.shrink < 0 {
		return nil, errors.New("-n and -shrink must not be negative")
	}
	if o.set != "all" && !slices.Contains(sets(), o.set) {
		return nil, fmt.Errorf("there is no set %q; the sets are %s", o.set, strings.Join(sets(), ", "))
	}
	wanted := strings.FieldsFunc(o.cases, func(r rune) bool { return r == ',' || r == ' ' })
	for _, name := range wanted {
		if !slices.Contains(names(), name) {
			return nil, fmt.Errorf("there is no case %q; the cases are %s", name, strings.Join(names(), ", "))
		}
	}
	var chosen []benchmark
	for _, c := range benchmarks() {
		switch {
		case slices.Contains(wanted, c.name):
		case len(wanted) > 0, o.set != "all" && c.set != o.set:
			continue
		case c.traces && o.traces == "":
			fmt.Fprintf(os.Stderr, "# %s is skipped, because it needs -traces\n", c.name)
			continue
		}
		if o.runs > 0 {
			c.runs = o.runs
		}
		chosen = append(chosen, c)
	}
	return chosen, nil
}

// run runs the selected cases. It continues after a case fails.
func run(o options) (err error) {
	chosen, err := choose(o)
	if err != nil {
		return err
	}
	if os.Geteuid() != 0 {
		return errors.New("containers and namespaces need root; run it with sudo")
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, o.limit)
	defer cancel()
	if o.binary, err = filepath.Abs(o.binary); err == nil {
		_, err = os.Stat(o.binary)
	}
	if err != nil {
		return fmt.Errorf("build vzcluster first (`make build`): %w", err)
	}
	if o.baseline != "" {
		if o.baseline, err = filepath.Abs(o.baseline); err != nil {
			return err
		}
	}
	dir, err := os.MkdirTemp("", "vzbench-")
	if err != nil {
		return fmt.Errorf("failed to create a temporary directory: %w", err)
	}
	defer os.RemoveAll(dir)
	var failed []error
	for _, c := range chosen {
		if ctx.Err() != nil {
			break
		}
		if err := newBench(o, dir).runCase(ctx, c); err != nil {
			fmt.Fprintf(os.Stderr, "%s failed: %v\n", c.name, err)
			failed = append(failed, fmt.Errorf("%s: %w", c.name, err))
		}
	}
	if len(failed) > 0 {
		return fmt.Errorf("%d of %d cases failed: %w", len(failed), len(chosen),
			errors.Join(append(failed, ctx.Err())...))
	}
	return context.Cause(ctx)
}

// runCase runs a case, removes its labs, prints its table and saves its results. A case that fails has no results.
func (b *bench) runCase(ctx context.Context, c benchmark) error {
	b.logf("%s: %d runs", c.name, c.runs)
	begin := time.Now()
	for _, name := range []string{c.name, c.name + "-phases"} { // of an earlier run
		if err := os.RemoveAll(filepath.Join(b.options.out, name+".json")); err != nil {
			return err
		}
	}
	ctx, stop := context.WithCancel(ctx) // ends the clients and receivers of the case
	rs, err := c.run(ctx, b, c.runs)
	stop()
	if err := errors.Join(err, b.close()); err != nil {
		return err
	}
	if b.options.shrink > 1 { // the goals are for the full size
		for i := range rs {
			rs[i].Goal = nil
			rs[i].Met = nil
		}
	}
	b.logf("%s took %.1f s", c.name, time.Since(begin).Seconds())
	if err := writeTable(os.Stdout, rs); err != nil {
		return err
	}
	var summaries []phaseSummary
	for _, id := range slices.Sorted(maps.Keys(b.migrations)) {
		summaries = append(summaries, summarizePhases(fmt.Sprint("container ", id), b.migrations[id]))
	}
	if err := writePhases(os.Stdout, summaries); err != nil {
		return err
	}
	fmt.Println()
	if len(summaries) > 0 {
		if err := save(b.options.out, c.name+"-phases", summaries); err != nil {
			return err
		}
	}
	return save(b.options.out, c.name, rs)
}
