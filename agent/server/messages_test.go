package server_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

// A request for a host that is down immediately reports when it will be applied.
func TestHostIsDown(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 3)
	hosts[0].WaitForThreeVoters()
	down := l.Followers()[0]
	for _, name := range []string{"one", "two"} {
		_, err := hosts[0].Create(t.Context(), api.CreateRequest{
			Spec: cluster.Spec{Name: name, Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}},
			Host: down.Config.Name, Start: true,
		})
		agenttest.Must(t, err)
	}
	down.Stop()
	h := l.Leader()
	began := time.Now()
	_, err := h.Action(t.Context(), "one", "stop", api.ActionRequest{})
	agenttest.WantError(t, err, api.CodeTimeout,
		down.Config.Name+" is down; the request takes effect when "+down.Config.Name+" is back")
	_, err = h.Action(t.Context(), "two", "restart", api.ActionRequest{})
	agenttest.WantError(t, err, api.CodeTimeout, "is down; the request takes effect")
	_, err = h.Action(t.Context(), "one", "destroy", api.ActionRequest{Force: true, Now: true})
	agenttest.WantError(t, err, api.CodeTimeout, "is down; the request takes effect")
	ram := int64(128 << 20)
	_, err = h.Set(t.Context(), "two", api.SetRequest{"ram": ram})
	agenttest.WantError(t, err, api.CodeTimeout, "recorded and takes effect when "+down.Config.Name+" is back")
	_, err = h.Migrate(t.Context(), "two", api.MigrateRequest{})
	agenttest.WantError(t, err, api.CodeConflict, "two (102)", "is down")
	if took := time.Since(began); took > agenttest.WaitTimeout {
		t.Errorf("it took %s", took)
	}
	down.Start()
	agenttest.Eventually(t, "it is done when the host is back", func() error {
		if n := down.Engine.Limits(102).RAM; n != ram {
			return fmt.Errorf("two has %d bytes", n)
		}
		if _, err := h.Container(t.Context(), "one"); api.CodeOf(err) != api.CodeNotFound {
			return fmt.Errorf("one is still there: %w", err)
		}
		return nil
	})
}

func TestErrorMessages(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 1)
	h, e := hosts[0], l.Host("host1").Engine
	h.Run("web", 64<<20)
	place := func(r api.CreateRequest) error {
		r.Limits.RAM = 64 << 20
		_, err := h.Place(t.Context(), r)
		return err
	}
	agenttest.WantError(t, place(api.CreateRequest{Spec: cluster.Spec{Name: "web"}}), api.CodeConflict, "web")
	agenttest.WantError(t, place(api.CreateRequest{Spec: cluster.Spec{Template: "tiny"}, ID: 101}),
		api.CodeConflict, "101")
	agenttest.WantError(t, place(api.CreateRequest{
		Spec: cluster.Spec{Template: "tiny", Addresses: []string{"192.0.2.1"}},
	}), api.CodeUsage, "192.0.2.1")
	agenttest.Must(t, place(api.CreateRequest{Spec: cluster.Spec{Name: "new"}}))

	e.With(func(e *agenttest.Engine) { e.UpdateErr = fmt.Errorf("write /sys/fs/cgroup/x: %w", unix.EBUSY) })
	ram := int64(4 << 20)
	_, err := h.Set(t.Context(), "web", api.SetRequest{"ram": ram})
	agenttest.WantError(t, err, api.CodeRefused, "web uses more than 4M now")
	if strings.Contains(err.Error(), "/sys") {
		t.Errorf("%q shows the kernel's files", err)
	}
	e.With(func(e *agenttest.Engine) { e.UpdateErr = nil })

	c, err := h.Set(t.Context(), "web", api.SetRequest{"feature": []string{"tun"}})
	agenttest.Must(t, err)
	if len(c.Notes) != 1 || !strings.Contains(c.Notes[0], "needs a restart") {
		t.Errorf("its notes are %q, want one about a restart", c.Notes)
	}
	_, err = h.Migrate(t.Context(), "web", api.MigrateRequest{To: "host1"})
	agenttest.WantError(t, err, api.CodeConflict, "web (101) is already on host1")
	_, err = h.Action(t.Context(), "web", "stop", api.ActionRequest{})
	agenttest.Must(t, err)
	_, err = h.Exec(t.Context(), "101", api.Exec{Args: []string{"cat"}}, client.Streams{})
	agenttest.WantError(t, err, api.CodeConflict, "web (101) is not running")
}

func TestBadRequests(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 1)
	h, ctx := hosts[0], t.Context()
	h.Run("taken", 64<<20)
	for name, c := range map[string]struct {
		req  api.CreateRequest
		code api.Code
	}{
		"unknown template": {
			api.CreateRequest{Spec: cluster.Spec{Template: "none", Limits: cluster.Limits{RAM: 64 << 20}}},
			api.CodeNotFound,
		},
		"unknown host": {
			api.CreateRequest{
				Spec: cluster.Spec{Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}}, Host: "none",
			}, api.CodeNotFound,
		},
		"name taken": {
			api.CreateRequest{
				Spec: cluster.Spec{Template: "tiny", Name: "taken", Limits: cluster.Limits{RAM: 64 << 20}},
			}, api.CodeConflict,
		},
		"ctid taken": {
			api.CreateRequest{Spec: cluster.Spec{Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}}, ID: 101},
			api.CodeConflict,
		},
		"too much memory": {
			api.CreateRequest{Spec: cluster.Spec{Template: "tiny", Limits: cluster.Limits{RAM: 64 << 30}}},
			api.CodeNoFit,
		},
		"no memory": {
			api.CreateRequest{Spec: cluster.Spec{Template: "tiny", Limits: cluster.Limits{PIDs: 100}}}, api.CodeUsage,
		},
		"address not ours": {
			api.CreateRequest{Spec: cluster.Spec{
				Template: "tiny", Addresses: []string{"192.0.2.1"}, Limits: cluster.Limits{RAM: 64 << 20},
			}}, api.CodeUsage,
		},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := h.Create(ctx, c.req)
			agenttest.WantError(t, err, c.code)
		})
	}
	_, err := h.PutTemplate(ctx, "bad", nil, strings.NewReader("hostile"))
	agenttest.WantError(t, err, api.CodeUsage)
	_, err = h.Init(ctx, api.InitRequest{})
	agenttest.WantError(t, err, api.CodeConflict)
	_, err = h.Action(ctx, "none", "start", api.ActionRequest{})
	agenttest.WantError(t, err, api.CodeNotFound)
	_, err = h.Action(ctx, "taken", "dance", api.ActionRequest{})
	agenttest.WantError(t, err, api.CodeUsage)
	agenttest.WantError(t, h.DeleteTemplate(ctx, "tiny"), api.CodeConflict)
	all, err := h.Containers(ctx)
	agenttest.Must(t, err)
	if len(all) != 1 {
		t.Errorf("refused requests have left %d containers, want the one", len(all))
	}
}
