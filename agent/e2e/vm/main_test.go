package vm

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab/vm"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// timeout limits any action of an emulated machine. On a busy host a boot takes minutes.
const timeout = 10 * time.Minute

// suite is the state that all tests share. TestMain fills it before the first test.
type suite struct {
	dir                                 string
	vzcluster, traffic, clocks, ballast string // programs

	once sync.Once
	lab  *vm.Lab
	err  error
}

var shared suite

func TestMain(m *testing.M) {
	testenv.Reset()
	flag.Parse()
	_ = flag.Set("test.parallel", "1") // see runAlone; the flag always exists
	code := 1
	if err := shared.prepare(); err != nil {
		fmt.Fprintln(os.Stderr, "vm:", err)
	} else {
		code = m.Run()
	}
	if err := shared.remove(); err != nil {
		fmt.Fprintln(os.Stderr, "vm:", err)
		code = 1
	}
	os.Exit(code)
}

func (w *suite) prepare() (err error) {
	if testing.Short() || testenv.CheckMachine() != nil || vm.CheckHost() != nil {
		return nil // each test reports why it cannot run
	}
	if w.dir, err = os.MkdirTemp("/var/tmp", "vzcluster-vm-"); err != nil {
		return err
	}
	programs := []struct {
		program *string
		source  string
	}{
		{&w.vzcluster, "../../../cmd/vzcluster"},
		{&w.traffic, "../testdata/traffic"},
		{&w.clocks, "./testdata/clocks"},
		{&w.ballast, "./testdata/ballast"},
	}
	if !testenv.Long() {
		programs = programs[:2] // only the long tests use the others
	}
	for _, p := range programs {
		*p.program = filepath.Join(w.dir, filepath.Base(p.source))
		build := exec.Command("go", "build", "-buildvcs=false", "-o", *p.program, p.source)
		build.Env = append(os.Environ(), "CGO_ENABLED=0")
		if out, err := build.CombinedOutput(); err != nil {
			return fmt.Errorf("build %s: %w: %s", p.source, err, out)
		}
	}
	return nil
}

func (w *suite) remove() error {
	return errors.Join(w.down(), os.RemoveAll(w.dir))
}

// down removes the lab, if it exists. The next test that needs it creates it again.
func (w *suite) down() error {
	lab := w.lab
	if lab == nil {
		return nil
	}
	w.lab = nil
	w.once = sync.Once{}
	return lab.Down()
}

// up creates the lab. The second host's wall clock is ahead of the first's.
func (w *suite) up() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*timeout)
	defer cancel()
	began := time.Now()
	w.lab, w.err = vm.Up(ctx, vm.Options{
		Hosts: 2, Binary: w.vzcluster, Memory: (768 + 3*ballastMiB()) << 20,
		Ahead:      []time.Duration{0, 20 * time.Minute},
		NoProfiles: !testenv.Long(),
		HeadStart:  15 * time.Second,
		Progress:   func(step string) { fmt.Fprintf(os.Stderr, "vm: %5.1f s %s\n", time.Since(began).Seconds(), step) },
	})
	fmt.Fprintf(os.Stderr, "vm: %5.1f s up\n", time.Since(began).Seconds())
}
