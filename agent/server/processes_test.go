package server_test

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime"
)

func TestProcesses(t *testing.T) {
	t.Parallel()
	h, c := agenttest.OneHost(t)
	h.Engine.With(func(e *agenttest.Engine) {
		e.ProcessList = []runtime.ProcessInfo{{PID: 4711, Inside: 1, Command: "init"}}
	})
	found, err := h.Processes(t.Context(), "web")
	if agenttest.Must(t, err); len(found) != 1 || found[0].Inside != 1 {
		t.Errorf("found %+v", found)
	}
	which, err := h.ProcessOwner(t.Context(), 4711)
	if agenttest.Must(t, err); which.Container != c.ID || which.Name != "web" || which.Process.Command != "init" {
		t.Errorf("it is %+v", which)
	}
	_, err = h.ProcessOwner(t.Context(), 1)
	agenttest.WantError(t, err, api.CodeNotFound, "does not belong to a container")
	_, err = h.ProcessOwner(t.Context(), -1)
	agenttest.WantError(t, err, api.CodeUsage, "invalid PID")
	h.Act("web", "stop", api.ActionRequest{})
	_, err = h.Processes(t.Context(), "web")
	agenttest.WantError(t, err, api.CodeConflict, "is not running")
}
