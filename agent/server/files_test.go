package server_test

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func TestFiles(t *testing.T) {
	t.Parallel()
	h, c := agenttest.OneHost(t)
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
			h.Act("web", "stop", api.ActionRequest{})
		}
		agenttest.Must(t,
			errorOf(h.PutFiles(t.Context(), "web", "/etc/a", strings.NewReader("an archive"), true, true)))
		if text, err := get("/etc/a"); err != nil || text != "an archive" {
			t.Errorf("it reads %q: %v", text, err)
		}
	}
	_, err := get("/etc/none")
	agenttest.WantError(t, err, api.CodeNotFound, "/etc/none")
	_, err = get("etc/a")
	agenttest.WantError(t, err, api.CodeUsage, "not an absolute path")
	agenttest.Must(t, errorOf(h.PutFiles(t.Context(), "web", "/broken", strings.NewReader("x"), false, false)))
	_, err = get("/broken")
	agenttest.WantError(t, err, api.CodeFailed, "incomplete: the disk is broken")
	h.Act("web", "start", api.ActionRequest{})
	h.Act("web", "suspend", api.ActionRequest{})
	agenttest.WantError(t, errorOf(h.PutFiles(t.Context(), "web", "/etc/a", strings.NewReader("y"), false, false)),
		api.CodeConflict, "suspended")
	h.Act("web", "resume", api.ActionRequest{})
	// A file copy does not block stopping the container.
	r, w := io.Pipe()
	put := make(chan error, 1)
	go func() { put <- errorOf(h.PutFiles(t.Context(), "web", "/slow", r, false, false)) }()
	_, err = io.WriteString(w, "begun")
	agenttest.Must(t, err)
	agenttest.Eventually(t, "the copy has begun", func() (err error) {
		h.Engine.With(func(e *agenttest.Engine) {
			if e.Unpacking != "/slow" {
				err = errors.New("not yet")
			}
		})
		return err
	})
	if c = h.Act("web", "stop", api.ActionRequest{}); c.State != cluster.Stopped {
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
	h, c := agenttest.OneHost(t)
	put := func(path string) error {
		return errorOf(h.PutFiles(t.Context(), "web", path, strings.NewReader("an archive"), true, true))
	}
	h.Act("web", "stop", api.ActionRequest{})
	_, err := h.Node().Store.Commit(t.Context(),
		state.SetContainer{ID: c.ID, MountAdd: []cluster.Mount{{Source: t.TempDir(), Path: "/srv/data"}}})
	agenttest.Must(t, err)
	for _, path := range []string{"/", "/srv", "/srv/data", "/srv/data/", "/srv/data/a"} {
		agenttest.WantError(t, h.Files(t.Context(), "web", path, func(io.Reader) error { return nil }),
			api.CodeConflict, "/srv/data is mounted only while")
	}
	agenttest.Must(t, put("/srv/database"))
	h.Act("web", "start", api.ActionRequest{})
	agenttest.Must(t, put("/srv/data/a"))
}

func TestCustomize(t *testing.T) {
	t.Parallel()
	h, _ := agenttest.OneHost(t)
	const key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ2bLQYkPMSd1TnPLEfzD9TNBEH6PK2ni4t2xZq0vBPo me"
	agenttest.Must(t, h.Customize(t.Context(), "web",
		api.CustomizeRequest{
			Passwords: map[string]string{"root": "$6$salt$hash"}, Keys: map[string]string{"root": key}, TimeZone: "UTC",
		}))
	h.Engine.With(func(e *agenttest.Engine) {
		if len(e.Edits) != 1 || e.Edits[0].Passwords["root"] != "$6$salt$hash" || e.Edits[0].TimeZone != "UTC" {
			t.Errorf("edited %+v", e.Edits)
		}
	})
	for says, bad := range map[string]api.CustomizeRequest{
		"password hash": {Passwords: map[string]string{"root": "$6$a:b\nevil::0:0::/:/bin/sh"}},
		"no valid SSH":  {Keys: map[string]string{"root": "nothing"}},
	} {
		agenttest.WantError(t, h.Customize(t.Context(), "web", bad), api.CodeUsage, says)
	}
}

// Files can be changed right after a create, even if the container's host does not know the container yet.
func TestCustomizeNewContainer(t *testing.T) {
	t.Parallel()
	l, _ := agenttest.NewCluster(t, 3)
	leader, owner := l.Leader(), l.Followers()[0].Config.Name
	for range 30 {
		c, err := leader.Create(t.Context(),
			api.CreateRequest{Spec: cluster.Spec{Template: "tiny", Limits: cluster.Limits{RAM: 16 << 20}}, Host: owner})
		agenttest.Must(t, err)
		agenttest.Must(t, leader.Customize(t.Context(), c.Name, api.CustomizeRequest{TimeZone: "UTC"}))
	}
}

func errorOf(_ api.FilesReply, err error) error { return err }
