package engine_test

import (
	"strings"
	"testing"
)

// A host shutdown calls Suspend without a preflight and stops the container if Suspend fails. Only the root and
// volumes keep the identity of their files.
func TestSuspendRefusesAnOpenDatabase(t *testing.T) {
	h, s := newHost(t)
	must(t, h.Lifecycle.Start(t.Context(), s))
	h.run(`mkdir /tmpfs; mount -t tmpfs none /tmpfs; printf 'SQLite format 3\0' > /tmpfs/db; truncate -s 4096 /tmpfs/db
		exec 3</tmpfs/db; setsid sleep 600 </dev/null >/dev/null 2>&1 &`)
	if err := h.Suspender.Suspend(t.Context(), s); err == nil ||
		!strings.Contains(err.Error(), "SQLite database /tmpfs/db") {
		t.Fatalf("Suspend returned %v", err)
	}
	if h.run("echo running") != "running" || h.suspension() != "" {
		t.Error("the container does not run as before")
	}
}
