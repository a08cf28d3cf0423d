package e2e

import (
	"os"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// longRun reports whether tests run in their long form: in `make test-long`, in a whole campaign, and for cases that
// were selected by name.
func longRun() bool {
	return testenv.Long() || fullCampaign() || os.Getenv("VZCLUSTER_CRASH_ONLY") != ""
}

// sized returns long in a long run, and ordinary otherwise.
func sized[T any](ordinary, long T) T {
	if longRun() {
		return long
	}
	return ordinary
}

// longOnly skips a test in an ordinary run. Another test must cover its feature there.
func longOnly(t *testing.T) {
	t.Helper()
	if !longRun() {
		t.Skip("only `make test-long` runs this")
	}
}
