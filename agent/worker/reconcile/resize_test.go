package reconcile_test

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// A host refuses a size that it cannot provide. If it lacks the space only later, the container starts and says so.
func TestDeferredResize(t *testing.T) {
	t.Parallel()
	h, c := agenttest.OneHost(t)
	hostIsFull := func(full bool) {
		h.Engine.With(func(e *agenttest.Engine) {
			if e.ResizeErr = nil; full {
				e.ResizeErr = runtime.UnsupportedError("no space is left")
			}
		})
	}
	_, err := h.CreateVolume(t.Context(), api.VolumeRequest{Name: "data", Size: 32 << 20})
	agenttest.Must(t, err)
	h.Act("web", "stop", api.ActionRequest{})
	_, err = h.Set(t.Context(), "web", api.SetRequest{"volume": []cluster.Mount{{Volume: "data", Path: "/srv"}}})
	agenttest.Must(t, err)
	larger := api.SetRequest{"disk": c.Limits.Disk + 64<<20}
	hostIsFull(true)
	_, err = h.Set(t.Context(), "web", larger)
	agenttest.WantError(t, err, api.CodeRefused, "no space is left", "nothing was changed")
	_, err = h.ResizeVolume(t.Context(), "data", 64<<20)
	agenttest.WantError(t, err, api.CodeRefused, "no space is left")

	hostIsFull(false)
	_, err = h.Set(t.Context(), "web", larger)
	agenttest.Must(t, err)
	hostIsFull(true)
	const want = "its disk keeps its former size: no space is left"
	if c = h.Act("web", "start", api.ActionRequest{}); !strings.Contains(c.Detail, want) || len(c.Notes) != 1 ||
		c.Notes[0] != c.Detail {
		t.Errorf("it is %s with the detail %q and the notes %q", c.State, c.Detail, c.Notes)
	}
	if _, err = h.Set(t.Context(), "web", api.SetRequest{"ram": 96 << 20}); err != nil ||
		!h.Engine.Limits(c.ID).KeepDisk {
		t.Errorf("another change tries the resize again: %v", err)
	}
	hostIsFull(false)
	if c = h.Act("web", "restart", api.ActionRequest{}); c.Detail != "" || len(c.Notes) > 0 {
		t.Errorf("after the resize, it has the detail %q and the notes %q", c.Detail, c.Notes)
	}
}
