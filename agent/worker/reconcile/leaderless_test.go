package reconcile_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// waitUntilCurrent waits until the replica of h has applied all that the leader has.
func waitUntilCurrent(h *agenttest.Host) {
	h.T.Helper()
	token, err := h.CreateToken(h.T.Context(), time.Hour)
	agenttest.Must(h.T, err)
	agenttest.Eventually(h.T, "the replica is current", func() error {
		if h.Node().Store.State().Token(token.ID) == nil {
			return errors.New("it is behind")
		}
		return nil
	})
}

// waitForDetail waits until a container shows a detail, and checks that it does not run.
func waitForDetail(h *agenttest.Host, c api.Container, detail string) {
	h.T.Helper()
	agenttest.Eventually(h.T, c.Name, func() error {
		var now api.Container
		err := h.Call(h.T.Context(), api.RouteContainer.With(c.ID)+"?stale=1", nil, &now)
		if h.Engine.Runs(c.ID) {
			h.T.Fatalf("%s was started", c.Name)
		}
		if err == nil && (now.State == cluster.Running || !strings.Contains(now.Detail, detail)) {
			err = fmt.Errorf("it is %s: %q", now.State, now.Detail)
		}
		return err
	})
}

func TestBootWithoutLeader(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 3)
	hosts[0].WaitForThreeVoters()
	h := hosts[2]
	web := h.RunHere("web", api.SetRequest{})
	first := h.RunHere("first", api.SetRequest{"bootorder": 9})
	always := h.RunHere("always", api.SetRequest{"onboot": cluster.BootYes, "bootorder": 5})
	never := h.RunHere("never", api.SetRequest{"onboot": cluster.BootNo})
	asleep := h.RunHere("asleep", api.SetRequest{})
	missing := h.RunHere("missing", api.SetRequest{})
	moved := h.RunHere("moved", api.SetRequest{})
	h.Act("always", "stop", api.ActionRequest{})
	h.Act("asleep", "suspend", api.ActionRequest{})
	waitUntilCurrent(h)
	for _, h := range hosts {
		h.PowerOff()
	}
	dir := filepath.Join(h.Config.ContainersDir(), strconv.Itoa(missing.ID))
	agenttest.Must(t, os.Rename(dir, dir+"-aside"))
	owners := ownership.Store{Dir: h.Config.ContainersDir()}
	record, err := owners.Record(moved.ID)
	agenttest.Must(t, err)
	record.Incoming = true
	agenttest.Must(t, owners.Write(record))
	h.Engine.With(func(e *agenttest.Engine) { e.Order = nil })

	h.Start()
	waitForDetail(h, missing, "is missing on host3")
	waitForDetail(h, moved, "ownership record does not match")
	waitForDetail(h, never, "")
	h.WaitForState("web", cluster.Running, 0)
	started := func() (order []string) {
		h.Engine.With(func(e *agenttest.Engine) { order = slices.Clone(e.Order) })
		return order
	}
	want := []string{"first", "always", "web"}
	if !slices.Equal(started(), want) || h.Engine.Runs(asleep.ID) {
		t.Fatalf("it started %v, want %v", started(), want)
	}
	agenttest.Must(t, os.Rename(dir+"-aside", dir))
	h.WaitForState("missing", cluster.Running, 0)

	h.Stop() // the next agent reports the starts
	record.Incoming = false
	agenttest.Must(t, owners.Write(record))
	for _, h := range hosts {
		h.Start()
	}
	for _, c := range []api.Container{web, first, missing, moved} {
		h.WaitForState(c.Name, cluster.Running, 1)
	}
	agenttest.Eventually(t, "always is wanted running", func() error {
		if c := h.Node().Store.State().Container(always.ID); c.Desired != cluster.WantRunning ||
			c.State != cluster.Running || !h.Node().Reconciler.Applied.Current(c) {
			return fmt.Errorf("it is %+v", c)
		}
		return nil
	})
	h.WaitForState("never", cluster.Stopped, 0)
	h.WaitForState("asleep", cluster.Suspended, 0)
	if want = append(want, "missing", "moved"); !slices.Equal(started(), want) {
		t.Errorf("in all it started %v, want %v", started(), want)
	}
}

// A host that boots without a leader believes a reachable host that knows more.
func TestBootWithoutLeaderAsksOtherHosts(t *testing.T) {
	t.Parallel()
	for _, meanwhile := range []string{"destroy", "leave --force"} {
		t.Run(meanwhile, func(t *testing.T) {
			t.Parallel()
			_, hosts := agenttest.NewCluster(t, 2)
			voter, h := hosts[0], hosts[1]
			gone, kept := h.RunHere("gone", api.SetRequest{}), h.RunHere("kept", api.SetRequest{})
			waitUntilCurrent(h)
			h.PowerOff()
			// The leader cannot reach the host, whose advertised address is wrong.
			h.Config.Listen, h.Config.Advertise = agenttest.UniqueAddress(), agenttest.UniqueAddress()
			if meanwhile == "destroy" {
				_, err := voter.Node().Store.Commit(t.Context(),
					state.SetDesired{ID: gone.ID, Desired: cluster.WantDestroyed})
				agenttest.Must(t, err)
				h.Start()
				waitForDetail(h, gone, "changed, moved or removed")
				h.WaitForState(kept.Name, cluster.Running, 0)
				return
			}
			agenttest.Eventually(t, "it is removed",
				func() error { return voter.Call(t.Context(), api.RouteHostRemove.With("host2"), nil, nil) })
			h.Cluster.RealTiming = true // so that it has not left yet when it decides
			h.Start()
			waitForDetail(h, kept, "removed from the cluster")
		})
	}
}
