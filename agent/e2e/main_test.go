package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

const criuBinary = "/var/cache/vzcluster/bin/criu"

// suite is the state that all tests share.
type suite struct {
	dir, vzcluster, traffic string
	load, objects           string // programs for the workloads; see testdata
	started                 time.Time

	labs       atomic.Int32 // number of lab names handed out
	programs   sync.Map     // name -> func() error that builds it once
	mu         sync.Mutex
	incomplete []string // cases that campaigns had no time for; guarded by mu
}

// shared is filled by TestMain before the first test.
var shared suite

func TestMain(m *testing.M) {
	testenv.Reset()
	flag.Parse()
	code := 1
	if err := errors.Join(liftParallelLimit(), shared.prepare()); err != nil {
		fmt.Fprintln(os.Stderr, "e2e:", err)
	} else {
		code = m.Run()
	}
	for _, what := range shared.incomplete {
		fmt.Println("INCOMPLETE:", what)
	}
	if err := shared.remove(); err != nil {
		fmt.Fprintln(os.Stderr, "e2e:", err)
		code = 1
	}
	os.Exit(code)
}

// prepare builds the programs in a directory that the lab's hosts can see. Each host has its own /tmp.
func (w *suite) prepare() error {
	w.started = time.Now()
	if testing.Short() || testenv.CheckMachine() != nil {
		return nil // requireLab stops each test
	}
	var err error
	if w.dir, err = os.MkdirTemp("/var/tmp", "vzcluster-e2e-"); err != nil {
		return err
	}
	if err := os.Chmod(w.dir, 0o755); err != nil {
		return err
	}
	if *walkBinary != "" { // the machine may lack Go
		w.vzcluster = *walkBinary
		return nil
	}
	w.vzcluster, w.traffic = filepath.Join(w.dir, "vzcluster"), filepath.Join(w.dir, "traffic")
	w.load, w.objects = filepath.Join(w.dir, "load"), filepath.Join(w.dir, "objects")
	for program, source := range map[string]string{
		w.vzcluster: "../../cmd/vzcluster", w.traffic: "./testdata/traffic", w.load: "./testdata/load",
		w.objects: "./testdata/objects",
	} {
		if err := buildProgram(program, source); err != nil {
			return err
		}
	}
	return nil
}

func buildProgram(program, source string) error {
	build := exec.Command("go", "build", "-buildvcs=false", "-ldflags=-w", "-o", program, source)
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s: %w: %s", source, err, out)
	}
	return nil
}

func (w *suite) remove() error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	var errs []error
	for _, reused := range []*reusedLab{forBusyBox, forDebian} {
		if reused.lab != nil {
			errs = append(errs, reused.lab.Down(ctx))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	if w.dir == "" {
		return nil
	}
	return os.RemoveAll(w.dir)
}

// up creates a lab whose hosts have capacity for many small containers.
func (w *suite) up(ctx context.Context, name string, hosts int) (*lab.Lab, error) {
	return lab.Up(ctx, w.options(name, hosts))
}

func (w *suite) options(name string, hosts int) lab.Options {
	return lab.Options{Name: labName(name), Hosts: hosts, Binary: w.vzcluster, CPUs: 8, RAM: 8 << 30, Disk: 100 << 30}
}

// labName returns a name that no other lab on this machine has.
func labName(name string) string {
	return fmt.Sprintf("e2e%d-%s%d", shared.labs.Add(1), name, os.Getpid())
}
