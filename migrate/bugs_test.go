package migrate

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// TestPlantedBugs applies each patch in testdata/bugs to a copy of the code, and expects the simulation to find the
// bug. A patch that no longer applies fails the test and must be regenerated. An ordinary run only applies the
// patches, and reports each as skipped.
func TestPlantedBugs(t *testing.T) {
	patches, err := filepath.Glob("testdata/bugs/*.patch")
	if err != nil || len(patches) < 10 {
		t.Fatalf("there are only %d bugs, %v", len(patches), err)
	}
	for _, p := range patches {
		t.Run(strings.TrimSuffix(filepath.Base(p), ".patch"), func(t *testing.T) {
			overlay := testenv.Overlay(t, "..", p)
			testenv.NeedLong(t)
			findBug(t, overlay)
		})
	}
	testenv.NeedLong(t) // a test that has only applied the patches must not pass
}

func findBug(t *testing.T, overlay string) {
	cmd := exec.Command("go", "test", "-count=1", "-vet=off", "-overlay", overlay, "-run", "TestSimulation$",
		"-sim.first=1", "-sim.schedules=20000", ".")
	out, err := cmd.CombinedOutput()
	switch {
	case err == nil:
		t.Errorf("the simulation did not find it:\n%s", out)
	case !strings.Contains(string(out), "replay:"):
		t.Errorf("something else failed:\n%s", out)
	}
}
