package reconcile_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// wakeByPacket checks that a packet resumes a sleeping container, and reaches it.
func wakeByPacket(h *agenttest.Host, c api.Container) {
	h.T.Helper()
	const packet = "udp/7 from 192.0.2.7"
	h.Engine.SendPacket(c.ID, packet)
	agenttest.WaitUntil(h.T, "the wake is reported", func() bool {
		return h.Node().Store.State().Container(c.ID).Sleep.Last.Cause == packet
	})

	if got := h.Engine.Received(c.ID); !slices.Equal(got, []string{packet}) {
		h.T.Errorf("%s has received %q, want %q", c.Name, got, packet)
	}
	h.Engine.With(func(e *agenttest.Engine) {
		if !e.Resumed {
			h.T.Errorf("%s has booted", c.Name)
		}
	})
}

func TestSleepWhenIdle(t *testing.T) {
	t.Parallel()
	h, web := agenttest.OneHost(t)
	_, err := h.Set(t.Context(), "web", api.SetRequest{"sleep_after": cluster.Millis(1000)})
	agenttest.Must(t, err)
	h.WaitForState("web", cluster.Sleeping, 0)
	wakeByPacket(h, web)
}

func TestSleepOutlivesTheAgent(t *testing.T) {
	t.Parallel()
	h, web := agenttest.OneHost(t)
	h.Act("web", "sleep", api.ActionRequest{})
	h.Stop()
	h.Start()
	h.WaitForState("web", cluster.Sleeping, 0)
	wakeByPacket(h, web)
}

// A stop resumes the container, so that its programs can shut down. A suspension keeps the saved memory.
func TestSleepEndsOnRequest(t *testing.T) {
	t.Parallel()
	h, _ := agenttest.OneHost(t)
	for action, resumes := range map[string]int{"stop": 1, "suspend": 0} {
		name := "to-" + action
		h.Run(name, 64<<20)
		h.Act(name, "sleep", api.ActionRequest{})

		before := h.Engine.StartCount()
		h.Act(name, action, api.ActionRequest{})
		if got := h.Engine.StartCount() - before; got != resumes {
			t.Errorf("%s resumed the container %d times, want %d", action, got, resumes)
		}
	}
}

func TestSleepSurvivesAFailedCheckpoint(t *testing.T) {
	t.Parallel()
	h, _ := agenttest.OneHost(t)
	h.Engine.With(func(e *agenttest.Engine) { e.UpdateErr = errors.New("the dump failed") })
	h.WantRejected("web", "sleep", api.ActionRequest{}, api.CodeRefused, "the dump failed")
	h.WaitForState("web", cluster.Running, 0)
}

// The host has the memory for only one of two containers.
func TestSleepMakesRoomForAStart(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 1)
	h := hosts[0]
	policy := cluster.NewPolicy()
	policy.SleepPercent = 10
	_, err := h.Node().Store.Commit(t.Context(), state.SetPolicy{Policy: policy})
	agenttest.Must(t, err)

	web := h.Run("web", 600<<20)
	h.Act("web", "sleep", api.ActionRequest{})
	h.Run("db", 600<<20)
	h.Act("db", "stop", api.ActionRequest{})
	wakeByPacket(h, web)
	h.WantRejected("db", "start", api.ActionRequest{}, api.CodeFailed, "no idle container")

	_, err = h.Set(t.Context(), "web", api.SetRequest{"sleep_after": cluster.Millis(3600_000)})
	agenttest.Must(t, err)
	agenttest.Eventually(t, "db starts", func() error {
		_, err := h.Action(t.Context(), "db", "start", api.ActionRequest{})
		return err
	})
	h.WaitForState("web", cluster.Sleeping, 0)
}
