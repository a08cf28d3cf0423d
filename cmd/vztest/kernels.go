package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/lab/vm"
)

// prepareMachine is the script that a machine runs before the tests.
//
//go:embed machine.sh
var prepareMachine string

// notInMachines lists what the rule of kernelTests would select, although it is not about the kernel.
var notInMachines = []testID{
	// They run the go command or make, or programs that only make machines unpacks.
	{"cmd/vzcluster/packaging", ""},
	{"cmd/vztest", ""},
	{"runtime/checkpoint/criu", "TestPatchesAreIndependent"},
	{"runtime/checkpoint/criu", "TestStyleOfPatches"},
	{"runtime/disk/standby", "TestPlantedBugs"},
	{"runtime/engine", "TestProgramMatchesItsSource"},
	{"runtime/files/restic", "TestS3"},
	{"runtime/network/nameserver", "TestSameAnswersAsNSD"},
}

// walkInMachines is the only test that runs a whole cluster in a machine. It gets a machine of its own, whose clock
// counts instructions. In real time, three agents on one emulated CPU miss each other's heartbeats.
var walkInMachines = testID{endToEndDir, "TestWalkOf200Steps"}

// kernelTests returns the tests that depend on the kernel and match the pattern: those of the packages that need root
// or are below runtime. If there are dirs, only those packages count, in that order. A dir may end in "/...".
func kernelTests(tests []test, dirs []string, pattern *regexp.Regexp) []test {
	tests = slices.DeleteFunc(slices.Clone(tests), func(t test) bool {
		facesKernel := t.root || strings.HasPrefix(t.dir, "runtime/")
		runsCluster := t.agents || within(t.dir, endToEndDir+"/...") // too much for one emulated CPU
		listed := slices.ContainsFunc(notInMachines, func(id testID) bool { return id.covers(t) })
		wanted := facesKernel && !runsCluster && !listed || t.testID == walkInMachines
		return !wanted || !pattern.MatchString(t.name)
	})
	if len(dirs) == 0 {
		dirs = []string{"runtime/...", "migrate/...", "..."} // the closest to the kernel first
	}
	var selected []test
	for _, dir := range dirs {
		for _, t := range tests {
			if within(t.dir, dir) && !slices.Contains(selected, t) {
				selected = append(selected, t)
			}
		}
	}
	return selected
}

// within reports whether a pattern of the go command, such as ./runtime/..., matches the package in dir.
func within(dir, pattern string) bool {
	pattern = filepath.Clean(pattern)
	parent, recursive := strings.CutSuffix(pattern, "...")
	return dir == pattern || recursive && strings.HasPrefix(dir+"/", parent)
}

// runOnKernels runs the tests of kernelTests on each Debian release in turn. run is a pattern for go test -run.
func runOnKernels(ctx context.Context, tests []test, suites, dirs []string, run string) error {
	parent, subtests, _ := strings.Cut(run, "/")
	pattern, err := regexp.Compile(parent)
	if err != nil {
		return err
	}
	tests = kernelTests(tests, dirs, pattern)
	if len(tests) == 0 {
		return errors.New("no test that depends on the kernel matches the packages and the pattern")
	}
	work, err := os.MkdirTemp("", "vztest-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)

	var failures []error
	for _, suite := range suites {
		results := newReport(os.Stdout)
		results.everyTest = true
		for _, isWalk := range []bool{false, true} {
			isOther := func(t test) bool { return (t.testID == walkInMachines) != isWalk }
			own := slices.DeleteFunc(slices.Clone(tests), isOther)
			if len(own) == 0 {
				continue
			}
			r := kernelRun{stage: stage{title: suite, tests: own}, subtests: subtests, work: work, results: results}
			r.cpu.CountsInstructions = isWalk
			if err := r.run(ctx); err != nil {
				failures = append(failures, fmt.Errorf("%s failed: %w", suite, err))
			}
		}
		results.summarize()
	}
	return errors.Join(failures...)
}

// kernelRun runs a stage in a QEMU machine. The title of the stage is the Debian release.
type kernelRun struct {
	stage
	subtests string // the part of the -run pattern after the first slash
	work     string // a temporary directory
	results  *report
	cpu      vm.CPU
	machine  *vm.Machine
}

func (r *kernelRun) run(ctx context.Context) (err error) {
	began := time.Now()
	lab, err := r.boot(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lab.Down()) }()
	r.machine = lab.Machines()[0]
	description, err := r.machine.Run(ctx, prepareMachine, nil)
	if err != nil {
		return err
	}
	fmt.Printf("== %s: %d tests on %s, with %s\n", r.title, len(r.tests), strings.TrimSpace(description),
		lab.Accelerator())
	fmt.Printf("== for a shell, run: %s\n", r.machine.Shell())

	var failures []error
	for _, t := range slices.CompactFunc(slices.Clone(r.tests), func(a, b test) bool { return a.dir == b.dir }) {
		if err := r.runPackage(ctx, t.dir); err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", t.dir, err))
		}
		if ctx.Err() != nil {
			break
		}
	}
	fmt.Printf("== %s took %s\n", r.title, time.Since(began).Round(time.Second))
	return errors.Join(append(failures, r.results.checkComplete(r.tests))...)
}

// boot starts a machine that has the files of the checkout, and the packages and programs that make test installs.
func (r *kernelRun) boot(ctx context.Context) (*vm.Lab, error) {
	packages, err := testPackages()
	if err != nil {
		return nil, err
	}
	checkout := filepath.Join(r.work, "checkout.tar")
	const pack = `git ls-files -z --cached --others --exclude-standard | tar -cf "$0" --ignore-failed-read --null -T -`
	shell := exec.CommandContext(ctx, "bash", "-o", "pipefail", "-c", pack, checkout)
	if out, err := shell.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("failed to pack the checkout: %w: %s", err, out)
	}
	files := map[string]string{"checkout.tar": checkout}
	for _, name := range []string{"criu", "runc", "restic"} {
		files["bin/"+name] = config.FindProgram(name)
	}
	return vm.UpFresh(ctx, vm.FreshOptions{
		Suites: []string{r.title}, Packages: packages, Files: files, Memory: 3 << 30, CPUs: []vm.CPU{r.cpu},
		Progress: func(step string) { fmt.Printf("== %s: %s\n", r.title, step) },
	})
}

var packageList = regexp.MustCompile(`(?m)^(?:PACKAGES|TESTS)='([^']*)'`)

// testPackages returns the Debian packages of `setup.sh install --tests`, and those of the build that tests use too.
func testPackages() ([]string, error) {
	script, err := os.ReadFile("cmd/vzcluster/setup.sh")
	if err != nil {
		return nil, err
	}
	var packages []string
	for _, list := range packageList.FindAllSubmatch(script, -1) {
		packages = append(packages, strings.Fields(string(list[1]))...)
	}
	return append(packages, "gcc", "libc6-dev", "python3"), nil
}

// startTests runs a test binary in the directory of a package, with variables and flags. The output passes through a
// file, because ssh would wait for any process that a failed test leaves behind. Debian 13's /tmp is a tmpfs, on which
// the tests of disks would skip.
const startTests = `cd /src/%s && rm -f /var/tmp/log && : >/var/tmp/log || exit
tail -n +1 -s 0.3 -f --pid=$$ /var/tmp/log &
export VZCLUSTER_TEST_STRICT=1 RAPID_SEED=1 TMPDIR=/var/tmp %s
exec /var/tmp/package.test -test.v=test2json -test.paniconexit0 -test.timeout=2h %s >>/var/tmp/log 2>&1`

// install compiles the package in dir with a go command on this machine, and copies the program to /var/tmp/NAME on
// the other one.
func (r *kernelRun) install(ctx context.Context, name, dir string, command ...string) error {
	path := filepath.Join(r.work, name)
	compile := exec.CommandContext(ctx, "go", append(command, "-ldflags=-s -w", "-o", path, "./"+dir)...)
	compile.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := compile.CombinedOutput(); err != nil {
		return fmt.Errorf("failed to compile %s: %w: %s", dir, err, out)
	}
	binary, err := os.Open(path)
	if err != nil {
		return err
	}
	defer binary.Close()
	_, err = r.machine.Run(ctx, "install /dev/stdin /var/tmp/"+name, binary)
	return err
}

func (r *kernelRun) runPackage(ctx context.Context, dir string) error {
	if err := r.install(ctx, "package.test", dir, "test", "-c", "-vet=off"); err != nil {
		return err
	}
	pattern := "^(" + strings.Join(r.names(dir), "|") + ")$"
	if r.subtests != "" {
		pattern += "/" + r.subtests
	}
	flags := "-test.run='" + strings.ReplaceAll(pattern, "'", `'\''`) + "'"
	variables := ""
	if dir == walkInMachines.dir {
		if err := r.install(ctx, "vzcluster", "cmd/vzcluster", "build"); err != nil {
			return err
		}
		variables = "VZCLUSTER_TEST_LONG=1"
		flags += " -walk.binary=/var/tmp/vzcluster"
	}
	convert := exec.CommandContext(ctx, "go", "tool", "test2json", "-t", "-p", module+dir)
	convert.Args = append(convert.Args, r.machine.Command(fmt.Sprintf(startTests, dir, variables, flags))...)
	convert.Stderr = os.Stderr
	events, err := convert.StdoutPipe()
	if err != nil {
		return err
	}
	if err := convert.Start(); err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { events.Close() }) // test2json ignores signals
	defer stop()
	return errors.Join(r.results.read(events), convert.Wait())
}
