package daemon

import (
	"strings"
	"testing"
)

// Called by hand and without a directory it would cover the one that it is called in.
func TestProcFSNeedsADirectory(t *testing.T) {
	f := newAgent(t, nil)
	if r := f.Run("figures", "vz"); r.Code == 0 || !strings.Contains(r.Stderr, "internal to the agent") {
		t.Errorf("%+v", r)
	}
}
