package reconcile_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/worker/operations"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// writeLayerFile writes a file in a container's layer. readLayerFile reads it, and returns "" if it is missing.
func writeLayerFile(h *agenttest.Host, id int, name, text string) {
	h.T.Helper()
	layer, err := h.Engine.Layer(id)
	agenttest.Must(h.T, err)
	agenttest.Must(h.T, os.MkdirAll(filepath.Dir(filepath.Join(layer, name)), 0o755))
	agenttest.Must(h.T, os.WriteFile(filepath.Join(layer, name), []byte(text), 0o640))
}

func readLayerFile(h *agenttest.Host, id int, name string) string {
	h.T.Helper()
	layer, err := h.Engine.Layer(id)
	agenttest.Must(h.T, err)
	b, err := os.ReadFile(filepath.Join(layer, name))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		h.T.Fatal(err)
	}
	return string(b)
}

// wantSaved checks the names of the entries in a container's saved directory.
func wantSaved(h *agenttest.Host, id int, want ...string) {
	h.T.Helper()
	entries, _ := os.ReadDir(h.Engine.SavedDir(id))
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	if len(names) != len(want) || len(want) > 0 && names[0] != want[0] {
		h.T.Errorf("the saved directory has %v, want %v", names, want)
	}
}

func TestSnapshots(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	h, c := agenttest.OneHost(t)
	ctx := t.Context()
	writeLayerFile(h, c.ID, "etc/motd", "one")
	now, err := h.Snapshot(ctx, "web", api.SnapshotRequest{Name: "disk", Text: "before"})
	agenttest.Must(t, err)
	if len(now.Snapshots) != 1 || now.Snapshots[0].Bytes == 0 || now.State != cluster.Running {
		t.Fatalf("it is %+v", now)
	}
	_, err = h.Snapshot(ctx, "web", api.SnapshotRequest{Name: "disk"})
	agenttest.WantError(t, err, api.CodeConflict, "already")
	writeLayerFile(h, c.ID, "etc/motd", "two")
	_, err = h.Snapshot(ctx, "web", api.SnapshotRequest{Name: "all", Memory: true})
	agenttest.Must(t, err)
	writeLayerFile(h, c.ID, "etc/motd", "three")

	starts := h.Engine.StartCount()
	now, err = h.SwitchSnapshot(ctx, "web", "disk", api.SwitchRequest{})
	agenttest.Must(t, err)
	if readLayerFile(h, c.ID, "etc/motd") != "one" || now.State != cluster.Running ||
		h.Engine.StartCount() != starts+1 || h.Engine.Resumed {
		t.Errorf("it has %q, is %s, resumed: %v", readLayerFile(h, c.ID, "etc/motd"), now.State, h.Engine.Resumed)
	}
	h.Act("web", "stop", api.ActionRequest{})
	now, err = h.SwitchSnapshot(ctx, "web", "all", api.SwitchRequest{})
	agenttest.Must(t, err)
	if readLayerFile(h, c.ID, "etc/motd") != "two" || now.State != cluster.Running || !h.Engine.Resumed {
		t.Errorf("it has %q, is %s, resumed: %v", readLayerFile(h, c.ID, "etc/motd"), now.State, h.Engine.Resumed)
	}
	for _, name := range []string{"disk", "all"} {
		now, err = h.DeleteSnapshot(ctx, "web", name)
		agenttest.Must(t, err)
	}
	if len(now.Snapshots) != 0 {
		t.Errorf("it still has %+v", now.Snapshots)
	}
	_, err = h.SwitchSnapshot(ctx, "web", "disk", api.SwitchRequest{})
	agenttest.WantError(t, err, api.CodeNotFound, "snapshot ls")
	wantSaved(h, c.ID, "snapshots")
}

func TestSnapshotFailure(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	h, c := agenttest.OneHost(t)
	writeLayerFile(h, c.ID, "etc/motd", "one")
	h.Engine.With(func(e *agenttest.Engine) { e.UpdateErr = errors.New("no space left on device") })
	_, err := h.Snapshot(t.Context(), "web", api.SnapshotRequest{Name: "all", Memory: true})
	agenttest.WantError(t, err, api.CodeFailed, "snapshot of web (101) failed", "no space is left on the disk",
		"nothing was changed")
	if entries, _ := os.ReadDir(filepath.Join(h.Engine.SavedDir(c.ID), runtime.SnapshotsDir)); len(entries) != 0 {
		t.Errorf("half of it is left: %v", entries)
	}
	h.Engine.With(func(e *agenttest.Engine) { e.UpdateErr = nil })
	_, err = h.Snapshot(t.Context(), "web", api.SnapshotRequest{Name: "all", Memory: true})
	agenttest.Must(t, err)
	if !h.Engine.Runs(c.ID) {
		t.Error("it does not run any more")
	}
}

func TestCloneOfRunning(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	h, c := agenttest.OneHost(t)
	for name, text := range map[string]string{
		"etc/motd": "one", "etc/machine-id": "1", "etc/ssh/ssh_host_rsa_key": "k",
	} {
		writeLayerFile(h, c.ID, name, text)
	}
	two, err := h.Clone(t.Context(), "web",
		api.CloneRequest{Name: "two", Start: true, Labels: map[string]string{"a": "b"}})
	agenttest.Must(t, err)
	if two.State != cluster.Running || two.Host != c.Host || two.Limits != c.Limits || two.Labels["a"] != "b" ||
		two.Addresses[0] == c.Addresses[0] {
		t.Errorf("it is %+v", two)
	}
	if readLayerFile(h, two.ID, "etc/motd") != "one" ||
		readLayerFile(h, two.ID, "etc/machine-id")+readLayerFile(h, two.ID, "etc/ssh/ssh_host_rsa_key") != "" {
		t.Error("it has another content, or the same identity")
	}
	if readLayerFile(h, c.ID, "etc/machine-id") != "1" || !h.Engine.Runs(c.ID) {
		t.Error("the old one has changed")
	}
	_, err = h.Clone(t.Context(), "web", api.CloneRequest{Name: "web"})
	agenttest.WantError(t, err, api.CodeConflict, "taken")
}

// The agent is killed while an operation has the container frozen. The next agent fails the operation and thaws the
// container.
func TestNothingStaysFrozen(t *testing.T) {
	t.Parallel()
	h, c := agenttest.OneHost(t)
	h.Engine.With(func(e *agenttest.Engine) { e.Frozen = true })
	m := h.Node()
	agenttest.Must(t, m.Reconciler.Tasks.Recover(t.Context(), m.Store.State().Container(c.ID), operations.Outcome{}))
	if st, err := h.Engine.Status(c.ID); err != nil || !st.Running || st.Frozen {
		t.Errorf("it is %+v, %v", st, err)
	}
}

func TestReinstallKeepsData(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	h, c := agenttest.OneHost(t)
	writeLayerFile(h, c.ID, "etc/motd", "one")
	writeLayerFile(h, c.ID, "var/www/site/index", "site")
	writeLayerFile(h, c.ID, "etc/app.conf", "conf")
	writeLayerFile(h, c.ID, "var/lib/other", "other")
	layer, _ := h.Engine.Layer(c.ID)
	agenttest.Must(t, os.Symlink("/etc", filepath.Join(layer, "srv")))
	starts := h.Engine.StartCount()
	for _, state := range []cluster.ContainerState{cluster.Running, cluster.Suspended} {
		if state == cluster.Suspended {
			h.Act("web", "suspend", api.ActionRequest{})
		}
		_, err := h.Reinstall(t.Context(), "web", api.ReinstallRequest{Keep: []string{"/srv/passwd"}})
		agenttest.WantError(t, err, api.CodeFailed, "/srv is neither a directory nor a regular file",
			"nothing was changed")
		if now, err := h.Container(t.Context(), "web"); err != nil || readLayerFile(h, c.ID, "etc/motd") != "one" ||
			now.State != state || h.Engine.StartCount() != starts || h.Engine.Frozen {
			t.Fatalf("after a reinstallation that failed it is %s and has %q", now.State,
				readLayerFile(h, c.ID, "etc/motd"))
		}
	}
	if kept, err := h.Engine.Suspension(c.ID); err != nil || kept != runtime.Suspended {
		t.Error("a reinstallation that failed has lost its memory")
	}
	h.Act("web", "resume", api.ActionRequest{})
	starts = h.Engine.StartCount()
	root, _ := h.Engine.Root(t.Context(), runtime.Spec{ID: c.ID})
	agenttest.Must(t, os.MkdirAll(filepath.Join(root, "opt/unchanged"), 0o755))
	_, err := h.Reinstall(t.Context(), "web", api.ReinstallRequest{Keep: []string{"/var/wwww"}})
	agenttest.WantError(t, err, api.CodeFailed, "keep /var/wwww", "no such path")
	for _, dir := range []string{"var", "var/www"} {
		agenttest.Must(t, os.Chmod(filepath.Join(layer, dir), 0o775|os.ModeSetgid))
	}
	now, err := h.Reinstall(t.Context(), "web",
		api.ReinstallRequest{Keep: []string{"/var/www/", "/etc/app.conf", "/var/www/site", "/opt/unchanged"}})
	agenttest.Must(t, err)
	for dir, want := range map[string]bool{"var": true, "var/www": true, "var/www/site": false} {
		if st, err := os.Stat(filepath.Join(layer, dir)); err != nil || (st.Mode()&os.ModeSetgid != 0) != want {
			t.Errorf("the set-group-ID bit of /%s has changed: %v", dir, err)
		}
	}
	if readLayerFile(h, c.ID, "var/www/site/index") != "site" || readLayerFile(h, c.ID, "etc/app.conf") != "conf" {
		t.Error("what was to be kept is gone")
	}
	if readLayerFile(h, c.ID, "etc/motd")+readLayerFile(h, c.ID, "var/lib/other") != "" ||
		now.State != cluster.Running || h.Engine.StartCount() != starts+1 {
		t.Errorf("what was not to be kept is there, or it was not started anew: %s", now.State)
	}
	wantSaved(h, c.ID)
}

// The agent dies after it completes a task but before it reports the result.
func TestTaskResumesAfterAgentRestart(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	h, c := agenttest.OneHost(t)
	writeLayerFile(h, c.ID, "etc/motd", "one")
	m := h.Node()
	h.Engine.With(func(e *agenttest.Engine) { e.IgnoreStop = true })
	half := filepath.Join(h.Engine.SavedDir(c.ID), runtime.SnapshotsDir, "cut_partial.new", entry.Layer(""))
	agenttest.Must(t, os.MkdirAll(half, 0o755))
	agenttest.Must(t, os.WriteFile(filepath.Join(half, "rubbish"), nil, 0o600))
	_, err := m.Store.Commit(t.Context(), state.BeginTask{Operation: cluster.Operation{
		ID: "t-1", Kind: cluster.OpSnapshot, Container: c.ID, Generation: c.Generation, From: c.Host,
		Task: &cluster.Task{Snapshot: "cut"},
	}})
	agenttest.Must(t, err)
	h.Stop()
	h.Start()
	m = h.Node()
	agenttest.Eventually(t, "the operation ends", func() error {
		if op := m.Store.State().Operation("t-1"); op == nil || op.Status != cluster.OpDone {
			return errors.New("it has not ended")
		}
		return nil
	})
	dir := filepath.Join(h.Engine.SavedDir(c.ID), runtime.SnapshotsDir, "cut", entry.Layer(""))
	if _, err := os.Stat(filepath.Join(dir, "rubbish")); err == nil {
		t.Error("what was half-made is part of it")
	}
	if b, _ := os.ReadFile(filepath.Join(dir, "etc/motd")); string(b) != "one" {
		t.Errorf("it has %q", b)
	}
}

func TestReinstallUpdatesTemplate(t *testing.T) {
	t.Parallel()
	h, _ := agenttest.OneHost(t)
	outdated := func() bool {
		list, err := h.List(t.Context())
		agenttest.Must(t, err)
		return list[0].Container().TemplateOutdated
	}
	if outdated() {
		t.Error("the template of a new container is outdated")
	}
	newer, err := h.PutTemplate(t.Context(), "tiny", nil, strings.NewReader("a newer root"))
	agenttest.Must(t, err)
	if !outdated() {
		t.Error("the list does not show the newer version")
	}
	now, err := h.Reinstall(t.Context(), "web", api.ReinstallRequest{})
	if agenttest.Must(t, err); now.Digest != newer.Digest || now.TemplateOutdated || outdated() {
		t.Errorf("after the reinstall it has %s, want %s", now.Digest, newer.Digest)
	}
}

// A clone must not become a second writer unless the volume allows several.
func TestCloneWithVolumes(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	h, c := agenttest.OneHost(t)
	for _, v := range []api.VolumeRequest{
		{Name: "data", Source: "/srv/data"},
		{Name: "copy", Source: "/srv/copy"},
		{Name: "logs", Source: "/srv/logs", MultiWriter: true},
	} {
		_, err := h.CreateVolume(t.Context(), v)
		agenttest.Must(t, err)
	}
	_, err := h.Set(t.Context(), c.Name,
		api.SetRequest{"volume": []cluster.Mount{{Volume: "data", Path: "/data"}, {Volume: "logs", Path: "/logs"}}})
	agenttest.Must(t, err)
	_, err = h.Clone(t.Context(), c.Name, api.CloneRequest{Name: "second"})
	agenttest.WantError(t, err, api.CodeConflict, "web (101) writes to volume data", "--volume data:/data:ro",
		"--unbind /data")
	_, err = h.Clone(t.Context(), c.Name, api.CloneRequest{Name: "second", MountDel: []string{"/none"}})
	agenttest.WantError(t, err, api.CodeUsage, "no directory mounted")
	for want, r := range map[string]api.CloneRequest{
		"[logs:/logs]": {Name: "without", MountDel: []string{"/data"}},
		"[logs:/logs data:/data:ro]": {
			Name: "reader", MountFields: api.MountFields{
				Volume: []cluster.Mount{{Volume: "data", Path: "/data", ReadOnly: true}},
			},
		},
		"[logs:/logs copy:/data]": {
			Name: "other", MountFields: api.MountFields{Volume: []cluster.Mount{{Volume: "copy", Path: "/data"}}},
		},
	} {
		clone, err := h.Clone(t.Context(), c.Name, r)
		agenttest.Must(t, err)
		if got := fmt.Sprint(clone.Mounts); got != want {
			t.Errorf("%s has %s, want %s", r.Name, got, want)
		}
	}
}

func TestSnapshotSparesOneWithASimilarName(t *testing.T) {
	t.Parallel()
	h, _ := agenttest.OneHost(t)
	for _, name := range []string{"v1.new", "v1"} {
		_, err := h.Snapshot(t.Context(), "web", api.SnapshotRequest{Name: name})
		agenttest.Must(t, err)
	}
	_, err := h.SwitchSnapshot(t.Context(), "web", "v1.new", api.SwitchRequest{})
	agenttest.Must(t, err)
}
