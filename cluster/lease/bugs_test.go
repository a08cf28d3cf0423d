package lease

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// TestPlantedBugs applies each patch in testdata/bugs to a copy of the code, and expects the simulation to find the
// bug. Those in testdata/bugs/slow take long to build or to find, and are only checked to apply unless the run is long.
func TestPlantedBugs(t *testing.T) {
	testenv.SkipIfShort(t, "builds this package once for each bug")
	patches, _ := filepath.Glob("testdata/bugs/*.patch")
	slow, _ := filepath.Glob("testdata/bugs/slow/*.patch")
	if len(patches) < 6 {
		t.Fatalf("there are only %d bugs", len(patches))
	}
	for i, patch := range append(patches, slow...) {
		t.Run(strings.TrimSuffix(filepath.Base(patch), ".patch"), func(t *testing.T) {
			overlay := testenv.Overlay(t, "../..", patch)
			if i >= len(patches) && !testenv.Long() {
				return
			}
			out, err := exec.Command("go", "test", "-count=1", "-vet=off", "-overlay", overlay, "-run",
				"TestSimulation$", ".", "-sim.schedules=100000").CombinedOutput()
			if t.Logf("%s", out); err == nil || !strings.Contains(string(out), "replay:") {
				t.Error("the simulation did not find the bug")
			}
		})
	}
}
