package engine_test

import (
	"fmt"
	"os"
	goruntime "runtime"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

func TestSettingsOfThreadsAndDescriptorsAreKept(t *testing.T) {
	h, s := newHost(t)
	h.enterState(s, "process-settings")
	h.checkStateAfterRestores(s)
}

func TestStateOfThreadsThatWouldBeLostIsRefused(t *testing.T) {
	h, s := newHost(t)
	shared := t.TempDir()
	must(t, os.Chmod(shared, 0o777))
	s.Mounts = []runtime.DirMount{{Source: shared, Path: "/shared", Shared: true}}
	h.enterState(s, "lost-settings")
	scan, err := h.Migration.Scan(s.ID, s.Mounts...)
	must(t, err)
	found := ""
	for _, p := range scan.Processes {
		found += fmt.Sprintln(p.Obstacles)
	}
	want := []string{
		"in another namespace", "table of file descriptors", "PR_SET_PDEATHSIG", "than SIGCHLD",
		"CLONE_FS", "lock on /shared/locked",
	}
	if goruntime.GOARCH == "amd64" {
		want = append(want, "PR_SET_SYSCALL_USER_DISPATCH")
	}
	for _, text := range want {
		if !strings.Contains(found, text) {
			t.Errorf("no obstacle says %q:\n%s", text, found)
		}
	}
	if strings.Contains(found, "/shared/open") {
		t.Errorf("a file without a lock is an obstacle:\n%s", found)
	}

	// CRIU itself fails on the child with CLONE_FS, before the checks of the frozen container are reported.
	pids := strings.Fields(h.run("pidof states | tr ' ' '\\n' | sort -n"))
	for _, want := range []string{"is process " + pids[3] + " in the container", "process " + pids[0] + ": it"} {
		if err := h.Suspender.Suspend(t.Context(), s); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the suspend must fail with %q, but got: %v", want, err)
		}
		h.run("kill -9 " + pids[3] + "; until grep -q zombie /proc/" + pids[3] + "/status; do usleep 1000; done")
	}
}
