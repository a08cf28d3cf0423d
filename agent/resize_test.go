package agent

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// A host refuses a size that it cannot provide. If it lacks the space only later, the container starts and says so.
func TestDeferredResize(t *testing.T) {
	t.Parallel()
	h, c := oneHost(t)
	hostIsFull := func(full bool) {
		h.engine.set(func(e *fakeEngine) {
			if e.resizeErr = nil; full {
				e.resizeErr = runtime.UnsupportedError("no space is left")
			}
		})
	}
	_, err := h.CreateVolume(t.Context(), api.VolumeRequest{Name: "data", Size: 32 << 20})
	must(t, err)
	h.act("web", "stop", api.ActionRequest{})
	_, err = h.Set(t.Context(), "web", api.SetRequest{MountAdd: []cluster.Mount{{Volume: "data", Path: "/srv"}}})
	must(t, err)
	larger := api.SetRequest{Disk: new(c.Limits.Disk + 64<<20)}
	hostIsFull(true)
	_, err = h.Set(t.Context(), "web", larger)
	wantError(t, err, api.CodeRefused, "no space is left", "nothing was changed")
	_, err = h.ResizeVolume(t.Context(), "data", 64<<20)
	wantError(t, err, api.CodeRefused, "no space is left")

	hostIsFull(false)
	_, err = h.Set(t.Context(), "web", larger)
	must(t, err)
	hostIsFull(true)
	const want = "its disk keeps its former size: no space is left"
	if c = h.act("web", "start", api.ActionRequest{}); !strings.Contains(c.Detail, want) || len(c.Notes) != 1 || c.Notes[0] != c.Detail {
		t.Errorf("it is %s with the detail %q and the notes %q", c.State, c.Detail, c.Notes)
	}
	if _, err = h.Set(t.Context(), "web", api.SetRequest{RAM: new(int64(96 << 20))}); err != nil || !h.engine.limits(c.ID).KeepDisk {
		t.Errorf("another change tries the resize again: %v", err)
	}
	hostIsFull(false)
	if c = h.act("web", "restart", api.ActionRequest{}); c.Detail != "" || len(c.Notes) > 0 {
		t.Errorf("after the resize, it has the detail %q and the notes %q", c.Detail, c.Notes)
	}
}
