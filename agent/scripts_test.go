package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

func TestRunScript(t *testing.T) {
	run := func(ctx context.Context, args []string, out io.Writer) (int, error) {
		return onHost(ctx, args, []string{"VEID=101"}, out)
	}
	for says, s := range map[string]cluster.Script{
		"": {Text: "[ $VEID = 101 ] && [ $0 = mount ]"},
		"its mount script failed with exit code 3: not today":   {Text: "echo not today >&2; exit 3"},
		"its mount script was killed after 100ms: begun":        {Text: "echo begun; sleep 100 & wait", TimeMS: 100},
		"its mount script cannot be run: fork/exec /no/such/sh": {Text: "#!/no/such/sh\n"},
	} {
		err := runScript(t.Context(), s, "mount", run)
		if err == nil && says != "" || err != nil && (says == "" || !strings.HasPrefix(err.Error(), says)) {
			t.Errorf("%q: %v, want %q", s.Text, err, says)
		}
	}
}

// A failing script keeps a container from being started, and says so; one of the host runs before it.
func TestScriptsAroundAStart(t *testing.T) {
	h, _ := oneHost(t)
	left := filepath.Join(t.TempDir(), "left")
	set := func(when, text string) {
		t.Helper()
		_, err := h.SetScript(t.Context(), "web", when, cluster.Script{Text: text})
		must(t, err)
	}
	set("mount", "echo $VE_ACTION $VE_NAME >> "+left)
	set("umount", "echo $VE_ACTION $VE_ROOT >> "+left)
	h.act("web", "restart", api.ActionRequest{})
	h.act("web", "stop", api.ActionRequest{})
	b, err := os.ReadFile(left)
	must(t, err)
	if words := strings.Fields(string(b)); len(words) != 6 || words[0] != "umount" || !strings.HasSuffix(words[1], "/root") || words[2] != "mount" || words[3] != "web" || words[4] != "umount" {
		t.Errorf("the scripts have left %q", b)
	}
	set("premount", "echo not today; exit 1")
	_, err = h.Action(t.Context(), "web", "start", api.ActionRequest{})
	wantSays(t, err, api.CodeFailed, "premount script failed with exit code 1: not today")
	set("premount", "")
	h.act("web", "start", api.ActionRequest{})
	_, err = h.SetScript(t.Context(), "web", "boot", cluster.Script{Text: "x"})
	wantSays(t, err, api.CodeUsage, "there is no action script")
	all, err := h.Containers(t.Context())
	must(t, err)
	if s, ok := all[0].Scripts["mount"]; !ok || s.Text != "" {
		t.Errorf("a list has scripts %+v", all[0].Scripts)
	}
}

// TestNoScriptHoldsOthersUp: a container whose root cannot be mounted any more ends all the same, without the script for it, and
// those whose scripts hang inside keep no other one from being started.
func TestNoScriptHoldsOthersUp(t *testing.T) {
	h, _ := oneHost(t)
	left := filepath.Join(t.TempDir(), "left")
	_, err := h.SetScript(t.Context(), "web", "umount", cluster.Script{Text: "echo $VE_ROOT >" + left})
	must(t, err)
	h.engine.set(func(e *fakeEngine) { e.rootless = errors.New("its template is gone") })
	if c := h.act("web", "stop", api.ActionRequest{}); c.State != cluster.Stopped {
		t.Errorf("it is %s", c.State)
	}
	if _, err := os.Lstat(left); err == nil {
		t.Error("the script has run without a root")
	}
	for i := range maxStarts {
		name := fmt.Sprint("slow", i)
		h.create(name, 8<<20)
		_, err := h.SetScript(t.Context(), name, "start", cluster.Script{Text: "#!hang"})
		must(t, err)
		_, err = h.Action(t.Context(), name, "restart", api.ActionRequest{Wait: time.Millisecond})
		wantSays(t, err, api.CodeTimeout)
	}
	eventually(t, "all scripts hang", func() error {
		if n := h.engine.sessions(); n != maxStarts {
			return fmt.Errorf("%d do", n)
		}
		return nil
	})
	h.create("quick", 8<<20)
	if n := h.engine.sessions(); n != maxStarts {
		t.Errorf("it had to wait: %d scripts hang", n)
	}
}

// TestStartedByAFormerAgent: what an agent has started before it died has not moved.
func TestStartedByAFormerAgent(t *testing.T) {
	h, _ := oneHost(t)
	left := filepath.Join(t.TempDir(), "left")
	c, err := h.Create(t.Context(), api.CreateRequest{Name: "db", Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}})
	must(t, err)
	_, err = h.SetScript(t.Context(), "db", "postmigrate", cluster.Script{Text: "echo moved >" + left})
	must(t, err)
	must(t, h.engine.Start(t.Context(), runtime.Spec{ID: c.ID}))
	h.act("db", "start", api.ActionRequest{})
	if _, err := os.Lstat(left); err == nil {
		t.Error("the script for a move has run")
	}
}

func TestMountForPeople(t *testing.T) {
	h, _ := oneHost(t)
	_, err := h.Mount(t.Context(), "web", "")
	wantSays(t, err, api.CodeConflict, "web (101) runs")
	_, err = h.Mount(t.Context(), "web", "none")
	wantSays(t, err, api.CodeNotFound, "none")
	h.act("web", "stop", api.ActionRequest{})
	at, err := h.Mount(t.Context(), "web", "")
	must(t, err)
	if at.Host == "" || !strings.HasSuffix(at.Path, "layer") {
		t.Errorf("it is mounted at %+v", at)
	}
	h.engine.set(func(e *fakeEngine) { e.entered = runtime.Unable("somebody is in there") })
	wantSays(t, h.Umount(t.Context(), "web", ""), api.CodeFailed, "somebody is in there")
	_, err = h.Action(t.Context(), "web", "start", api.ActionRequest{Wait: 10 * time.Second})
	wantSays(t, err, api.CodeFailed, "somebody is in there")
	h.engine.set(func(e *fakeEngine) { e.entered = nil })
	h.act("web", "stop", api.ActionRequest{})
	h.act("web", "start", api.ActionRequest{})
	h.engine.set(func(e *fakeEngine) {
		if e.shown != "" {
			t.Errorf("%s is still mounted", e.shown)
		}
	})
	all, err := h.Disk(t.Context(), "web")
	if err != nil || len(all) != 1 || all[0].Layer != 4096 || all[0].Total != 4096 {
		t.Errorf("it takes %+v: %v", all, err)
	}
	_, err = h.AddVolume(t.Context(), api.Volume{Name: "data"})
	must(t, err)
	_, err = h.Set(t.Context(), "web", api.SetRequest{MountAdd: []cluster.Mount{{Volume: "data", Path: "/srv"}}})
	must(t, err)
	if all, err = h.Disk(t.Context(), "web"); err != nil || all[0].Volumes != 1<<20 || all[0].Total != 4096+1<<20 {
		t.Errorf("with a volume it takes %+v: %v", all, err)
	}
}

func TestHostnameAtOnce(t *testing.T) {
	h, c := oneHost(t)
	name := "www"
	now, err := h.Set(t.Context(), "web", api.SetRequest{Hostname: &name, Features: map[string]bool{"tun": true}})
	must(t, err)
	if len(now.Notes) != 1 || !strings.Contains(now.Notes[0], "features needs a restart") {
		t.Errorf("it notes %q", now.Notes)
	}
	h.engine.with(c.ID, func(c *fakeContainer) {
		if c.spec.Hostname != name {
			t.Errorf("it calls itself %q", c.spec.Hostname)
		}
	})
}

// Who takes away the folder that has kept a container on its host is told that it still stays there.
func TestPinOutlivesItsFolder(t *testing.T) {
	h, _ := oneHost(t)
	_, err := h.Set(t.Context(), "web", api.SetRequest{MountAdd: []cluster.Mount{{Source: "/srv", Path: "/data"}}})
	must(t, err)
	now, err := h.Set(t.Context(), "web", api.SetRequest{MountDel: []string{"/data"}})
	must(t, err)
	if now.Rules.Pinned == "" || len(now.Notes) != 2 || !strings.Contains(now.Notes[0], "--pin none") {
		t.Errorf("pinned to %q, it notes %q", now.Rules.Pinned, now.Notes)
	}
}

// The group of the socket runs containers, not programs on the hosts.
func TestRootOnly(t *testing.T) {
	for c, want := range map[caller]int{{}: http.StatusForbidden, {root: true}: http.StatusOK, {remote: true, peer: "host2"}: http.StatusOK} {
		r := httptest.NewRequestWithContext(context.WithValue(t.Context(), callerKey{}, c), http.MethodPut, "/", nil)
		w := httptest.NewRecorder()
		if rootOnly(func(http.ResponseWriter, *http.Request) {})(w, r); w.Code != want {
			t.Errorf("%+v gets %d, want %d", c, w.Code, want)
		}
	}
}
