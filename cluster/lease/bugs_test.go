package lease

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// TestPlantedBugs applies each patch in testdata/bugs to a copy of the code, and expects the simulation to find the
// bug. An ordinary run only applies the patches, and reports each as skipped.
func TestPlantedBugs(t *testing.T) {
	patches, _ := filepath.Glob("testdata/bugs/*.patch")
	if len(patches) < 6 {
		t.Fatalf("there are only %d bugs", len(patches))
	}
	for _, patch := range patches {
		t.Run(strings.TrimSuffix(filepath.Base(patch), ".patch"), func(t *testing.T) {
			overlay := testenv.Overlay(t, "../..", patch)
			testenv.NeedLong(t)
			t.Setenv(testenv.SeedVariable, "1") // few schedules show some of the bugs
			out, err := exec.Command("go", "test", "-count=1", "-vet=off", "-overlay", overlay, "-run",
				"TestSimulation$", ".", "-sim.schedules=100000").CombinedOutput()
			if t.Logf("%s", out); err == nil || !strings.Contains(string(out), "replay:") {
				t.Error("the simulation did not find the bug")
			}
		})
	}
	testenv.NeedLong(t) // a test that has only applied the patches must not pass
}
