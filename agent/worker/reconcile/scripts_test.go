package reconcile_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// A failing script prevents the start and is reported. The host's script runs before the container's.
func TestStartScripts(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	h, _ := agenttest.OneHost(t)
	left := filepath.Join(t.TempDir(), "left")
	set := func(when, text string) {
		t.Helper()
		_, err := h.SetScript(t.Context(), "web", when, cluster.Script{Text: text})
		agenttest.Must(t, err)
	}
	set("mount", "echo $VE_ACTION $VE_NAME >> "+left)
	set("umount", "echo $VE_ACTION $VE_ROOT >> "+left)
	h.Act("web", "restart", api.ActionRequest{})
	h.Act("web", "stop", api.ActionRequest{})
	b, err := os.ReadFile(left)
	agenttest.Must(t, err)
	if words := strings.Fields(string(b)); len(words) != 6 || words[0] != "umount" ||
		!strings.HasSuffix(words[1], "/root") || words[2] != "mount" || words[3] != "web" || words[4] != "umount" {
		t.Errorf("the scripts have left %q", b)
	}
	set("premount", "echo not today; exit 1")
	_, err = h.Action(t.Context(), "web", "start", api.ActionRequest{})
	agenttest.WantError(t, err, api.CodeFailed, "premount script failed with exit code 1; it printed: not today")
	set("premount", "")
	h.Act("web", "start", api.ActionRequest{})
	_, err = h.SetScript(t.Context(), "web", "boot", cluster.Script{Text: "x"})
	agenttest.WantError(t, err, api.CodeUsage, "there is no action script")
	all, err := h.Containers(t.Context())
	agenttest.Must(t, err)
	if s, ok := all[0].Scripts["mount"]; !ok || s.Text != "" {
		t.Errorf("a list has scripts %+v", all[0].Scripts)
	}
}

// A container whose root cannot be mounted still stops, without running its script. Scripts that hang in some
// containers do not block the start of others.
func TestScriptsDoNotBlockOtherContainers(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	h, _ := agenttest.OneHost(t)
	left := filepath.Join(t.TempDir(), "left")
	_, err := h.SetScript(t.Context(), "web", "umount", cluster.Script{Text: "echo $VE_ROOT >" + left})
	agenttest.Must(t, err)
	h.Engine.With(func(e *agenttest.Engine) { e.RootErr = errors.New("its template is gone") })
	if c := h.Act("web", "stop", api.ActionRequest{}); c.State != cluster.Stopped {
		t.Errorf("it is %s", c.State)
	}
	if _, err := os.Lstat(left); err == nil {
		t.Error("the script has run without a root")
	}
	const maxStarts = 4 // the reconciler's limit
	for i := range maxStarts {
		name := fmt.Sprint("slow", i)
		h.Run(name, 8<<20)
		_, err := h.SetScript(t.Context(), name, "start", cluster.Script{Text: "#!hang"})
		agenttest.Must(t, err)
		_, err = h.Action(t.Context(), name, "restart", api.ActionRequest{Wait: api.Duration(time.Millisecond)})
		agenttest.WantError(t, err, api.CodeTimeout)
	}
	agenttest.Eventually(t, "all scripts hang", func() error {
		if n := h.Engine.Sessions(); n != maxStarts {
			return fmt.Errorf("%d do", n)
		}
		return nil
	})
	h.Run("quick", 8<<20)
	if n := h.Engine.Sessions(); n != maxStarts {
		t.Errorf("it had to wait: %d scripts hang", n)
	}
}

// A container that a previous agent started is not treated as migrated.
func TestAdoptedContainerSkipsPostMigrateScript(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	h, _ := agenttest.OneHost(t)
	left := filepath.Join(t.TempDir(), "left")
	c, err := h.Create(t.Context(),
		api.CreateRequest{Spec: cluster.Spec{Name: "db", Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}}})
	agenttest.Must(t, err)
	_, err = h.SetScript(t.Context(), "db", "postmigrate", cluster.Script{Text: "echo moved >" + left})
	agenttest.Must(t, err)
	agenttest.Must(t, h.Engine.Start(t.Context(), runtime.Spec{ID: c.ID}))
	h.Act("db", "start", api.ActionRequest{})
	if _, err := os.Lstat(left); err == nil {
		t.Error("the postmigrate script ran")
	}
}

func TestHostnameAppliesImmediately(t *testing.T) {
	t.Parallel()
	h, c := agenttest.OneHost(t)
	name := "www"
	now, err := h.Set(t.Context(), "web", api.SetRequest{"hostname": name, "feature": []string{"tun"}})
	agenttest.Must(t, err)
	if len(now.Notes) != 1 || !strings.Contains(now.Notes[0], "features needs a restart") {
		t.Errorf("it notes %q", now.Notes)
	}
	if got := h.Engine.Spec(c.ID).Hostname; got != name {
		t.Errorf("it calls itself %q", got)
	}
}

// Removing the directory mount that pinned a container to its host reports that the container is still pinned.
func TestPinOutlivesItsMount(t *testing.T) {
	t.Parallel()
	h, _ := agenttest.OneHost(t)
	_, err := h.Set(t.Context(), "web", api.SetRequest{"bind": []cluster.Mount{{Source: "/srv", Path: "/data"}}})
	agenttest.Must(t, err)
	now, err := h.Set(t.Context(), "web", api.SetRequest{"unbind": []string{"/data"}})
	agenttest.Must(t, err)
	if now.Rules.Pinned == "" || len(now.Notes) != 1 || !strings.Contains(now.Notes[0], "--pin none") {
		t.Errorf("pinned to %q, it notes %q", now.Rules.Pinned, now.Notes)
	}
}

func TestMountOnHost(t *testing.T) {
	t.Parallel()
	h, _ := agenttest.OneHost(t)
	_, err := h.Mount(t.Context(), "web", "")
	agenttest.WantError(t, err, api.CodeConflict, "web (101) while it is running")
	_, err = h.Mount(t.Context(), "web", "none")
	agenttest.WantError(t, err, api.CodeNotFound, "none")
	h.Act("web", "stop", api.ActionRequest{})
	at, err := h.Mount(t.Context(), "web", "")
	agenttest.Must(t, err)
	if at.Host == "" || !strings.HasSuffix(at.Path, "layer") {
		t.Errorf("it is mounted at %+v", at)
	}
	h.Engine.With(func(e *agenttest.Engine) { e.UnmountErr = runtime.UnsupportedError("somebody is in there") })
	agenttest.WantError(t, h.Unmount(t.Context(), "web", ""), api.CodeFailed, "somebody is in there")
	_, err = h.Action(t.Context(), "web", "start", api.ActionRequest{Wait: api.Duration(10 * time.Second)})
	agenttest.WantError(t, err, api.CodeFailed, "somebody is in there")
	h.Engine.With(func(e *agenttest.Engine) { e.UnmountErr = nil })
	h.Act("web", "stop", api.ActionRequest{})
	h.Act("web", "start", api.ActionRequest{})
	h.Engine.With(func(e *agenttest.Engine) {
		if e.HostMount != "" {
			t.Errorf("%s is still mounted", e.HostMount)
		}
	})
	all, err := h.Disk(t.Context(), "web")
	if err != nil || len(all) != 1 || all[0].Layer != 4096 || all[0].Total != 4096 {
		t.Errorf("it takes %+v: %v", all, err)
	}
	_, err = h.CreateVolume(t.Context(), api.VolumeRequest{Name: "data"})
	agenttest.Must(t, err)
	_, err = h.Set(t.Context(), "web", api.SetRequest{"volume": []cluster.Mount{{Volume: "data", Path: "/srv"}}})
	agenttest.Must(t, err)
	if all, err = h.Disk(t.Context(), "web"); err != nil || all[0].Volumes != 1<<20 || all[0].Total != 4096+1<<20 {
		t.Errorf("with a volume it takes %+v: %v", all, err)
	}
}
