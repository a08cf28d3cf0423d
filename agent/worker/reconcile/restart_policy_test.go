package reconcile_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

func setRestart(h *agenttest.Host, name string, p cluster.RestartPolicy) {
	h.T.Helper()
	_, err := h.Set(h.T.Context(), name, api.SetRequest{"restart": p})
	agenttest.Must(h.T, err)
}

func TestRestartByPolicy(t *testing.T) {
	t.Parallel()
	h, c := agenttest.OneHost(t)
	h.Stop()
	h.Cluster.RestartDelay = 50 * time.Millisecond
	h.Start()
	for count := 1; count <= 3; count++ {
		h.Engine.Exit(c.ID)
		if c = h.WaitForState("web", cluster.Running, count); !strings.Contains(c.Detail,
			"restart policy: its init process exited") {
			t.Errorf("its detail is %q", c.Detail)
		}
	}
	setRestart(h, "web", cluster.RestartNo)
	h.Engine.Exit(c.ID)
	h.WaitForState("web", cluster.Failed, 3)
	setRestart(h, "web", cluster.RestartAlways)
	h.WaitForState("web", cluster.Running, 4)
	h.Engine.With(func(e *agenttest.Engine) { e.ExitReason = runtime.Halted })
	h.Engine.Exit(c.ID)
	h.WaitForState("web", cluster.Running, 5)
	setRestart(h, "web", cluster.RestartOnFailure)
	h.Engine.Exit(c.ID)
	h.WaitForState("web", cluster.Stopped, 5)
	_, err := h.Set(t.Context(), "web", api.SetRequest{"restart": cluster.RestartPolicy("often")})
	agenttest.WantError(t, err, api.CodeUsage, "no, on-failure or always")
}

// The delay of these agents is an hour.
func TestCommandsDuringBackoff(t *testing.T) {
	t.Parallel()
	h, c := agenttest.OneHost(t)
	crash := func() {
		t.Helper()
		h.Engine.Exit(c.ID)
		if c = h.WaitForState("web", cluster.Failed, 0); !strings.Contains(c.Detail, "back-off of 1h0m0s") {
			t.Errorf("its detail is %q", c.Detail)
		}
	}
	crash()
	h.Stop()
	h.Cluster.RestartDelay = time.Millisecond // the stored delay still applies
	h.Start()
	h.Run("other", 64<<20)
	h.WaitForState("web", cluster.Failed, 0)
	h.Stop()
	h.Cluster.RestartDelay = 0
	h.Start()
	h.Cluster.Leader()
	h.Act("web", "start", api.ActionRequest{})
	crash()
	h.Act("web", "stop", api.ActionRequest{})
	h.Act("web", "start", api.ActionRequest{})
	crash()
	h.Act("web", "destroy", api.ActionRequest{Now: true})
}

func TestRestartWithoutLeader(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	leader, h := hosts[0], hosts[1]
	h.Stop()
	l.RestartDelay = 50 * time.Millisecond
	h.Start()
	c := h.RunHere("web", api.SetRequest{})
	waitUntilCurrent(h)
	leader.Stop()
	crash := func() {
		t.Helper()
		h.Engine.Exit(c.ID)
		agenttest.Eventually(t, "it is restarted", func() error {
			if !h.Engine.Runs(c.ID) {
				return errors.New("it does not run")
			}
			return nil
		})
	}
	crash()
	crash()
	h.Stop()
	h.Start()
	crash()
	crash()
	leader.Start()
	h.WaitForState("web", cluster.Running, 4)
}

// The back-off of this cluster is an hour, so only a user causes a second attempt.
func TestFailedResumeBacksOff(t *testing.T) {
	t.Parallel()
	h, c := agenttest.OneHost(t)
	h.Act("web", "suspend", api.ActionRequest{})
	h.Engine.With(func(e *agenttest.Engine) { e.StartErr = errors.New("no restore") })
	_, err := h.Action(t.Context(), "web", "start", api.ActionRequest{})
	agenttest.WantError(t, err, api.CodeFailed, "no restore")
	h.Engine.With(func(e *agenttest.Engine) { e.StartErr = nil })
	for end := time.Now().Add(500 * time.Millisecond); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if h.Engine.Runs(c.ID) {
			t.Fatal("it was resumed during its back-off")
		}
	}
	h.Act("web", "start", api.ActionRequest{})
	h.WaitForState("web", cluster.Running, 0)
}

// The delay of these agents is an hour.
func TestRebootLoopBacksOff(t *testing.T) {
	t.Parallel()
	h, c := agenttest.OneHost(t)
	setRestart(h, "web", cluster.RestartNo)
	h.Engine.With(func(e *agenttest.Engine) { e.ExitReason = runtime.Rebooted })
	for range 2 { // a requested start begins anew
		for range 3 {
			starts := h.Engine.StartCount()
			h.Engine.Exit(c.ID)
			agenttest.Eventually(t, "it is started again", func() error {
				if h.Engine.StartCount() == starts || !h.Engine.Runs(c.ID) {
					return errors.New("it does not run")
				}
				return nil
			})
			h.WaitForState("web", cluster.Running, 0)
		}
		h.Engine.Exit(c.ID)
		if c = h.WaitForState("web", cluster.Failed, 0); !strings.Contains(c.Detail, "1h0m0s: it was rebooted") {
			t.Errorf("its detail is %q", c.Detail)
		}
		h.Act("web", "start", api.ActionRequest{})
	}
}
