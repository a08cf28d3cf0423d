package e2e

import (
	"os"
	"testing"
)

// requireGuests skips a test unless 'make test-guests' runs it. The name of such a test starts with TestGuest.
func requireGuests(t *testing.T) {
	t.Helper()
	if os.Getenv("VZCLUSTER_GUESTS") != "all" {
		t.Skip("'make test-guests' runs this test")
	}
}
