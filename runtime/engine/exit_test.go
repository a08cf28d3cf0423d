package engine_test

import (
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/host/reaper"
)

// A reboot, a halt and a killed init are told apart: by init's exit status as its parent, and later by its log.
func TestExitReason(t *testing.T) {
	h, s := newHost(t)
	must(t, reaper.Adopt())
	t.Cleanup(func() { _ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0) })
	for command, want := range map[string]struct{ end, words runtime.ExitReason }{
		"reboot": {runtime.Rebooted, runtime.Rebooted}, "poweroff": {runtime.Halted, runtime.Halted},
		"halt":      {runtime.Halted, runtime.Halted},
		"reboot -f": {runtime.Rebooted, ""}, "poweroff -f": {runtime.Halted, ""}, "": {},
	} {
		must(t, h.Lifecycle.Start(t.Context(), s))
		h.counting()
		end := make(chan runtime.ExitReason, 1)
		go func() {
			is, err := h.Inspector.WaitExit(t.Context(), 101)
			if err != nil {
				t.Error(err)
			}
			end <- is
		}()
		if command == "" {
			must(t, h.Lifecycle.Kill(t.Context(), 101))
		} else {
			code, err := h.Execer.Exec(t.Context(), 101, runtime.ExecOptions{Args: strings.Fields(command)})
			// The shutdown can reach the command before it exits: init sends SIGTERM, and the kernel SIGKILL.
			endedByShutdown := code == 128+int(unix.SIGTERM) || code == 128+int(unix.SIGKILL)
			if err != nil || code != 0 && !endedByShutdown {
				t.Fatalf("%s: exit code %d, %v", command, code, err)
			}
		}
		if got := <-end; got != want.end {
			t.Errorf("after %q it %q, want %q", command, got, want.end)
		}
		words, err := h.Inspector.ExitReasonFromLog(101)
		if must(t, err); words != want.words {
			t.Errorf("after %q its last words mean %q, want %q", command, words, want.words)
		}
	}
}
