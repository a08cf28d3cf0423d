package engine_test

import (
	"strings"
	"testing"
)

// The states are orphans below subreapers, stopped jobs, unaccepted unix connections, and files that mounts hide.
func TestFamiliesAreKept(t *testing.T) {
	h, s := newHost(t)
	h.enterState(s, "families")
	if found := h.obstacleTexts(s.ID); found != "" {
		t.Errorf("the scan finds obstacles:\n%s", found)
	}
	h.checkStateAfterRestores(s)
}

func TestStatesThatWouldFailInCRIUAreRefused(t *testing.T) {
	h, s := newHost(t)
	h.enterState(s, "unrestorable")
	found := h.obstacleTexts(s.ID)
	for _, want := range []string{
		"pending SIGTRAP", "time namespace for its children", "has left that group", "single pseudo-terminal",
		"the mount on /covered hides", "deleted name /part/name", "over which a file descriptor was sent",
	} {
		if !strings.Contains(found, want) {
			t.Errorf("no obstacle says %q:\n%s", want, found)
		}
	}
}

func (h *host) obstacleTexts(id int) string {
	h.Helper()
	scan, err := h.Migration.Scan(id)
	must(h.T, err)
	var texts []string
	for _, p := range scan.Processes {
		for _, o := range p.Obstacles {
			texts = append(texts, o.What)
		}
	}
	return strings.Join(texts, "\n")
}
