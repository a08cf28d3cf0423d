package e2e

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/e2e/walk"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/template"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

var walkBinary = flag.String("walk.binary", "", "absolute path of the vzcluster to test; only the walks can then run")

// TestShortWalk always takes the same steps. Its commands are quick, and depend on nothing that happens by itself.
func TestShortWalk(t *testing.T) {
	quick := regexp.MustCompile(`^(start|suspend|migrate|snapshot (create|switch)|clone|rename|cp|volume create)$`)
	runWalk(t, walk.Options{Seed: 1, Steps: 8, Only: quick, Calm: true})
}

// TestRandomWalk has faults of hosts in the second half of its time.
func TestRandomWalk(t *testing.T) {
	testenv.NeedLong(t)
	duration := testenv.Duration(t, 20*time.Minute)
	runWalk(t, walk.Options{Seed: testenv.Seed(t), Duration: duration, Only: testenv.Only(t), Faults: 0.5})
}

// TestWalkOf200Steps is the walk of make test-kernels. It counts steps, because an emulated machine takes few in an
// hour.
func TestWalkOf200Steps(t *testing.T) {
	testenv.NeedLong(t)
	runWalk(t, walk.Options{Seed: testenv.Seed(t), Steps: 200})
}

// TestWalkWithDocker leaves out the commands whose sizes and templates are made for BusyBox.
func TestWalkWithDocker(t *testing.T) {
	testenv.NeedLong(t)
	options := template.BuildOptions{Include: strings.Split(dockerPackages[debian13], ",")}
	archive, err := template.Build(t.Context(), debian13, options)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("the scripts of findings need docker=%s in their environment", archive)
	only := regexp.MustCompile(`^(start|resume|stop|restart|suspend|sleep|destroy|migrate|failover|clone|rename|exec|` +
		`operation stop|trash empty|snapshot (create|switch|rm)|host (drain|activate)|volume create)$`)
	duration := testenv.Duration(t, 10*time.Minute)
	runWalk(t, walk.Options{Docker: archive, Seed: testenv.Seed(t), Duration: duration, Only: only, Faults: 0.3})
}

func runWalk(t *testing.T, o walk.Options) {
	t.Helper()
	testenv.NeedPrograms(t, "/bin/busybox", "mkfs.xfs")
	o.Binary = shared.vzcluster
	o.Lab = ownLab(t, "walk", 3, func(options *lab.Options) { options.SharedStorage = true }).lab
	o.Work = filepath.Join(shared.dir, o.Lab.Name())
	o.Logf = t.Logf
	if err := os.Mkdir(o.Work, 0o755); err != nil {
		t.Fatal(err)
	}

	report, err := walk.Run(t.Context(), o)
	t.Log(report)
	if err != nil {
		t.Error(err)
	}
	for i, finding := range report.Findings {
		t.Errorf("step %d: %s", finding.Step, finding.Text)
		if i == 0 {
			t.Logf("this script repeats it:\n%s", finding.Script)
		}
	}
	if !t.Failed() {
		return
	}

	prefix := fmt.Sprintf("../../out/walk/seed-%d", o.Seed)
	if err := report.Save(prefix); err != nil {
		t.Fatal(err)
	}
	t.Log("out/walk has the scripts of all findings and of the whole walk")
}
