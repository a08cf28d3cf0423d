package agent

import (
	"errors"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader"
	"github.com/vzcluster/vzcluster/cluster"
)

// oneHost returns a one-host cluster with a running container.
func oneHost(t *testing.T) (*testHost, api.Container) {
	t.Helper()
	_, hosts := newCluster(t, 1)
	return hosts[0], hosts[0].create("web", 64<<20)
}

func (h *testHost) act(ct, action string, r api.ActionRequest) api.Container {
	h.t.Helper()
	r.Wait = api.Duration(waitTimeout)
	c, err := h.Action(h.t.Context(), ct, action, r)
	if err != nil {
		h.t.Fatalf("%s %s: %v", action, ct, err)
	}
	return c
}

func (h *testHost) wantRejected(ct, action string, r api.ActionRequest, code api.Code, says ...string) {
	h.t.Helper()
	r.Wait = api.Duration(waitTimeout)
	_, err := h.Action(h.t.Context(), ct, action, r)
	wantError(h.t, err, code, says...)
}

func TestSuspend(t *testing.T) {
	t.Parallel()
	h, c := oneHost(t)
	if c = h.act("web", "suspend", api.ActionRequest{}); c.State != cluster.Suspended || h.engine.runs(c.ID) {
		t.Fatalf("it is %s", c.State)
	}
	h.act("web", "suspend", api.ActionRequest{})
	h.wantRejected("web", "stop", api.ActionRequest{}, api.CodeRefused, "is suspended", "discard its memory")
	h.wantRejected("web", "restart", api.ActionRequest{}, api.CodeRefused, "is suspended")

	// Reboot the host: only the state on disk survives.
	h.stop()
	h.start()
	if c = h.act("web", "resume", api.ActionRequest{}); c.State != cluster.Running || c.Detail != "" {
		t.Fatalf("it is %s, %q", c.State, c.Detail)
	}
	if is, _ := h.engine.Suspension(c.ID); is != "" {
		t.Error("its memory was not used")
	}
	h.act("web", "suspend", api.ActionRequest{})
	c = h.act("web", "stop", api.ActionRequest{Force: true})
	if is, _ := h.engine.Suspension(c.ID); is != "" || c.State != cluster.Stopped {
		t.Errorf("after a stop its memory is %q, it is %s", is, c.State)
	}
	h.act("web", "stop", api.ActionRequest{}) // stopping a stopped one succeeds
	h.wantRejected("web", "suspend", api.ActionRequest{}, api.CodeConflict, "cannot suspend")
}

func TestSuspendFailure(t *testing.T) {
	t.Parallel()
	h, c := oneHost(t)
	before := h.engine.startCount()
	h.engine.set(func(e *fakeEngine) { e.updateErr = errors.New("the disk is full") })
	h.wantRejected("web", "suspend", api.ActionRequest{}, api.CodeFailed, "failed to suspend", "the disk is full")
	if !h.engine.runs(c.ID) || h.engine.startCount() != before {
		t.Error("it does not run on")
	}
	h.engine.set(func(e *fakeEngine) { e.updateErr = nil })
	if c = h.act("web", "suspend", api.ActionRequest{}); c.State != cluster.Suspended {
		t.Errorf("the second try: it is %s", c.State)
	}
}

func TestSuspendPreconditions(t *testing.T) {
	t.Parallel()
	h, c := oneHost(t)
	h.lab.sourceBlockers = nil
	h.stop()
	h.lab.sourceBlockers = func(int) []api.Blocker {
		return []api.Blocker{{Process: "7 sleep", What: "it was started by exec", Remedy: "end it", Session: true}}
	}
	h.start()
	h.wantRejected("web", "suspend", api.ActionRequest{}, api.CodeRefused, "7 sleep: it was started by exec", "end it")
	if !h.engine.runs(c.ID) {
		t.Error("it was ended")
	}
	if c = h.act("web", "suspend", api.ActionRequest{Force: true}); c.State != cluster.Suspended {
		t.Errorf("it is %s", c.State)
	}
}

func TestTrashAndRestore(t *testing.T) {
	t.Parallel()
	h, c := oneHost(t)
	gone := h.act("web", "destroy", api.ActionRequest{})
	if !gone.InTrash() || h.engine.runs(c.ID) {
		t.Fatalf("destroyed it is %+v", gone)
	}
	if cs, err := h.Containers(t.Context()); err != nil || len(cs) != 0 {
		t.Errorf("ls shows %v, %v", cs, err)
	}
	trash, err := h.Trash(t.Context())
	if err != nil || len(trash) != 1 || trash[0].ID != c.ID {
		t.Fatalf("the trash has %+v, %v", trash, err)
	}
	h.wantRejected("101", "start", api.ActionRequest{}, api.CodeConflict, "trash restore 101")
	_, err = h.Create(t.Context(), api.CreateRequest{Template: "tiny", Limits: cluster.Limits{RAM: 16 << 20, Disk: 11 << 30}})
	wantError(t, err, api.CodeNoFit, "'vzcluster trash empty' to free")
	other := h.create("web", 64<<20) // its name is free
	_, err = h.Restore(t.Context(), "web", api.RestoreRequest{})
	wantError(t, err, api.CodeConflict, "taken")
	back, err := h.Restore(t.Context(), "web", api.RestoreRequest{Name: "old"})
	must(t, err)
	if back.ID != c.ID || back.InTrash() || back.State != cluster.Stopped {
		t.Errorf("back is %+v", back)
	}
	h.act("old", "start", api.ActionRequest{})
	h.act("old", "destroy", api.ActionRequest{})
	h.act("101", "destroy", api.ActionRequest{Now: true}) // out of the trash
	h.act("web", "destroy", api.ActionRequest{Now: true}) // past it
	if ids, _ := h.engine.List(); len(ids) != 0 {
		t.Errorf("of %d and %d is left: %v", c.ID, other.ID, ids)
	}
}

// A drain also migrates trashed containers and their volumes.
func TestTrashIsDrained(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	h, ctx := hosts[0], t.Context()
	h.createOn("host2", "web", 64<<20)
	_, err := h.CreateVolume(ctx, api.VolumeRequest{Name: "data", Host: "host2"})
	must(t, err)
	old, err := h.Create(ctx, api.CreateRequest{
		Name: "old", Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}, Start: true, Mounts: []cluster.Mount{{Volume: "data", Path: "/srv"}},
	})
	must(t, err)
	_, err = h.Action(ctx, "old", "destroy", api.ActionRequest{})
	must(t, err)
	op, err := h.Drain(ctx, "host2", api.PlanRequest{})
	must(t, err)
	if op = h.finished(op.ID); op.Status != cluster.OpDone {
		t.Errorf("the drain is %s: %s", op.Status, op.Error)
	}
	s := h.node().store.State()
	if c, v := s.Container(old.ID), s.Volume("data"); c.Host != "host1" || v.Host != "host1" || !c.InTrash() {
		t.Errorf("what was in the trash is on %s, its volume on %s", c.Host, v.Host)
	}
}

// Trash retention counts elapsed time and ignores the leader's wall clock.
func TestTrashIsEmptied(t *testing.T) {
	t.Parallel()
	h, c := oneHost(t)
	h.act("web", "destroy", api.ActionRequest{})
	m := h.node()
	newTerm := func(now time.Time) *leader.TrashCollector {
		return &leader.TrashCollector{Store: m.store, Log: h.agent.log, Retention: 10 * cluster.TrashTick, Ticked: now}
	}
	kept := func(when string) {
		t.Helper()
		if now := m.store.State().Container(c.ID); now == nil || now.Desired == cluster.WantDestroyed {
			t.Fatalf("it was deleted %s", when)
		}
	}
	now := time.Now()
	first := newTerm(now)
	now = now.AddDate(1, 0, 0)
	must(t, first.Tick(t.Context(), now))
	kept("when the leader's clock jumped ahead by a year")
	second := newTerm(now)
	for range 9 {
		now = now.Add(cluster.TrashTick)
		must(t, errors.Join(second.Tick(t.Context(), now), second.Tick(t.Context(), now.Add(time.Second))))
	}
	kept("before its time by a new leader with a wrong clock")
	must(t, second.Tick(t.Context(), now.Add(cluster.TrashTick)))
	eventually(t, "it is deleted", func() error {
		if m.store.State().Container(c.ID) != nil {
			return errors.New("it is still there")
		}
		return nil
	})
}
