package agent

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// switchCase is a running container whose files and template have changed since its snapshot "old", which has memory.
type switchCase struct {
	*testHost
	id     int
	starts int
}

func newSwitchCase(t *testing.T) switchCase {
	h, c := oneHost(t)
	secret := cluster.ApplicationChange{Env: map[string]string{"KEY": "hush"}}
	_, err := h.node().store.Commit(t.Context(), state.SetContainer{ID: c.ID, Application: secret})
	must(t, err)
	h.writeLayerFile(c.ID, "motd", "old")
	now, err := h.Snapshot(t.Context(), "web", api.SnapshotRequest{Name: "old", Memory: true})
	must(t, err)
	if shown, _ := json.Marshal(now.Snapshots); strings.Contains(string(shown), "hush") {
		t.Errorf("the API shows a variable of a snapshot, also to viewers: %s", shown)
	}
	_, err = h.PutTemplate(t.Context(), "other", nil, strings.NewReader("another root"))
	must(t, err)
	_, err = h.Reinstall(t.Context(), "web", api.ReinstallRequest{Template: "other"})
	must(t, err)
	h.writeLayerFile(c.ID, "motd", "new")
	return switchCase{h, c.ID, h.engine.startCount()}
}

func (c switchCase) failAt(step string, err error) {
	c.engine.set(func(e *fakeEngine) {
		e.fault = func(_ context.Context, at string) error { return map[string]error{step: err}[at] }
	})
}

// want checks the files, the template, and what happened to the processes: "untouched", "resumed" or "booted".
func (c switchCase) want(files, template, processes string) {
	c.t.Helper()
	now, err := c.Container(c.t.Context(), "web")
	must(c.t, err)
	got := "untouched"
	if c.engine.startCount() != c.starts {
		got = map[bool]string{true: "resumed", false: "booted"}[c.engine.resumed]
	}
	motd := c.readLayerFile(c.id, "motd")
	if motd != files || now.Template != template || got != processes || now.State != cluster.Running {
		c.t.Errorf("it is %s with the %s files, the template %s and %s processes", now.State, motd, now.Template, got)
	}
	if left, _ := c.engine.HasNextLayer(c.id); left {
		c.t.Error("the next layer is left")
	}
}

func TestFailedSwitchChangesNothing(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ step, processes string }{
		{"copy", "untouched"}, {"check", "untouched"}, {"reserve", "resumed"}, {"restore", "resumed"}, {"exchange", "resumed"},
	} {
		t.Run(tc.step, func(t *testing.T) {
			t.Parallel()
			c := newSwitchCase(t)
			c.failAt(tc.step, errors.New("injected"))
			_, err := c.SwitchSnapshot(t.Context(), "web", "old", api.SwitchRequest{})
			wantError(t, err, api.CodeFailed, "injected", "nothing was changed")
			c.want("new", "other", tc.processes)
			c.wantSaved(c.id, "snapshots")
		})
	}
}

func TestSwitchOfProcessesThatCannotBeSaved(t *testing.T) {
	t.Parallel()
	c := newSwitchCase(t)
	c.engine.set(func(e *fakeEngine) { e.updateErr = syscall.ENOSPC })
	_, err := c.SwitchSnapshot(t.Context(), "web", "old", api.SwitchRequest{})
	wantError(t, err, api.CodeFailed, "no space", "nothing was changed")
	c.want("new", "other", "untouched")

	c.engine.set(func(e *fakeEngine) { e.updateErr = errors.New("a process has a BPF program open") })
	c.failAt("restore", errors.New("injected"))
	_, err = c.SwitchSnapshot(t.Context(), "web", "old", api.SwitchRequest{})
	wantError(t, err, api.CodeFailed, "injected", cluster.ProcessesEnded, "files and settings were not changed")
	c.want("new", "other", "booted")

	c.failAt("", nil)
	_, err = c.SwitchSnapshot(t.Context(), "web", "old", api.SwitchRequest{})
	must(t, err)
	c.want("old", "tiny", "resumed")
}

// Once the layers are exchanged, the state must follow the files, whatever fails.
func TestSwitchCompletesAfterExchange(t *testing.T) {
	t.Parallel()
	for _, step := range []string{"exchanged", "replaced"} {
		c := newSwitchCase(t)
		c.failAt(step, errors.New("injected"))
		_, err := c.SwitchSnapshot(t.Context(), "web", "old", api.SwitchRequest{})
		must(t, err)
		c.want("old", "tiny", "resumed")
	}
}

// The agent stops during a switch, and the next agent cannot copy the snapshot again.
func TestInterruptedSwitch(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ step, files, template string }{{"restore", "new", "other"}, {"replaced", "old", "tiny"}} {
		c, reached := newSwitchCase(t), make(chan struct{})
		signal := sync.OnceFunc(func() { close(reached) })
		c.engine.set(func(e *fakeEngine) {
			e.fault = func(ctx context.Context, step string) error {
				if step == tc.step {
					signal()
					<-ctx.Done()
				}
				return ctx.Err()
			}
		})
		stored := c.node().store.State().Container(c.id)
		_, err := c.node().store.Commit(t.Context(), state.BeginTask{Operation: cluster.Operation{
			ID: "t-1", Kind: cluster.OpSwitch, Container: c.id, Generation: stored.Generation, From: stored.Host,
			Task: &cluster.Task{Snapshot: "old"},
		}})
		must(t, err)
		<-reached
		c.stop()
		c.failAt("copy", syscall.ENOSPC)
		c.start()
		eventually(t, "the container runs after the switch", func() error {
			s := c.node().store.State()
			if now := s.Container(c.id); now == nil || !s.Operation("t-1").Final() || now.State != cluster.Running || !c.engine.runs(c.id) {
				return errors.New("it does not")
			}
			return nil
		})
		c.waitForState("web", cluster.Running, 0)
		c.want(tc.files, tc.template, "resumed")
	}
}

func TestResumeIsRefusedAfterVolumeChanged(t *testing.T) {
	t.Parallel()
	h, c := oneHost(t)
	mount := cluster.Mount{Source: t.TempDir(), Path: "/data"}
	_, err := h.node().store.Commit(t.Context(), state.SetContainer{ID: c.ID, MountAdd: []cluster.Mount{mount}})
	must(t, err)
	h.act("web", "suspend", api.ActionRequest{})
	switchCase{testHost: h}.failAt("check", runtime.ChangedFilesError{"/data/db"})
	h.wantRejected("web", "resume", api.ActionRequest{}, api.CodeRefused, "/data/db", "stop --force web")
	h.waitForState("web", cluster.Suspended, 0)
}
