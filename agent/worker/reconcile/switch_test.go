package reconcile_test

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// switchCase is a running container whose files, volume and template have changed since its snapshot "old", which has
// memory.
type switchCase struct {
	*agenttest.Host
	id     int
	starts int
	volume string // path of a file in the volume
}

func newSwitchCase(t *testing.T) switchCase {
	h, c := agenttest.OneHost(t)
	secret := map[string]string{"KEY": "hush"}
	v, err := h.CreateVolume(t.Context(), api.VolumeRequest{Name: "data"})
	agenttest.Must(t, err)
	_, err = h.Node().Store.Commit(t.Context(),
		state.SetContainer{ID: c.ID, Env: secret, MountAdd: []cluster.Mount{{Volume: "data", Path: "/data"}}})
	agenttest.Must(t, err)
	h.Act("web", "restart", api.ActionRequest{})
	volume := filepath.Join(h.Engine.VolumeFiles(v.Source), "motd")
	agenttest.Must(t, errors.Join(os.MkdirAll(filepath.Dir(volume), 0o755), os.WriteFile(volume, []byte("old"), 0o600)))
	writeLayerFile(h, c.ID, "motd", "old")
	now, err := h.Snapshot(t.Context(), "web", api.SnapshotRequest{Name: "old", Memory: true})
	agenttest.Must(t, err)
	if shown, _ := json.Marshal(now.Snapshots); strings.Contains(string(shown), "hush") {
		t.Errorf("the API shows a variable of a snapshot, also to viewers: %s", shown)
	}
	_, err = h.PutTemplate(t.Context(), "other", nil, strings.NewReader("another root"))
	agenttest.Must(t, err)
	_, err = h.Reinstall(t.Context(), "web", api.ReinstallRequest{Template: "other"})
	agenttest.Must(t, err)
	writeLayerFile(h, c.ID, "motd", "new")
	agenttest.Must(t, os.WriteFile(volume, []byte("new"), 0o600))
	return switchCase{h, c.ID, h.Engine.StartCount(), volume}
}

func TestFeaturesStayWhileASnapshotHasMemory(t *testing.T) {
	t.Parallel()
	h, _ := agenttest.OneHost(t)
	_, err := h.Snapshot(t.Context(), "web", api.SnapshotRequest{Name: "old", Memory: true})
	agenttest.Must(t, err)
	_, err = h.Set(t.Context(), "web", api.SetRequest{"feature": []string{cluster.FeatureTUN}})
	agenttest.WantError(t, err, api.CodeConflict, `its snapshot "old"`)
	_, err = h.Set(t.Context(), "web", api.SetRequest{"feature": []string{cluster.FeatureDHCPServer}})
	agenttest.Must(t, err)
}

func (c switchCase) failAt(step string, err error) {
	c.Engine.With(func(e *agenttest.Engine) {
		e.Fault = func(_ context.Context, at string) error { return map[string]error{step: err}[at] }
	})
}

// want checks the files, the template, and what happened to the processes: "untouched", "resumed" or "booted".
func (c switchCase) want(files, template, processes string) {
	c.T.Helper()
	now, err := c.Container(c.T.Context(), "web")
	agenttest.Must(c.T, err)
	got := "untouched"
	if c.Engine.StartCount() != c.starts {
		got = map[bool]string{true: "resumed", false: "booted"}[c.Engine.Resumed]
	}
	motd := readLayerFile(c.Host, c.id, "motd")
	if motd != files || now.Template != template || got != processes || now.State != cluster.Running {
		c.T.Errorf("it is %s with the %s files, the template %s and %s processes", now.State, motd, now.Template, got)
	}
	if inVolume, err := os.ReadFile(c.volume); string(inVolume) != files {
		c.T.Errorf("the layer has the %s files, and the volume has %q (%v)", motd, inVolume, err)
	}
	if left, _ := c.Engine.HasNextLayer(c.id); left {
		c.T.Error("the next layer is left")
	}
}

func TestFailedSwitchChangesNothing(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ step, processes string }{
		{"copy", "untouched"},
		{"check", "untouched"},
		{"reserve", "resumed"},
		{"restore", "resumed"},
		{"exchange", "resumed"},
	} {
		t.Run(tc.step, func(t *testing.T) {
			t.Parallel()
			c := newSwitchCase(t)
			c.failAt(tc.step, errors.New("injected"))
			_, err := c.SwitchSnapshot(t.Context(), "web", "old", api.SwitchRequest{})
			agenttest.WantError(t, err, api.CodeFailed, "injected", "nothing was changed")
			c.want("new", "other", tc.processes)
			wantSaved(c.Host, c.id, "snapshots")
		})
	}
}

func TestSwitchOfProcessesThatCannotBeSaved(t *testing.T) {
	t.Parallel()
	c := newSwitchCase(t)
	c.Engine.With(func(e *agenttest.Engine) { e.UpdateErr = syscall.ENOSPC })
	_, err := c.SwitchSnapshot(t.Context(), "web", "old", api.SwitchRequest{})
	agenttest.WantError(t, err, api.CodeFailed, "no space", "nothing was changed")
	c.want("new", "other", "untouched")

	c.Engine.With(func(e *agenttest.Engine) { e.UpdateErr = errors.New("a process has a BPF program open") })
	c.failAt("restore", errors.New("injected"))
	_, err = c.SwitchSnapshot(t.Context(), "web", "old", api.SwitchRequest{})
	agenttest.WantError(t, err, api.CodeFailed, "injected", "its processes have ended",
		"files and settings were not changed")
	c.want("new", "other", "booted")

	c.failAt("", nil)
	_, err = c.SwitchSnapshot(t.Context(), "web", "old", api.SwitchRequest{})
	agenttest.Must(t, err)
	c.want("old", "tiny", "resumed")
}

// Once the layers are exchanged, the state must follow the files, whatever fails.
func TestSwitchCompletesAfterExchange(t *testing.T) {
	t.Parallel()
	for _, step := range []string{"exchanged", "replaced"} {
		c := newSwitchCase(t)
		c.failAt(step, errors.New("injected"))
		_, err := c.SwitchSnapshot(t.Context(), "web", "old", api.SwitchRequest{})
		agenttest.Must(t, err)
		c.want("old", "tiny", "resumed")
	}
}

func TestSwitchRepeatsExchangeOfVolumes(t *testing.T) {
	t.Parallel()
	c := newSwitchCase(t)
	var failed atomic.Bool
	c.Engine.With(func(e *agenttest.Engine) {
		e.Fault = func(_ context.Context, at string) error {
			if at == "volumes" && !failed.Swap(true) {
				return errors.New("injected")
			}
			return nil
		}
	})
	_, err := c.SwitchSnapshot(t.Context(), "web", "old", api.SwitchRequest{})
	agenttest.Must(t, err)
	c.want("old", "tiny", "resumed")
}

// The files that the saved processes have open may have changed only in the volumes that the switch restores.
func TestSwitchChecksSkippedVolumes(t *testing.T) {
	t.Parallel()
	c := newSwitchCase(t)
	c.Engine.With(func(e *agenttest.Engine) {
		e.Fault = func(_ context.Context, at string) error {
			return map[string]error{"check": runtime.ChangedFilesError{"/data/db"}}[at]
		}
	})
	_, err := c.SwitchSnapshot(t.Context(), "web", "old", api.SwitchRequest{SkipVolumes: []string{"data"}})
	agenttest.WantError(t, err, api.CodeFailed, "/data/db", "--discard-memory")
	c.want("new", "other", "untouched")
	_, err = c.SwitchSnapshot(t.Context(), "web", "old",
		api.SwitchRequest{SkipVolumes: []string{"data"}, DiscardMemory: true})
	agenttest.Must(t, err)
	if inVolume, err := os.ReadFile(c.volume); string(inVolume) != "new" {
		t.Errorf("the skipped volume has %q (%v)", inVolume, err)
	}
}

// The agent stops during a switch, and the next agent cannot copy the snapshot again.
func TestInterruptedSwitch(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ step, files, template string }{
		{"restore", "new", "other"}, {"replaced", "old", "tiny"},
	} {
		c, reached := newSwitchCase(t), make(chan struct{})
		signal := sync.OnceFunc(func() { close(reached) })
		c.Engine.With(func(e *agenttest.Engine) {
			e.Fault = func(ctx context.Context, step string) error {
				if step == tc.step {
					signal()
					<-ctx.Done()
				}
				return ctx.Err()
			}
		})
		stored := c.Node().Store.State().Container(c.id)
		_, err := c.Node().Store.Commit(t.Context(), state.BeginTask{Operation: cluster.Operation{
			ID: "t-1", Kind: cluster.OpSwitch, Container: c.id, Generation: stored.Generation, From: stored.Host,
			Task: &cluster.Task{Snapshot: "old"},
		}})
		agenttest.Must(t, err)
		<-reached
		c.Stop()
		c.failAt("copy", syscall.ENOSPC)
		c.Start()
		agenttest.Eventually(t, "the container runs after the switch", func() error {
			s := c.Node().Store.State()
			if now := s.Container(c.id); now == nil || !s.Operation("t-1").Final() || now.State != cluster.Running ||
				!c.Engine.Runs(c.id) {
				return errors.New("it does not")
			}
			return nil
		})
		c.WaitForState("web", cluster.Running, 0)
		c.want(tc.files, tc.template, "resumed")
	}
}

func TestResumeIsRefusedAfterVolumeChanged(t *testing.T) {
	t.Parallel()
	h, c := agenttest.OneHost(t)
	mount := cluster.Mount{Source: t.TempDir(), Path: "/data"}
	_, err := h.Node().Store.Commit(t.Context(), state.SetContainer{ID: c.ID, MountAdd: []cluster.Mount{mount}})
	agenttest.Must(t, err)
	h.Act("web", "suspend", api.ActionRequest{})
	switchCase{Host: h}.failAt("check", runtime.ChangedFilesError{"/data/db"})
	h.WantRejected("web", "resume", api.ActionRequest{}, api.CodeRefused, "/data/db", "stop --force web")
	h.WaitForState("web", cluster.Suspended, 0)
}
