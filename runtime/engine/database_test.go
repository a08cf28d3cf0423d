package engine_test

import (
	"os"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// A host shutdown calls Suspend without a preflight and stops the container if Suspend fails. A tmpfs in an unusual
// place does not keep its device number.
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

func TestDatabaseInMemoryKeepsItsIdentityOrIsNotResumed(t *testing.T) {
	h, s := newHost(t)
	ctx := t.Context()
	must(t, h.Lifecycle.Start(ctx, s))
	h.run(`cd /dev/shm; printf 'SQLite format 3\0' >db; truncate -s 4096 db
		exec 3<db; setsid sleep 600 </dev/null >/dev/null 2>&1 &`)
	const identity = "stat -c '%d %i %u' /run /run/lock /dev/shm /dev/shm/db"
	want := h.run(identity)
	must(t, h.Suspender.Suspend(ctx, s))
	must(t, h.Lifecycle.Start(ctx, s))
	if got := h.run(identity); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}

	old, err := os.Open(proc.Path(h.pid(), "root/dev/shm")) // keeps the number in use
	must(t, err)
	defer old.Close()
	must(t, h.Suspender.Suspend(ctx, s))
	if err := h.Lifecycle.Start(ctx, s); err == nil || !strings.Contains(err.Error(), "of its tmpfs") {
		t.Errorf("Start returned %v", err)
	}
}
