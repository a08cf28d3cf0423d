package agent

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
	"github.com/vzcluster/vzcluster/runtime"
)

// reboot simulates a host reboot: all containers exit and run_dir is cleared.
func (h *testHost) reboot() {
	h.t.Helper()
	h.powerOff()
	h.start()
}

// waitForState waits until a container has the given state and restart count.
func (h *testHost) waitForState(name string, state cluster.ContainerState, restarted int) api.Container {
	h.t.Helper()
	var c api.Container
	eventually(h.t, name, func() (err error) {
		c, err = h.Container(h.t.Context(), name)
		if err == nil && (c.State != state || c.Restarted != restarted || h.engine.runs(c.ID) != (state == cluster.Running)) {
			err = fmt.Errorf("it is %s (%s), was restarted %d times", c.State, c.Detail, c.Restarted)
		}
		return err
	})
	return c
}

func TestHaltAndRebootFromInside(t *testing.T) {
	t.Parallel()
	h, c := oneHost(t)
	starts := h.engine.startCount()
	h.engine.set(func(e *fakeEngine) { e.exitReason = runtime.Rebooted })
	h.engine.exit(c.ID)
	eventually(t, "it is started again", func() error {
		if n := h.engine.startCount(); n != starts+1 {
			return fmt.Errorf("it was started %d times", n-starts)
		}
		return nil
	})
	h.waitForState("web", cluster.Running, 0)
	h.engine.set(func(e *fakeEngine) { e.exitReason = runtime.Halted })
	h.engine.exit(c.ID)
	if c = h.waitForState("web", cluster.Stopped, 0); c.Desired != cluster.WantStopped || c.Detail != "it was shut down from inside" {
		t.Errorf("it is wanted %s: %q", c.Desired, c.Detail)
	}
	h.engine.set(func(e *fakeEngine) { e.exitReason = "" })
	if c = h.act("web", "start", api.ActionRequest{}); c.State != cluster.Running || c.Detail != "" {
		t.Errorf("it is %s: %q", c.State, c.Detail)
	}
	h.engine.set(func(e *fakeEngine) { e.loggedExitReason = runtime.Halted }) // no agent saw it exit
	h.engine.exit(c.ID)
	if c = h.waitForState("web", cluster.Stopped, 0); c.Detail != "it was shut down from inside" {
		t.Errorf("by its last words it is %q", c.Detail)
	}
	h.engine.set(func(e *fakeEngine) { e.loggedExitReason = "" })
	h.act("web", "start", api.ActionRequest{})
	h.engine.exit(c.ID)
	if c = h.waitForState("web", cluster.Failed, 0); c.Desired != cluster.WantRunning {
		t.Errorf("without a word it is wanted %s", c.Desired)
	}
}

func TestHostBoots(t *testing.T) {
	t.Parallel()
	h, _ := oneHost(t)
	boot := func(name string, what cluster.OnBoot) {
		_, err := h.Set(t.Context(), name, api.SetRequest{OnBoot: &what})
		must(t, err)
	}
	for _, name := range []string{"never", "always", "off", "asleep", "disabled"} {
		h.create(name, 64<<20)
	}
	boot("never", cluster.BootNo)
	boot("always", cluster.BootYes)
	h.act("always", "stop", api.ActionRequest{})
	h.act("off", "stop", api.ActionRequest{})
	h.act("asleep", "suspend", api.ActionRequest{})
	boot("disabled", cluster.BootYes)
	h.act("disabled", "stop", api.ActionRequest{})
	yes := true
	_, err := h.Set(t.Context(), "disabled", api.SetRequest{Disabled: &yes})
	must(t, err)
	bad := cluster.OnBoot("maybe")
	_, err = h.Set(t.Context(), "web", api.SetRequest{OnBoot: &bad})
	wantError(t, err, api.CodeUsage, "yes, no or as-before")

	h.stop() // an agent restart is not a boot
	h.start()
	h.waitForState("always", cluster.Stopped, 0)
	h.waitForState("never", cluster.Running, 0)

	h.reboot()
	h.waitForState("web", cluster.Running, 1)
	if c := h.waitForState("never", cluster.Stopped, 0); c.Desired != cluster.WantStopped {
		t.Errorf("it is wanted %s", c.Desired)
	}
	h.waitForState("always", cluster.Running, 0)
	h.waitForState("off", cluster.Stopped, 0)
	h.waitForState("disabled", cluster.Stopped, 0)
	h.waitForState("asleep", cluster.Suspended, 0)
	boot("off", cluster.BootYes) // applies to the next boot
	h.act("web", "restart", api.ActionRequest{})
	h.waitForState("off", cluster.Stopped, 0)

	late, err := h.Create(t.Context(), batchRequest("late", 0, 64<<20))
	must(t, err)
	dir := filepath.Join(h.cfg.RunDir, "containers")
	var record struct{ Found []int }
	raw, err := os.ReadFile(filepath.Join(dir, "booted"))
	must(t, errors.Join(err, json.Unmarshal(raw, &record)))
	bootID := h.node().reconciler.Applied.BootID()
	if slices.Contains(record.Found, late.ID) {
		t.Error("what was created after the boot is as the boot has found it")
	}

	web := h.waitForState("web", cluster.Running, 1)
	h.act("late", "stop", api.ActionRequest{})
	boot("late", cluster.BootYes)
	h.stop()
	h.engine.exit(web.ID)
	must(t, os.RemoveAll(dir))
	must(t, os.Mkdir(dir, 0o700))
	must(t, os.WriteFile(filepath.Join(dir, "booted"), fmt.Appendf(nil, `{"boot":%q,"found":[%d]}`, bootID, web.ID), 0o600)) // by an agent that was killed then
	h.start()
	h.waitForState("web", cluster.Running, 2)
	h.waitForState("late", cluster.Stopped, 0)
	eventually(t, "the boot is over", func() error {
		raw, err := os.ReadFile(filepath.Join(dir, "booted"))
		if err == nil && strings.Contains(string(raw), "found") {
			err = errors.New(string(raw))
		}
		return err
	})
}

func TestHostShutsDown(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"suspend", "stop"} {
		t.Run(how, func(t *testing.T) {
			h, c := oneHost(t)
			off := h.create("off", 64<<20)
			h.act("off", "stop", api.ActionRequest{})
			done, err := h.Shutdown(t.Context(), api.ShutdownRequest{How: how})
			must(t, err)
			want := map[string]cluster.ContainerState{"suspend": cluster.Suspended, "stop": cluster.Stopped}[how]
			if now := h.waitForState("web", want, 0); done.Containers != 1 || now.Desired != cluster.WantRunning {
				t.Errorf("%d were put down, it is wanted %s", done.Containers, now.Desired)
			}
			h.reboot()
			h.waitForState("web", cluster.Running, 0)
			h.waitForState("off", cluster.Stopped, 0)
			if is, _ := h.engine.Suspension(c.ID); is != "" || h.engine.runs(off.ID) {
				t.Errorf("its memory is still %q", is)
			}
		})
	}
	h, _ := oneHost(t)
	_, err := h.Shutdown(t.Context(), api.ShutdownRequest{How: "explode"})
	wantError(t, err, api.CodeUsage, "suspend or stop")
}

// An agent with a stale replica must not thaw a container that may be a migration's leftover copy.
func TestShutdownBeforeTheReplay(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 3)
	eventually(t, "three voters", func() error { return threeVoters(hosts[0]) })
	c := hosts[0].create("web", 64<<20)
	h := hosts[slices.IndexFunc(hosts, func(h *testHost) bool { return h.cfg.Name == c.Host })]
	must(t, h.node().store.Raft.(*raftstore.Store).Snapshot())
	_, err := l.leader().Set(t.Context(), "web", api.SetRequest{RAM: new(int64(128 << 20))})
	must(t, err)
	for _, h := range hosts {
		h.stop()
	}
	h.engine.set(func(e *fakeEngine) { e.frozen = true })
	h.start()
	_, err = h.Shutdown(t.Context(), api.ShutdownRequest{How: "stop"})
	wantCode(t, err, api.CodeNoQuorum)
	if ram := h.engine.limits(c.ID).RAM; !h.engine.runs(c.ID) || ram != 128<<20 {
		t.Errorf("it was ended, or has its former limit: %d", ram)
	}
}

// Containers start in boot order, even though many start concurrently.
func TestBootOrder(t *testing.T) {
	t.Parallel()
	h, _ := oneHost(t)
	for i, name := range []string{"first", "second"} {
		h.create(name, 64<<20)
		order := 10 - i
		_, err := h.Set(t.Context(), name, api.SetRequest{BootOrder: &order})
		must(t, err)
	}
	h.engine.set(func(e *fakeEngine) { e.order = nil })
	h.reboot()
	for _, name := range []string{"web", "first", "second"} {
		h.waitForState(name, cluster.Running, 1)
	}
	var order []string
	h.engine.set(func(e *fakeEngine) { order = slices.Clone(e.order) })
	if want := []string{"first", "second", "web"}; !slices.Equal(order, want) {
		t.Errorf("they were started as %v, want %v", order, want)
	}
}
