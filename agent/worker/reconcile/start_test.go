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
	"github.com/vzcluster/vzcluster/cluster"
)

func TestStartFailure(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 1)
	e := l.Host("host1").Engine
	e.With(func(e *agenttest.Engine) { e.StartErr = errors.New("no such init") })
	c, err := hosts[0].Create(t.Context(),
		api.CreateRequest{Spec: cluster.Spec{Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}}, Start: true})
	agenttest.Must(t, err)
	if c.State != cluster.Failed || !strings.Contains(c.Detail, "no such init") {
		t.Errorf("it is %s (%q), want failed and the reason", c.State, c.Detail)
	}
	_, err = hosts[0].Action(t.Context(), c.Name, "start", api.ActionRequest{})
	agenttest.WantError(t, err, api.CodeFailed)
	e.With(func(e *agenttest.Engine) { e.StartErr = nil })
	_, err = hosts[0].Action(t.Context(), c.Name, "start", api.ActionRequest{})
	agenttest.Must(t, err)
}

// A start whose runc is killed is retried exactly once.
func TestStartIsRetried(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 1)
	for kills, want := range []cluster.ContainerState{cluster.Running, cluster.Running, cluster.Failed} {
		l.Host("host1").Engine.With(func(e *agenttest.Engine) { e.Kills = kills })
		c, err := hosts[0].Create(t.Context(),
			api.CreateRequest{Spec: cluster.Spec{Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}}, Start: true})
		agenttest.Must(t, err)
		if c.State != want || want == cluster.Failed && !strings.Contains(c.Detail, "was killed on host1") {
			t.Errorf("after %d kills it is %s (%q), want %s", kills, c.State, c.Detail, want)
		}
	}
}

func TestRestartAdopts(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 1)
	h, e := hosts[0], l.Host("host1").Engine
	stays := h.Run("stays", 64<<20)
	ends := h.Run("ends", 64<<20)
	h.Stop()
	if !e.Runs(stays.ID) {
		t.Fatal("the container ended with its agent")
	}
	e.Exit(ends.ID) // while no agent runs
	starts := e.StartCount()
	h.Start()
	agenttest.Eventually(t, "the agent notices", func() error {
		c, err := h.Container(t.Context(), "ends")
		if err == nil && c.State != cluster.Failed {
			err = fmt.Errorf("it is %s", c.State)
		}
		return err
	})
	c, err := h.Container(t.Context(), "stays")
	agenttest.Must(t, err)
	if c.State != cluster.Running || e.StartCount() != starts {
		t.Errorf("after the agent's restart it is %s, and %d were started anew", c.State, e.StartCount()-starts)
	}
	// The adopted one is watched again.
	e.Exit(stays.ID)
	agenttest.Eventually(t, "the agent watches", func() error {
		c, err := h.Container(t.Context(), "stays")
		if err == nil && c.State != cluster.Failed {
			err = fmt.Errorf("it is %s", c.State)
		}
		return err
	})
}

func TestRebootStartsAgain(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 1)
	h, e := hosts[0], l.Host("host1").Engine
	c := h.Run("web", 64<<20)
	h.Stop()
	e.Exit(c.ID)
	agenttest.Must(t, os.RemoveAll(filepath.Join(h.Config.RunDir, "containers"))) // /run is empty after a reboot
	h.Start()
	agenttest.Eventually(t, "it runs again, and its loss of memory is counted", func() error {
		now, err := h.Container(t.Context(), "web")
		if err == nil && (!e.Runs(c.ID) || now.State != cluster.Running || now.Restarted != 1 ||
			!strings.Contains(now.Detail, "host went down")) {
			err = fmt.Errorf("it is %s, restarted %d times: %q", now.State, now.Restarted, now.Detail)
		}
		return err
	})
	_, err := h.Action(t.Context(), "web", "restart", api.ActionRequest{})
	agenttest.Must(t, err)
	now, err := h.Container(t.Context(), "web")
	agenttest.Must(t, err)
	if now.Restarted != 1 || now.Detail != "" {
		t.Errorf("after a restart that was asked for, it was restarted %d times by faults: %q", now.Restarted,
			now.Detail)
	}
}
