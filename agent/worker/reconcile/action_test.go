package reconcile_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestSuspend(t *testing.T) {
	t.Parallel()
	h, c := agenttest.OneHost(t)
	if c = h.Act("web", "suspend", api.ActionRequest{}); c.State != cluster.Suspended || h.Engine.Runs(c.ID) {
		t.Fatalf("it is %s", c.State)
	}
	h.Act("web", "suspend", api.ActionRequest{})
	h.WantRejected("web", "stop", api.ActionRequest{}, api.CodeRefused, "is suspended", "discard its memory")
	h.WantRejected("web", "restart", api.ActionRequest{}, api.CodeRefused, "is suspended")

	// Reboot the host: only the state on disk survives.
	h.Stop()
	h.Start()
	if c = h.Act("web", "resume", api.ActionRequest{}); c.State != cluster.Running || c.Detail != "" {
		t.Fatalf("it is %s, %q", c.State, c.Detail)
	}
	if is, _ := h.Engine.Suspension(c.ID); is != "" {
		t.Error("its memory was not used")
	}
	h.Act("web", "suspend", api.ActionRequest{})
	c = h.Act("web", "stop", api.ActionRequest{Force: true})
	if is, _ := h.Engine.Suspension(c.ID); is != "" || c.State != cluster.Stopped {
		t.Errorf("after a stop its memory is %q, it is %s", is, c.State)
	}
	h.Act("web", "stop", api.ActionRequest{}) // stopping a stopped one succeeds
	h.WantRejected("web", "suspend", api.ActionRequest{}, api.CodeConflict, "cannot suspend")
}

func TestSuspendFailure(t *testing.T) {
	t.Parallel()
	h, c := agenttest.OneHost(t)
	before := h.Engine.StartCount()
	h.Engine.With(func(e *agenttest.Engine) { e.UpdateErr = errors.New("the disk is full") })
	h.WantRejected("web", "suspend", api.ActionRequest{}, api.CodeFailed, "failed to suspend", "the disk is full")
	if !h.Engine.Runs(c.ID) || h.Engine.StartCount() != before {
		t.Error("it does not run on")
	}
	h.Engine.With(func(e *agenttest.Engine) { e.UpdateErr = nil })
	if c = h.Act("web", "suspend", api.ActionRequest{}); c.State != cluster.Suspended {
		t.Errorf("the second try: it is %s", c.State)
	}
}

func TestSuspendPreconditions(t *testing.T) {
	t.Parallel()
	h, c := agenttest.OneHost(t)
	h.Cluster.SourceBlockers = nil
	h.Stop()
	h.Cluster.SourceBlockers = func(int) []api.Blocker {
		return []api.Blocker{{Process: "7 sleep", What: "it was started by exec", Remedy: "end it", Session: true}}
	}
	h.Start()
	h.WantRejected("web", "suspend", api.ActionRequest{}, api.CodeRefused, "7 sleep: it was started by exec", "end it")
	if !h.Engine.Runs(c.ID) {
		t.Error("it was ended")
	}
	if c = h.Act("web", "suspend", api.ActionRequest{Force: true}); c.State != cluster.Suspended {
		t.Errorf("it is %s", c.State)
	}
}

func TestTrashAndRestore(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 1)
	h, limits := hosts[0], cluster.Limits{RAM: 64 << 20, Disk: 1 << 30}
	c, err := h.Create(t.Context(),
		api.CreateRequest{Spec: cluster.Spec{Name: "web", Template: "tiny", Limits: limits}, Start: true})
	agenttest.Must(t, err)
	gone := h.Act("web", "destroy", api.ActionRequest{})
	if !gone.InTrash() || h.Engine.Runs(c.ID) {
		t.Fatalf("destroyed it is %+v", gone)
	}
	if cs, err := h.Containers(t.Context()); err != nil || len(cs) != 0 {
		t.Errorf("ls shows %v, %v", cs, err)
	}
	h.Act("101", "destroy", api.ActionRequest{}) // a repetition does not delete it
	trash, err := h.Trash(t.Context())
	if err != nil || len(trash) != 1 || trash[0].ID != c.ID {
		t.Fatalf("the trash has %+v, %v", trash, err)
	}
	h.WantRejected("101", "start", api.ActionRequest{}, api.CodeConflict, "trash restore 101")
	_, err = h.Create(t.Context(),
		api.CreateRequest{Spec: cluster.Spec{Template: "tiny", Limits: cluster.Limits{RAM: 16 << 20, Disk: 11 << 30}}})
	agenttest.WantError(t, err, api.CodeNoFit, "'vzcluster trash empty' to free 1G")
	other := h.Run("web", 64<<20) // its name is free
	_, err = h.Restore(t.Context(), "web", api.RestoreRequest{})
	agenttest.WantError(t, err, api.CodeConflict, "taken")
	back, err := h.Restore(t.Context(), "web", api.RestoreRequest{Name: "old"})
	agenttest.Must(t, err)
	if back.ID != c.ID || back.InTrash() || back.State != cluster.Stopped {
		t.Errorf("back is %+v", back)
	}
	h.WantRejected("101", "destroy", api.ActionRequest{Now: true, IfTrashed: true}, api.CodeConflict, "no longer")
	h.Act("old", "start", api.ActionRequest{})
	h.Act("old", "destroy", api.ActionRequest{})
	h.Act("101", "destroy", api.ActionRequest{Now: true}) // out of the trash
	h.Act("web", "destroy", api.ActionRequest{Now: true}) // past it
	if ids, _ := h.Engine.List(); len(ids) != 0 {
		t.Errorf("of %d and %d is left: %v", c.ID, other.ID, ids)
	}
}

// Trash retention counts elapsed time and ignores the leader's wall clock.
func TestTrashIsEmptied(t *testing.T) {
	t.Parallel()
	h, c := agenttest.OneHost(t)
	h.Act("web", "destroy", api.ActionRequest{})
	m := h.Node()
	newTerm := func(now time.Time) *leader.TrashCollector {
		return &leader.TrashCollector{
			Store: m.Store, Log: m.Services.Log, Retention: 10 * cluster.TrashTick, Ticked: now,
		}
	}
	kept := func(when string) {
		t.Helper()
		if now := m.Store.State().Container(c.ID); now == nil || now.Desired == cluster.WantDestroyed {
			t.Fatalf("it was deleted %s", when)
		}
	}
	now := time.Now()
	first := newTerm(now)
	now = now.AddDate(1, 0, 0)
	agenttest.Must(t, first.Tick(t.Context(), now))
	kept("when the leader's clock jumped ahead by a year")
	second := newTerm(now)
	for range 9 {
		now = now.Add(cluster.TrashTick)
		agenttest.Must(t, errors.Join(second.Tick(t.Context(), now), second.Tick(t.Context(), now.Add(time.Second))))
	}
	kept("before its time by a new leader with a wrong clock")
	agenttest.Must(t, second.Tick(t.Context(), now.Add(cluster.TrashTick)))
	agenttest.Eventually(t, "it is deleted", func() error {
		if m.Store.State().Container(c.ID) != nil {
			return errors.New("it is still there")
		}
		return nil
	})
}

func TestSetSaysWhatASuspendedContainerWillNotNotice(t *testing.T) {
	t.Parallel()
	h, _ := agenttest.OneHost(t)
	h.Act("web", "suspend", api.ActionRequest{})
	c, err := h.Set(t.Context(), "web", api.SetRequest{"hostname": "other"})
	if err != nil || !slices.Contains(c.Notes, "the hostname other may need a restart") {
		t.Errorf("the notes are %q: %v", c.Notes, err)
	}
}
