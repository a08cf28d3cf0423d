package crossing_test

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// An ordinary run only checks that the patch applies.
func TestNewKindNeedsOnlyItsRowAndItsPackage(t *testing.T) {
	overlay := testenv.Overlay(t, "../..", "testdata/trial.patch")
	testenv.NeedLong(t)
	out, err := exec.Command("go", "test", "-count=1", "-vet=off", "-v", "-overlay", overlay,
		"-run", "^TestEvery/flush", ".").CombinedOutput()
	if err != nil || !strings.Contains(string(out), "--- PASS: TestEveryPair/flush") {
		t.Errorf("%v\n%s", err, out)
	}
}
