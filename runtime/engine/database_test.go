package engine_test

import (
	"strings"
	"testing"
)

// A host shutdown calls Suspend without a preflight and stops the container if Suspend fails.
func TestSuspendRefusesAnOpenDatabase(t *testing.T) {
	h, s := newHost(t)
	must(t, h.Start(t.Context(), s))
	h.run(`printf 'SQLite format 3\0' > /dev/shm/db; truncate -s 4096 /dev/shm/db
		exec 3</dev/shm/db; setsid sleep 600 </dev/null >/dev/null 2>&1 &`)
	if err := h.Suspend(t.Context(), s); err == nil || !strings.Contains(err.Error(), "SQLite database /dev/shm/db") {
		t.Fatalf("Suspend returned %v", err)
	}
	if h.run("echo running") != "running" || h.suspension() != "" {
		t.Error("the container does not run as before")
	}
}
