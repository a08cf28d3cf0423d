package reconcile_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// reboot simulates a host reboot: all containers exit and run_dir is cleared.
func reboot(h *agenttest.Host) {
	h.T.Helper()
	h.PowerOff()
	h.Start()
}

func TestHaltAndRebootFromInside(t *testing.T) {
	t.Parallel()
	h, c := agenttest.OneHost(t)
	starts := h.Engine.StartCount()
	h.Engine.With(func(e *agenttest.Engine) { e.ExitReason = runtime.Rebooted })
	h.Engine.Exit(c.ID)
	agenttest.Eventually(t, "it is started again", func() error {
		if n := h.Engine.StartCount(); n != starts+1 {
			return fmt.Errorf("it was started %d times", n-starts)
		}
		return nil
	})
	h.WaitForState("web", cluster.Running, 0)
	h.Engine.With(func(e *agenttest.Engine) { e.ExitReason = runtime.Halted })
	h.Engine.Exit(c.ID)
	if c = h.WaitForState("web", cluster.Stopped, 0); c.Desired != cluster.WantStopped ||
		c.Detail != "it was shut down from inside" {
		t.Errorf("it is wanted %s: %q", c.Desired, c.Detail)
	}
	h.Engine.With(func(e *agenttest.Engine) { e.ExitReason = "" })
	if c = h.Act("web", "start", api.ActionRequest{}); c.State != cluster.Running || c.Detail != "" {
		t.Errorf("it is %s: %q", c.State, c.Detail)
	}
	h.Engine.With(func(e *agenttest.Engine) { e.LoggedExitReason = runtime.Halted }) // no agent saw it exit
	h.Engine.Exit(c.ID)
	if c = h.WaitForState("web", cluster.Stopped, 0); c.Detail != "it was shut down from inside" {
		t.Errorf("by its last words it is %q", c.Detail)
	}
	h.Engine.With(func(e *agenttest.Engine) { e.LoggedExitReason = "" })
	h.Act("web", "start", api.ActionRequest{})
	h.Engine.Exit(c.ID)
	if c = h.WaitForState("web", cluster.Failed, 0); c.Desired != cluster.WantRunning {
		t.Errorf("without a word it is wanted %s", c.Desired)
	}
}

func TestHostBoots(t *testing.T) {
	t.Parallel()
	h, _ := agenttest.OneHost(t)
	boot := func(name string, what cluster.OnBoot) {
		_, err := h.Set(t.Context(), name, api.SetRequest{"onboot": what})
		agenttest.Must(t, err)
	}
	for _, name := range []string{"never", "always", "off", "asleep", "disabled"} {
		h.Run(name, 64<<20)
	}
	boot("never", cluster.BootNo)
	boot("always", cluster.BootYes)
	h.Act("always", "stop", api.ActionRequest{})
	h.Act("off", "stop", api.ActionRequest{})
	h.Act("asleep", "suspend", api.ActionRequest{})
	boot("disabled", cluster.BootYes)
	h.Act("disabled", "stop", api.ActionRequest{})
	yes := true
	_, err := h.Set(t.Context(), "disabled", api.SetRequest{"disabled": yes})
	agenttest.Must(t, err)
	bad := cluster.OnBoot("maybe")
	_, err = h.Set(t.Context(), "web", api.SetRequest{"onboot": bad})
	agenttest.WantError(t, err, api.CodeUsage, "yes, no or as-before")

	h.Stop() // an agent restart is not a boot
	h.Start()
	h.WaitForState("always", cluster.Stopped, 0)
	h.WaitForState("never", cluster.Running, 0)

	reboot(h)
	h.WaitForState("web", cluster.Running, 1)
	if c := h.WaitForState("never", cluster.Stopped, 0); c.Desired != cluster.WantStopped {
		t.Errorf("it is wanted %s", c.Desired)
	}
	h.WaitForState("always", cluster.Running, 0)
	h.WaitForState("off", cluster.Stopped, 0)
	h.WaitForState("disabled", cluster.Stopped, 0)
	h.WaitForState("asleep", cluster.Suspended, 0)
	boot("off", cluster.BootYes) // applies to the next boot
	h.Act("web", "restart", api.ActionRequest{})
	h.WaitForState("off", cluster.Stopped, 0)

	late, err := h.Create(t.Context(), agenttest.Request("late", 0, 64<<20))
	agenttest.Must(t, err)
	dir := filepath.Join(h.Config.RunDir, "containers")
	var record struct{ Found []int }
	raw, err := os.ReadFile(filepath.Join(dir, "booted"))
	agenttest.Must(t, errors.Join(err, json.Unmarshal(raw, &record)))
	bootID := h.Node().Reconciler.Applied.BootID()
	if slices.Contains(record.Found, late.ID) {
		t.Error("what was created after the boot is as the boot has found it")
	}

	web := h.WaitForState("web", cluster.Running, 1)
	h.Act("late", "stop", api.ActionRequest{})
	boot("late", cluster.BootYes)
	h.Stop()
	h.Engine.Exit(web.ID)
	agenttest.Must(t, os.RemoveAll(dir))
	agenttest.Must(t, os.Mkdir(dir, 0o700))
	// By an agent that was killed then.
	agenttest.Must(t, os.WriteFile(filepath.Join(dir, "booted"),
		fmt.Appendf(nil, `{"boot":%q,"found":[%d]}`, bootID, web.ID), 0o600))
	h.Start()
	h.WaitForState("web", cluster.Running, 2)
	h.WaitForState("late", cluster.Stopped, 0)
	agenttest.Eventually(t, "the boot is over", func() error {
		raw, err := os.ReadFile(filepath.Join(dir, "booted"))
		if err == nil && strings.Contains(string(raw), "found") {
			err = errors.New(string(raw))
		}
		return err
	})
}

func TestOnBootAppliesAfterAnOperation(t *testing.T) {
	t.Parallel()
	for onBoot, want := range map[cluster.OnBoot]cluster.ContainerState{
		cluster.BootYes: cluster.Running, cluster.BootNo: cluster.Stopped,
	} {
		t.Run(string(onBoot), func(t *testing.T) {
			t.Parallel()
			h, c := agenttest.OneHost(t)
			_, err := h.Set(t.Context(), "web", api.SetRequest{"onboot": onBoot})
			agenttest.Must(t, err)
			if want == cluster.Running {
				h.Act("web", "stop", api.ActionRequest{})
			}
			h.Node().Reconciler.Locks.ShutDown() // the task must not begin before the boot
			_, err = h.Node().Store.Commit(t.Context(), state.BeginTask{Operation: cluster.Operation{
				ID: "task", Kind: cluster.OpSnapshot, Container: c.ID, From: c.Host, Generation: c.Generation,
				Task: &cluster.Task{Snapshot: "one"},
			}})
			agenttest.Must(t, err)
			reboot(h)
			h.Finished("task")
			h.WaitForState("web", want, 0)
		})
	}
}

func TestHostShutsDown(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"suspend", "stop"} {
		t.Run(how, func(t *testing.T) {
			h, c := agenttest.OneHost(t)
			off := h.Run("off", 64<<20)
			h.Act("off", "stop", api.ActionRequest{})
			done, err := h.Shutdown(t.Context(), api.ShutdownRequest{How: how})
			agenttest.Must(t, err)
			want := map[string]cluster.ContainerState{"suspend": cluster.Suspended, "stop": cluster.Stopped}[how]
			if now := h.WaitForState("web", want, 0); done.Containers != 1 || now.Desired != cluster.WantRunning {
				t.Errorf("%d were put down, it is wanted %s", done.Containers, now.Desired)
			}
			reboot(h)
			h.WaitForState("web", cluster.Running, 0)
			h.WaitForState("off", cluster.Stopped, 0)
			if is, _ := h.Engine.Suspension(c.ID); is != "" || h.Engine.Runs(off.ID) {
				t.Errorf("its memory is still %q", is)
			}
		})
	}
	h, _ := agenttest.OneHost(t)
	_, err := h.Shutdown(t.Context(), api.ShutdownRequest{How: "explode"})
	agenttest.WantError(t, err, api.CodeUsage, "suspend or stop")
}

// An agent with a stale replica must not thaw a container that may be a migration's leftover copy.
func TestShutdownBeforeTheReplay(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 3)
	hosts[0].WaitForThreeVoters()
	c := hosts[0].Run("web", 64<<20)
	h := hosts[slices.IndexFunc(hosts, func(h *agenttest.Host) bool { return h.Config.Name == c.Host })]
	agenttest.Must(t, h.Node().Store.Raft.(*raftstore.Store).Snapshot())
	_, err := l.Leader().Set(t.Context(), "web", api.SetRequest{"ram": 128 << 20})
	agenttest.Must(t, err)
	for _, h := range hosts {
		h.Stop()
	}
	h.Engine.With(func(e *agenttest.Engine) { e.Frozen = true })
	h.Start()
	_, err = h.Shutdown(t.Context(), api.ShutdownRequest{How: "stop"})
	agenttest.WantError(t, err, api.CodeNoQuorum)
	if ram := h.Engine.Limits(c.ID).RAM; !h.Engine.Runs(c.ID) || ram != 128<<20 {
		t.Errorf("it was ended, or has its former limit: %d", ram)
	}
}

// Containers start in boot order, even though many start concurrently.
func TestBootOrder(t *testing.T) {
	t.Parallel()
	h, _ := agenttest.OneHost(t)
	for i, name := range []string{"first", "second"} {
		h.Run(name, 64<<20)
		order := 10 - i
		_, err := h.Set(t.Context(), name, api.SetRequest{"bootorder": order})
		agenttest.Must(t, err)
	}
	h.Engine.With(func(e *agenttest.Engine) { e.Order = nil })
	reboot(h)
	for _, name := range []string{"web", "first", "second"} {
		h.WaitForState(name, cluster.Running, 1)
	}
	var order []string
	h.Engine.With(func(e *agenttest.Engine) { order = slices.Clone(e.Order) })
	if want := []string{"first", "second", "web"}; !slices.Equal(order, want) {
		t.Errorf("they were started as %v, want %v", order, want)
	}
}
