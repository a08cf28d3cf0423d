package agent

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func TestFiles(t *testing.T) {
	t.Parallel()
	h, c := oneHost(t)
	get := func(path string) (text string, err error) {
		err = h.Files(t.Context(), "web", path, func(r io.Reader) error {
			b, err := io.ReadAll(r)
			text = string(b)
			return err
		})
		return text, err
	}
	for _, stopped := range []bool{false, true} {
		if stopped {
			h.act("web", "stop", api.ActionRequest{})
		}
		must(t, errorOf(h.PutFiles(t.Context(), "web", "/etc/a", strings.NewReader("an archive"), true, true)))
		if text, err := get("/etc/a"); err != nil || text != "an archive" {
			t.Errorf("it reads %q: %v", text, err)
		}
	}
	_, err := get("/etc/none")
	wantError(t, err, api.CodeNotFound, "/etc/none")
	_, err = get("etc/a")
	wantError(t, err, api.CodeUsage, "not an absolute path")
	must(t, errorOf(h.PutFiles(t.Context(), "web", "/broken", strings.NewReader("x"), false, false)))
	_, err = get("/broken")
	wantError(t, err, api.CodeFailed, "incomplete: the disk is broken")
	h.act("web", "start", api.ActionRequest{})
	h.act("web", "suspend", api.ActionRequest{})
	wantError(t, errorOf(h.PutFiles(t.Context(), "web", "/etc/a", strings.NewReader("y"), false, false)), api.CodeConflict, "suspended")
	h.act("web", "resume", api.ActionRequest{})
	// A file copy does not block stopping the container.
	r, w := io.Pipe()
	put := make(chan error, 1)
	go func() { put <- errorOf(h.PutFiles(t.Context(), "web", "/slow", r, false, false)) }()
	_, err = io.WriteString(w, "begun")
	must(t, err)
	eventually(t, "the copy has begun", func() (err error) {
		h.engine.set(func(e *fakeEngine) {
			if e.unpacking != "/slow" {
				err = errors.New("not yet")
			}
		})
		return err
	})
	if c = h.act("web", "stop", api.ActionRequest{}); c.State != cluster.Stopped {
		t.Errorf("it is %s", c.State)
	}
	w.Close()
	if err := <-put; err == nil {
		t.Error("a copy that was cut short went well")
	}
}

// The root of a stopped container has no mounts, so a copy would miss their files or be hidden by them later.
func TestFilesInTheMountsOfAStoppedContainer(t *testing.T) {
	t.Parallel()
	h, c := oneHost(t)
	put := func(path string) error {
		return errorOf(h.PutFiles(t.Context(), "web", path, strings.NewReader("an archive"), true, true))
	}
	h.act("web", "stop", api.ActionRequest{})
	_, err := h.node().store.Commit(t.Context(), state.SetContainer{ID: c.ID, MountAdd: []cluster.Mount{{Source: t.TempDir(), Path: "/srv/data"}}})
	must(t, err)
	for _, path := range []string{"/", "/srv", "/srv/data", "/srv/data/", "/srv/data/a"} {
		wantError(t, put(path), api.CodeConflict, "/srv/data is mounted only while")
		wantError(t, h.Files(t.Context(), "web", path, func(io.Reader) error { return nil }), api.CodeConflict, "/srv/data is mounted only while")
	}
	must(t, put("/srv/database"))
	h.act("web", "start", api.ActionRequest{})
	must(t, put("/srv/data/a"))
}

func TestCustomize(t *testing.T) {
	t.Parallel()
	h, _ := oneHost(t)
	const key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ2bLQYkPMSd1TnPLEfzD9TNBEH6PK2ni4t2xZq0vBPo me"
	must(t, h.Customize(t.Context(), "web", api.CustomizeRequest{Passwords: map[string]string{"root": "$6$salt$hash"}, Keys: map[string]string{"root": key}, TimeZone: "UTC"}))
	h.engine.set(func(e *fakeEngine) {
		if len(e.edits) != 1 || e.edits[0].Passwords["root"] != "$6$salt$hash" || e.edits[0].TimeZone != "UTC" {
			t.Errorf("edited %+v", e.edits)
		}
	})
	for says, bad := range map[string]api.CustomizeRequest{
		"password hash": {Passwords: map[string]string{"root": "$6$a:b\nevil::0:0::/:/bin/sh"}},
		"no valid SSH":  {Keys: map[string]string{"root": "nothing"}},
	} {
		wantError(t, h.Customize(t.Context(), "web", bad), api.CodeUsage, says)
	}
}

// Files can be changed right after a create, even if the container's host does not know the container yet.
func TestCustomizeNewContainer(t *testing.T) {
	t.Parallel()
	l, _ := newCluster(t, 3)
	leader, owner := l.leader(), l.followers()[0].cfg.Name
	for range 30 {
		c, err := leader.Create(t.Context(), api.CreateRequest{Template: "tiny", Host: owner, Limits: cluster.Limits{RAM: 16 << 20}})
		must(t, err)
		must(t, leader.Customize(t.Context(), c.Name, api.CustomizeRequest{TimeZone: "UTC"}))
	}
}

func errorOf(_ api.FilesReply, err error) error { return err }
