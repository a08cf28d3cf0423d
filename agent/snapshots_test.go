package agent

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// writeLayerFile writes a file in a container's layer. readLayerFile reads it, and returns "" if it is missing.
func (h *testHost) writeLayerFile(id int, name, text string) {
	h.t.Helper()
	layer, err := h.engine.Layer(id)
	must(h.t, err)
	must(h.t, os.MkdirAll(filepath.Dir(filepath.Join(layer, name)), 0o755))
	must(h.t, os.WriteFile(filepath.Join(layer, name), []byte(text), 0o640))
}

func (h *testHost) readLayerFile(id int, name string) string {
	h.t.Helper()
	layer, err := h.engine.Layer(id)
	must(h.t, err)
	b, err := os.ReadFile(filepath.Join(layer, name))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		h.t.Fatal(err)
	}
	return string(b)
}

// wantSaved checks the names of the entries in a container's saved directory.
func (h *testHost) wantSaved(id int, want ...string) {
	h.t.Helper()
	entries, _ := os.ReadDir(h.engine.SavedDir(id))
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	if len(names) != len(want) || len(want) > 0 && names[0] != want[0] {
		h.t.Errorf("the saved directory has %v, want %v", names, want)
	}
}

func TestSnapshots(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	h, c := oneHost(t)
	ctx := t.Context()
	h.writeLayerFile(c.ID, "etc/motd", "one")
	now, err := h.Snapshot(ctx, "web", api.SnapshotRequest{Name: "disk", Text: "before"})
	must(t, err)
	if len(now.Snapshots) != 1 || now.Snapshots[0].Bytes == 0 || now.State != cluster.Running {
		t.Fatalf("it is %+v", now)
	}
	_, err = h.Snapshot(ctx, "web", api.SnapshotRequest{Name: "disk"})
	wantError(t, err, api.CodeConflict, "already")
	h.writeLayerFile(c.ID, "etc/motd", "two")
	_, err = h.Snapshot(ctx, "web", api.SnapshotRequest{Name: "all", Memory: true})
	must(t, err)
	h.writeLayerFile(c.ID, "etc/motd", "three")

	starts := h.engine.startCount()
	now, err = h.SwitchSnapshot(ctx, "web", "disk", api.SwitchRequest{})
	must(t, err)
	if h.readLayerFile(c.ID, "etc/motd") != "one" || now.State != cluster.Running || h.engine.startCount() != starts+1 || h.engine.resumed {
		t.Errorf("it has %q, is %s, resumed: %v", h.readLayerFile(c.ID, "etc/motd"), now.State, h.engine.resumed)
	}
	h.act("web", "stop", api.ActionRequest{})
	now, err = h.SwitchSnapshot(ctx, "web", "all", api.SwitchRequest{})
	must(t, err)
	if h.readLayerFile(c.ID, "etc/motd") != "two" || now.State != cluster.Running || !h.engine.resumed {
		t.Errorf("it has %q, is %s, resumed: %v", h.readLayerFile(c.ID, "etc/motd"), now.State, h.engine.resumed)
	}
	for _, name := range []string{"disk", "all"} {
		now, err = h.DeleteSnapshot(ctx, "web", name)
		must(t, err)
	}
	if len(now.Snapshots) != 0 {
		t.Errorf("it still has %+v", now.Snapshots)
	}
	_, err = h.SwitchSnapshot(ctx, "web", "disk", api.SwitchRequest{})
	wantError(t, err, api.CodeNotFound, "snapshot ls")
	h.wantSaved(c.ID, "snapshots")
}

func TestSnapshotFailure(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	h, c := oneHost(t)
	h.writeLayerFile(c.ID, "etc/motd", "one")
	h.engine.set(func(e *fakeEngine) { e.updateErr = errors.New("no space left on device") })
	_, err := h.Snapshot(t.Context(), "web", api.SnapshotRequest{Name: "all", Memory: true})
	wantError(t, err, api.CodeFailed, "snapshot of web (101) failed", "no space is left on the disk", "nothing was changed")
	if entries, _ := os.ReadDir(filepath.Join(h.engine.SavedDir(c.ID), runtime.SnapshotsDir)); len(entries) != 0 {
		t.Errorf("half of it is left: %v", entries)
	}
	h.engine.set(func(e *fakeEngine) { e.updateErr = nil })
	_, err = h.Snapshot(t.Context(), "web", api.SnapshotRequest{Name: "all", Memory: true})
	must(t, err)
	if !h.engine.runs(c.ID) {
		t.Error("it does not run any more")
	}
}

func TestCloneOfRunning(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	h, c := oneHost(t)
	for name, text := range map[string]string{"etc/motd": "one", "etc/machine-id": "1", "etc/ssh/ssh_host_rsa_key": "k"} {
		h.writeLayerFile(c.ID, name, text)
	}
	two, err := h.Clone(t.Context(), "web", api.CloneRequest{Name: "two", Start: true, Labels: map[string]string{"a": "b"}})
	must(t, err)
	if two.State != cluster.Running || two.Host != c.Host || two.Limits != c.Limits || two.Labels["a"] != "b" || two.Addresses[0] == c.Addresses[0] {
		t.Errorf("it is %+v", two)
	}
	if h.readLayerFile(two.ID, "etc/motd") != "one" || h.readLayerFile(two.ID, "etc/machine-id")+h.readLayerFile(two.ID, "etc/ssh/ssh_host_rsa_key") != "" {
		t.Error("it has another content, or the same identity")
	}
	if h.readLayerFile(c.ID, "etc/machine-id") != "1" || !h.engine.runs(c.ID) {
		t.Error("the old one has changed")
	}
	_, err = h.Clone(t.Context(), "web", api.CloneRequest{Name: "web"})
	wantError(t, err, api.CodeConflict, "taken")
}

// The agent is killed while an operation has the container frozen. The next agent fails the operation and thaws the
// container.
func TestNothingStaysFrozen(t *testing.T) {
	t.Parallel()
	h, c := oneHost(t)
	h.engine.set(func(e *fakeEngine) { e.frozen = true })
	m := h.node()
	must(t, m.reconciler.RecoverAfterTask(t.Context(), cluster.OpSnapshot, m.store.State().Container(c.ID)))
	if st, err := h.engine.Status(c.ID); err != nil || !st.Running || st.Frozen {
		t.Errorf("it is %+v, %v", st, err)
	}
}

func TestReinstallKeepsData(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	h, c := oneHost(t)
	h.writeLayerFile(c.ID, "etc/motd", "one")
	h.writeLayerFile(c.ID, "var/www/site/index", "site")
	h.writeLayerFile(c.ID, "etc/app.conf", "conf")
	h.writeLayerFile(c.ID, "var/lib/other", "other")
	layer, _ := h.engine.Layer(c.ID)
	must(t, os.Symlink("/etc", filepath.Join(layer, "srv")))
	starts := h.engine.startCount()
	for _, state := range []cluster.ContainerState{cluster.Running, cluster.Suspended} {
		if state == cluster.Suspended {
			h.act("web", "suspend", api.ActionRequest{})
		}
		_, err := h.Reinstall(t.Context(), "web", api.ReinstallRequest{Keep: []string{"/srv/passwd"}})
		wantError(t, err, api.CodeFailed, "/srv is neither a directory nor a regular file", "nothing was changed")
		if now, err := h.Container(t.Context(), "web"); err != nil || h.readLayerFile(c.ID, "etc/motd") != "one" || now.State != state || h.engine.startCount() != starts || h.engine.frozen {
			t.Fatalf("after a reinstallation that failed it is %s and has %q", now.State, h.readLayerFile(c.ID, "etc/motd"))
		}
	}
	if kept, err := h.engine.Suspension(c.ID); err != nil || kept != runtime.Suspended {
		t.Error("a reinstallation that failed has lost its memory")
	}
	h.act("web", "resume", api.ActionRequest{})
	starts = h.engine.startCount()
	root, _ := h.engine.Root(t.Context(), runtime.Spec{ID: c.ID})
	must(t, os.MkdirAll(filepath.Join(root, "opt/unchanged"), 0o755))
	_, err := h.Reinstall(t.Context(), "web", api.ReinstallRequest{Keep: []string{"/var/wwww"}})
	wantError(t, err, api.CodeFailed, "keep /var/wwww", "no such path")
	for _, dir := range []string{"var", "var/www"} {
		must(t, os.Chmod(filepath.Join(layer, dir), 0o775|os.ModeSetgid))
	}
	now, err := h.Reinstall(t.Context(), "web", api.ReinstallRequest{Keep: []string{"/var/www/", "/etc/app.conf", "/var/www/site", "/opt/unchanged"}})
	must(t, err)
	for dir, want := range map[string]bool{"var": true, "var/www": true, "var/www/site": false} {
		if st, err := os.Stat(filepath.Join(layer, dir)); err != nil || (st.Mode()&os.ModeSetgid != 0) != want {
			t.Errorf("the set-group-ID bit of /%s has changed: %v", dir, err)
		}
	}
	if h.readLayerFile(c.ID, "var/www/site/index") != "site" || h.readLayerFile(c.ID, "etc/app.conf") != "conf" {
		t.Error("what was to be kept is gone")
	}
	if h.readLayerFile(c.ID, "etc/motd")+h.readLayerFile(c.ID, "var/lib/other") != "" || now.State != cluster.Running || h.engine.startCount() != starts+1 {
		t.Errorf("what was not to be kept is there, or it was not started anew: %s", now.State)
	}
	h.wantSaved(c.ID)
}

// The agent dies after it completes a task but before it reports the result.
func TestTaskResumesAfterAgentRestart(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	h, c := oneHost(t)
	h.writeLayerFile(c.ID, "etc/motd", "one")
	m := h.node()
	h.engine.set(func(e *fakeEngine) { e.ignoreStop = true })
	half := filepath.Join(h.engine.SavedDir(c.ID), runtime.SnapshotsDir, "cut"+".new", runtime.LayerImage)
	must(t, os.MkdirAll(half, 0o755))
	must(t, os.WriteFile(filepath.Join(half, "rubbish"), nil, 0o600))
	_, err := m.store.Commit(t.Context(), state.BeginTask{Operation: cluster.Operation{
		ID: "t-1", Kind: cluster.OpSnapshot, Container: c.ID, Generation: c.Generation, From: c.Host, Task: &cluster.Task{Snapshot: "cut"},
	}})
	must(t, err)
	h.stop()
	h.start()
	m = h.node()
	eventually(t, "the operation ends", func() error {
		if op := m.store.State().Operation("t-1"); op == nil || op.Status != cluster.OpDone {
			return errors.New("it has not ended")
		}
		return nil
	})
	dir := filepath.Join(h.engine.SavedDir(c.ID), runtime.SnapshotsDir, "cut", runtime.LayerImage)
	if _, err := os.Stat(filepath.Join(dir, "rubbish")); err == nil {
		t.Error("what was half-made is part of it")
	}
	if b, _ := os.ReadFile(filepath.Join(dir, "etc/motd")); string(b) != "one" {
		t.Errorf("it has %q", b)
	}
}

func TestReinstallUpdatesTemplate(t *testing.T) {
	t.Parallel()
	h, _ := oneHost(t)
	outdated := func() bool {
		list, err := h.List(t.Context())
		must(t, err)
		return list[0].Container().TemplateOutdated
	}
	if outdated() {
		t.Error("the template of a new container is outdated")
	}
	newer, err := h.PutTemplate(t.Context(), "tiny", nil, strings.NewReader("a newer root"))
	must(t, err)
	if !outdated() {
		t.Error("the list does not show the newer version")
	}
	now, err := h.Reinstall(t.Context(), "web", api.ReinstallRequest{})
	if must(t, err); now.Digest != newer.Digest || now.TemplateOutdated || outdated() {
		t.Errorf("after the reinstall it has %s, want %s", now.Digest, newer.Digest)
	}
}
