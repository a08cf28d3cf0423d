package daemon

import (
	"strings"
	"testing"
)

// Without a directory argument, the command would mount over the working directory.
func TestProcFSNeedsADirectory(t *testing.T) {
	f := newAgent(t, nil)
	if r := f.Run("figures", "vz"); r.Code == 0 || !strings.Contains(r.Stderr, "internal to the agent") {
		t.Errorf("%+v", r)
	}
}
