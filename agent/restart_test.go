package agent

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

func (h *testHost) setRestart(name string, p cluster.RestartPolicy) {
	h.t.Helper()
	_, err := h.Set(h.t.Context(), name, api.SetRequest{Restart: &p})
	must(h.t, err)
}

func TestRestartByPolicy(t *testing.T) {
	t.Parallel()
	h, c := oneHost(t)
	h.stop()
	h.lab.restartDelay = 50 * time.Millisecond
	h.start()
	for count := 1; count <= 3; count++ {
		h.engine.exit(c.ID)
		if c = h.waitForState("web", cluster.Running, count); !strings.Contains(c.Detail, "restart policy: its init process exited") {
			t.Errorf("its detail is %q", c.Detail)
		}
	}
	h.setRestart("web", cluster.RestartNo)
	h.engine.exit(c.ID)
	h.waitForState("web", cluster.Failed, 3)
	h.setRestart("web", cluster.RestartAlways)
	h.waitForState("web", cluster.Running, 4)
	h.engine.set(func(e *fakeEngine) { e.exitReason = runtime.Halted })
	h.engine.exit(c.ID)
	h.waitForState("web", cluster.Running, 5)
	h.setRestart("web", cluster.RestartOnFailure)
	h.engine.exit(c.ID)
	h.waitForState("web", cluster.Stopped, 5)
	_, err := h.Set(t.Context(), "web", api.SetRequest{Restart: new(cluster.RestartPolicy("often"))})
	wantError(t, err, api.CodeUsage, "no, on-failure or always")
}

// The delay of these agents is an hour.
func TestCommandsDuringBackoff(t *testing.T) {
	t.Parallel()
	h, c := oneHost(t)
	crash := func() {
		t.Helper()
		h.engine.exit(c.ID)
		if c = h.waitForState("web", cluster.Failed, 0); !strings.Contains(c.Detail, "back-off of 1h0m0s") {
			t.Errorf("its detail is %q", c.Detail)
		}
	}
	crash()
	h.stop()
	h.lab.restartDelay = time.Millisecond // the stored delay still applies
	h.start()
	h.create("other", 64<<20)
	h.waitForState("web", cluster.Failed, 0)
	h.stop()
	h.lab.restartDelay = 0
	h.start()
	h.lab.leader()
	h.act("web", "start", api.ActionRequest{})
	crash()
	h.act("web", "stop", api.ActionRequest{})
	h.act("web", "start", api.ActionRequest{})
	crash()
	h.act("web", "destroy", api.ActionRequest{Now: true})
}

func TestRestartWithoutLeader(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 2)
	leader, h := hosts[0], hosts[1]
	h.stop()
	l.restartDelay = 50 * time.Millisecond
	h.start()
	c := h.createHere("web", api.SetRequest{})
	h.waitUntilCurrent()
	leader.stop()
	crash := func() {
		t.Helper()
		h.engine.exit(c.ID)
		eventually(t, "it is restarted", func() error {
			if !h.engine.runs(c.ID) {
				return errors.New("it does not run")
			}
			return nil
		})
	}
	crash()
	crash()
	h.stop()
	h.start()
	crash()
	crash()
	leader.start()
	h.waitForState("web", cluster.Running, 4)
}

// The back-off of this cluster is an hour, so only a user causes a second attempt.
func TestFailedResumeBacksOff(t *testing.T) {
	t.Parallel()
	h, c := oneHost(t)
	h.act("web", "suspend", api.ActionRequest{})
	h.engine.set(func(e *fakeEngine) { e.startErr = errors.New("no restore") })
	_, err := h.Action(t.Context(), "web", "start", api.ActionRequest{})
	wantError(t, err, api.CodeFailed, "no restore")
	h.engine.set(func(e *fakeEngine) { e.startErr = nil })
	for end := time.Now().Add(500 * time.Millisecond); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if h.engine.runs(c.ID) {
			t.Fatal("it was resumed during its back-off")
		}
	}
	h.act("web", "start", api.ActionRequest{})
	h.waitForState("web", cluster.Running, 0)
}
