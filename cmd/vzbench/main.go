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
	"os"
	"os/exec"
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
	disks  bool // it measures disks, so it has a variant with old images
	run    caseFunc
}

type caseFunc func(ctx context.Context, b *bench, runs int) ([]result, error)

// sets returns the names of the sets of cases.
func sets() (all []string) {
	for _, c := range benchmarks() {
		all = append(all, c.set)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func benchmarks() []benchmark {
	return withOldImages(append([]benchmark{
		{name: "systemd-boot", set: "general", runs: 5, run: systemdBoot},
		{name: "post-copy", set: "migrate", runs: 5, run: postCopy},
		{name: "connections", set: "migrate", runs: 10, run: manyConnections},
		{name: "layer", set: "migrate", runs: 10, disks: true, run: layer},
		{name: "placements", set: "scheduler", runs: 3, run: onOneCore(placements)},
		{name: "compact", set: "scheduler", runs: 3, run: onOneCore(compact)},
		{name: "openb", set: "scheduler", runs: 3, traces: true, run: openb},
		{name: "dlrm", set: "scheduler", runs: 1, traces: true, run: dlrm},
		{name: "durable", set: "scheduler", runs: 3, run: durable},
		{name: "idle", set: "runtime", runs: 1, run: idle},
		{name: "idle-three", set: "scale", runs: 5, run: idleCluster(3).compare},
		{name: "idle-twenty", set: "scale", runs: 2, run: idleCluster(20).compare},
		{name: "simulated-cluster", set: "scale", runs: 1, run: simulatedCluster},
		{name: "large-lab", set: "scale", runs: 1, run: largeLab},
		{name: "failover", set: "ha", runs: 20, disks: true, run: failover},
		{name: "ha-pgbench", set: "ha", runs: 4, disks: true, run: haPgbench},
		{name: "ha-idle", set: "ha", runs: 1, run: haIdle},
		{name: "leader-loss", set: "ha", runs: 20, run: leaderLoss},
		{name: "shared", set: "shared", runs: 3, disks: true, run: sharedStorage},
		{name: "ceph", set: "ceph", runs: 3, disks: true, run: cephStorage},
		{name: "ceph-writer", set: "ceph", runs: 5, run: cephWriter},
		{name: "ceph-failover", set: "ceph", runs: 6, run: cephFailover{"ceph-failover", false}.compare},
		{name: "ceph-failover-3-disks", set: "ceph", runs: 6, run: cephFailover{"ceph-failover-3-disks", true}.compare},
		{name: "backup", set: "backup", runs: 5, disks: true, run: backup},
		{name: "clones", set: "clones", runs: 3, run: clones},
		{name: "wake", set: "sleep", runs: 50, run: wake},
		{name: "wake-random", set: "sleep", runs: 1000, run: wakeAtRandom},
		{name: "density", set: "sleep", runs: 1, run: density},
		{name: "drain-limited", set: "downtime", runs: 10, run: drainCase{"drain-limited", "2G", 0}.compare},
		{name: "drain-unlimited", set: "downtime", runs: 10, run: drainCase{"drain-unlimited", "0", 0}.compare},
		{name: "drain-sending", set: "downtime", runs: 5, run: drainCase{"drain-sending", "0", 16}.compare},
		{name: "drain-criu", set: "downtime", runs: 5, run: drainRaw},
	}, slices.Concat(
		runcCases(), workloadCases(), storageCases(), nativeCases(), throughputCases(), largeDiskCases(),
		sleeperCases(), writeWaitCases(), pauseCases(),
	)...))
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

	load, self string // the load program and this one, where all machines of a lab can run them
}

func main() {
	if len(os.Args) == 2 && os.Args[1] == stepArg {
		exit(serveStep(context.Background(), os.Stdin, os.Stdout))
	}
	var o options
	flag.IntVar(&o.runs, "n", 0, "number of runs, or pairs of runs, per case (0: the default of the case)")
	flag.StringVar(&o.cases, "case", "", "run only these comma-separated cases: "+strings.Join(names(), ", "))
	flag.StringVar(&o.set, "set", "general",
		"run this set of cases, or all, unless -case is given: "+strings.Join(sets(), ", "))
	flag.DurationVar(&o.limit, "limit", 15*time.Minute, "time limit for all cases together")
	flag.StringVar(&o.out, "out", filepath.Join("out", "bench"), "write the results to this directory")
	flag.StringVar(&o.traces, "traces", os.Getenv("VZCLUSTER_TRACES"),
		"directory with the openb and dlrm traces, as CSV files for vzcluster simulate")
	flag.StringVar(&o.binary, "binary", filepath.Join("bin", "vzcluster"), "vzcluster binary to measure")
	flag.StringVar(&o.baseline, "baseline", "",
		"vzcluster binary that the sets ceph, clones, downtime, pauses, servers, storage and scale and the cases "+
			"write-wait-* compare with (default: none)")
	flag.StringVar(&o.baselineCRIU, "baseline-criu", "",
		"CRIU that the -baseline binary runs with (default: the installed one)")
	flag.IntVar(&o.shrink, "shrink", 1,
		"divide the sizes of the cases by this number, to check that they run")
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
	dir, err := os.MkdirTemp("/var/tmp", "vzbench-") // the machines of a lab share this directory
	if err != nil {
		return fmt.Errorf("failed to create a temporary directory: %w", err)
	}
	defer os.RemoveAll(dir)
	if err := o.installPrograms(ctx, dir); err != nil {
		return err
	}
	var failed []error
	for _, c := range chosen {
		if ctx.Err() != nil {
			break
		}
		if err := newBench(o).runCase(ctx, c); err != nil {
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
	logf("%s: %d runs", c.name, c.runs)
	begin := time.Now()
	if err := os.RemoveAll(filepath.Join(b.options.out, c.name+".json")); err != nil { // of an earlier run
		return err
	}
	ctx, stop := context.WithCancel(ctx) // ends the clients and receivers of the case
	rs, err := c.run(ctx, b, c.runs)
	stop()
	if err := errors.Join(err, b.close()); err != nil {
		return err
	}
	logf("%s took %.1f s", c.name, time.Since(begin).Seconds())
	if err := writeTable(os.Stdout, rs); err != nil {
		return err
	}
	fmt.Println()
	return save(b.options.out, c.name, rs)
}

// installPrograms builds the load program in dir, and copies this program there.
func (o *options) installPrograms(ctx context.Context, dir string) error {
	o.load = filepath.Join(dir, "load")
	o.self = filepath.Join(dir, "vzbench")
	goTool, err := exec.LookPath("go")
	if err != nil {
		goTool = "/usr/local/go/bin/go" // not in sudo's PATH
	}
	cmd := exec.CommandContext(ctx, goTool, "build", "-trimpath", "-buildvcs=false", "-ldflags=-s -w", "-o", o.load,
		"github.com/vzcluster/vzcluster/cmd/vzbench/load")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if text, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("failed to build the load program: %w: %s", err, text)
	}
	self, err := os.ReadFile("/proc/self/exe")
	if err != nil {
		return err
	}
	return os.WriteFile(o.self, self, 0o755)
}
