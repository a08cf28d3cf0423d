package agent

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime"
)

func TestProcesses(t *testing.T) {
	t.Parallel()
	h, c := oneHost(t)
	h.engine.set(func(e *fakeEngine) { e.processes = []runtime.ProcessInfo{{PID: 4711, Inside: 1, Command: "init"}} })
	found, err := h.Processes(t.Context(), "web")
	if must(t, err); len(found) != 1 || found[0].Inside != 1 {
		t.Errorf("found %+v", found)
	}
	which, err := h.ProcessOwner(t.Context(), 4711)
	if must(t, err); which.Container != c.ID || which.Name != "web" || which.Process.Command != "init" {
		t.Errorf("it is %+v", which)
	}
	_, err = h.ProcessOwner(t.Context(), 1)
	wantError(t, err, api.CodeNotFound, "does not belong to a container")
	_, err = h.ProcessOwner(t.Context(), -1)
	wantError(t, err, api.CodeUsage, "invalid PID")
	h.act("web", "stop", api.ActionRequest{})
	_, err = h.Processes(t.Context(), "web")
	wantError(t, err, api.CodeConflict, "is not running")
}
