package agent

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

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func TestLastKnownStateIsServed(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 3)
	eventually(t, "three voters", func() error { return threeVoters(hosts[0]) })
	h := hosts[0]
	h.create("web", 64<<20)
	if h.Stale() {
		t.Error("a response of the leader is marked as stale")
	}
	for _, h := range hosts {
		h.stop()
	}
	h.start()
	st, err := h.Status(t.Context())
	must(t, err)
	if !st.Stale || !h.Stale() || st.Quorum || len(st.Hosts) != 3 || len(st.Containers) != 1 {
		t.Errorf("without a leader the status is %+v", st)
	}
}

// powerOff stops the agent and all containers of a host, and clears its run_dir.
func (h *testHost) powerOff() {
	h.stop()
	ids, _ := h.engine.List()
	for _, id := range ids {
		h.engine.exit(id)
	}
	must(h.t, os.RemoveAll(filepath.Join(h.cfg.RunDir, "containers")))
}

// createHere runs a container on h with the given settings, and waits until h's replica has them.
func (h *testHost) createHere(name string, set api.SetRequest) api.Container {
	h.t.Helper()
	eventually(h.t, "the leader sees "+h.cfg.Name, func() error { // a restarted agent is ready before gossip announces it
		if peers := h.lab.leader().node().services.Peers; !peers.Healthy(h.cfg.Name) {
			return errors.New("it is " + peers.Condition(h.cfg.Name))
		}
		return nil
	})
	_, err := h.Create(h.t.Context(), api.CreateRequest{Name: name, Template: "tiny", Host: h.cfg.Name, Limits: cluster.Limits{RAM: 16 << 20}, Start: true})
	must(h.t, err)
	c, err := h.Set(h.t.Context(), name, set)
	must(h.t, err)
	return c
}

// waitUntilCurrent waits until the replica of h has applied all that the leader has.
func (h *testHost) waitUntilCurrent() {
	h.t.Helper()
	token, err := h.CreateToken(h.t.Context(), time.Hour)
	must(h.t, err)
	eventually(h.t, "the replica is current", func() error {
		if h.node().store.State().Token(token.ID) == nil {
			return errors.New("it is behind")
		}
		return nil
	})
}

// waitForDetail waits until a container shows a detail, and checks that it does not run.
func (h *testHost) waitForDetail(c api.Container, detail string) {
	h.t.Helper()
	eventually(h.t, c.Name, func() error {
		var now api.Container
		err := h.Call(h.t.Context(), api.RouteContainer.With(c.ID)+"?stale=1", nil, &now)
		if h.engine.runs(c.ID) {
			h.t.Fatalf("%s was started", c.Name)
		}
		if err == nil && (now.State == cluster.Running || !strings.Contains(now.Detail, detail)) {
			err = fmt.Errorf("it is %s: %q", now.State, now.Detail)
		}
		return err
	})
}

func TestBootWithoutLeader(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 3)
	eventually(t, "three voters", func() error { return threeVoters(hosts[0]) })
	h := hosts[2]
	web := h.createHere("web", api.SetRequest{})
	first := h.createHere("first", api.SetRequest{BootOrder: new(9)})
	always := h.createHere("always", api.SetRequest{OnBoot: new(cluster.BootYes), BootOrder: new(5)})
	never := h.createHere("never", api.SetRequest{OnBoot: new(cluster.BootNo)})
	asleep := h.createHere("asleep", api.SetRequest{})
	missing := h.createHere("missing", api.SetRequest{})
	moved := h.createHere("moved", api.SetRequest{})
	h.act("always", "stop", api.ActionRequest{})
	h.act("asleep", "suspend", api.ActionRequest{})
	h.waitUntilCurrent()
	for _, h := range hosts {
		h.powerOff()
	}
	dir := filepath.Join(h.cfg.ContainersDir(), strconv.Itoa(missing.ID))
	must(t, os.Rename(dir, dir+"-aside"))
	owners := ownership.Store{Dir: h.cfg.ContainersDir()}
	record, err := owners.Record(moved.ID)
	must(t, err)
	record.Incoming = true
	must(t, owners.Write(record))
	h.engine.set(func(e *fakeEngine) { e.order = nil })

	h.start()
	h.waitForDetail(missing, "is missing on host3")
	h.waitForDetail(moved, "ownership record does not match")
	h.waitForDetail(never, "")
	h.waitForState("web", cluster.Running, 0)
	started := func() (order []string) {
		h.engine.set(func(e *fakeEngine) { order = slices.Clone(e.order) })
		return order
	}
	want := []string{"first", "always", "web"}
	if !slices.Equal(started(), want) || h.engine.runs(asleep.ID) {
		t.Fatalf("it started %v, want %v", started(), want)
	}
	must(t, os.Rename(dir+"-aside", dir))
	h.waitForState("missing", cluster.Running, 0)

	h.stop() // the next agent reports the starts
	record.Incoming = false
	must(t, owners.Write(record))
	for _, h := range hosts {
		h.start()
	}
	for _, c := range []api.Container{web, first, missing, moved} {
		h.waitForState(c.Name, cluster.Running, 1)
	}
	eventually(t, "always is wanted running", func() error {
		if c := h.node().store.State().Container(always.ID); c.Desired != cluster.WantRunning || c.State != cluster.Running || !h.node().reconciler.Applied.Current(c) {
			return fmt.Errorf("it is %+v", c)
		}
		return nil
	})
	h.waitForState("never", cluster.Stopped, 0)
	h.waitForState("asleep", cluster.Suspended, 0)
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
			_, hosts := newCluster(t, 2)
			voter, h := hosts[0], hosts[1]
			gone, kept := h.createHere("gone", api.SetRequest{}), h.createHere("kept", api.SetRequest{})
			h.waitUntilCurrent()
			h.powerOff()
			// The leader cannot reach the host, whose advertised address is wrong.
			h.cfg.Listen, h.cfg.Advertise = uniqueAddress(), uniqueAddress()
			if meanwhile == "destroy" {
				_, err := voter.node().store.Commit(t.Context(), state.SetDesired{ID: gone.ID, Desired: cluster.WantDestroyed})
				must(t, err)
				h.start()
				h.waitForDetail(gone, "changed, moved or removed")
				h.waitForState(kept.Name, cluster.Running, 0)
				return
			}
			eventually(t, "it is removed", func() error { return voter.Call(t.Context(), api.RouteHostRemove.With("host2"), nil, nil) })
			h.lab.realTiming = true // so that it has not left yet when it decides
			h.start()
			h.waitForDetail(kept, "removed from the cluster")
		})
	}
}
