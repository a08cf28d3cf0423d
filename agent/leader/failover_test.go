package leader_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestForcedFailover(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewLeaseCluster(t, 3)
	h, ctx := hosts[1], t.Context()
	h.RunWithData("plain")
	_, err := h.Failover(ctx, "plain", api.FailoverRequest{})
	agenttest.WantError(t, err, api.CodeConflict)

	r := h.Replicate("web", time.Hour)
	dir := r.Copy().Dir
	agenttest.Must(t, errors.Join(os.Rename(dir, dir+".away"), os.WriteFile(dir, nil, 0o600)))
	if _, err = h.Failover(ctx, "web", api.FailoverRequest{}); err == nil ||
		!strings.Contains(err.Error(), "stays on "+h.Config.Name) && !strings.Contains(err.Error(), "lost its copy") {
		t.Fatalf("a failover to a standby without a copy returned %v", err)
	}
	agenttest.WaitUntil(t, "it continues", func() bool { return !r.Paused() && h.Engine.Sends(r.ID) })
	r.WaitFor("the loss is reported", func(c *cluster.Container) bool { return c.HA.CopyLost })
	agenttest.Must(t, os.Remove(dir))
	r.WaitFor("it has a new copy", func(c *cluster.Container) bool { return c.HA.Ready })

	r.Standby = h.Cluster.Host(r.Record().HA.Standby) // it was replaced if its syncs failed for long

	r.Write("the last write")
	c, err := h.Failover(ctx, "web", api.FailoverRequest{})
	if agenttest.Must(t, err); c.Host != r.Standby.Config.Name || c.State != cluster.Running {
		t.Fatalf("it is %s on %s", c.State, c.Host)
	}
	r = r.WaitForTakeover()
	r.WantText(r.Images(r.Owner), "the last write")

	// A stopped container fails over only on request, also if its host is dead.
	r.WaitFor("it has a new standby", func(c *cluster.Container) bool { return c.HA.Ready })
	_, err = h.Action(ctx, "web", "stop", api.ActionRequest{})
	agenttest.Must(t, err)
	next := r.Record().HA.Standby
	r.Owner.Stop()
	h.Cluster.Leader()
	if c, err = h.Failover(ctx, "web", api.FailoverRequest{}); err != nil || c.Host != next ||
		c.State != cluster.Stopped {
		t.Errorf("it is %s on %s, want stopped on %s: %v", c.State, c.Host, next, err)
	}
}

func TestFailoverWithASharedMountWaitsForThePowerHook(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewLeaseCluster(t, 3)
	calls, works := filepath.Join(l.HooksDir, "calls"), filepath.Join(l.HooksDir, "works")
	agenttest.Must(t, testenv.WriteProgram(filepath.Join(l.HooksDir, "pdu"),
		fmt.Appendf(nil, "#!/bin/sh\necho \"$@\" >>%s\ntest -e %s\n", calls, works)))
	for _, h := range hosts {
		_, err := l.Leader().Node().Store.Commit(t.Context(),
			state.SetHost{Name: h.Config.Name, Power: &cluster.Power{Method: cluster.PowerCommand, Hook: "pdu"}})
		agenttest.Must(t, err)
	}
	r := l.Followers()[0].Replicate("web", time.Second)
	_, err := r.Owner.Set(t.Context(), "web",
		api.SetRequest{"bind": []cluster.Mount{{Source: t.TempDir(), Path: "/nfs", Shared: true}}})
	agenttest.Must(t, err)
	_, err = r.Owner.Failover(t.Context(), "web", api.FailoverRequest{})
	agenttest.WantError(t, err, api.CodeRefused)

	r.Owner.Stop()
	agenttest.WaitUntil(t, "the hook has failed twice", func() bool {
		text, _ := os.ReadFile(calls)
		return strings.Count(string(text), "park "+r.Owner.Config.Name+"\n") >= 2
	})
	if r.Standby.Engine.Runs(r.ID) {
		t.Fatal("the standby took over while the owner had power")
	}
	agenttest.Must(t, os.WriteFile(works, nil, 0o600))
	r.WaitForTakeover()
}

func TestFailoverFromAnOwnerWithoutItsData(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	r := hosts[1].Replicate("web", time.Hour)
	r.Write("synced")
	agenttest.Must(t, r.Owner.Node().Syncer.SyncNow(t.Context(), r.ID))
	dir := filepath.Dir(r.Images(r.Owner)[0])
	r.Owner.Stop()
	r.Owner.Engine.Exit(r.ID)
	agenttest.Must(t, errors.Join(os.RemoveAll(dir), os.RemoveAll(filepath.Join(r.Owner.Config.RunDir, "containers"))))
	r.Owner.Start()
	r = r.WaitForTakeover()
	r.WantText(r.Images(r.Owner), "synced")
}

func TestFailedDisk(t *testing.T) {
	t.Parallel()
	r := agenttest.NewPair(t)
	plain := r.Owner.RunWithData("plain")
	r.Write("unsynced")
	broken := r.Owner
	broken.Engine.With(func(e *agenttest.Engine) {
		e.DiskFault = runtime.DiskFault{Reason: "the host's disk is full", ReadOnly: true}
	})
	r = r.WaitForTakeover()
	r.WantText(r.Images(r.Owner), "unsynced") // the disk could still be read
	agenttest.Eventually(t, "the other container has failed", func() error {
		c, err := r.Owner.Container(t.Context(), "plain")
		if c.State != cluster.Failed || !strings.Contains(c.Detail, "failed on host2: the host's disk is full") ||
			broken.Engine.Runs(plain.ID) {
			return errors.Join(err, fmt.Errorf("it is %s: %s", c.State, c.Detail))
		}
		return nil
	})
	broken.Engine.With(func(e *agenttest.Engine) { e.DiskFault = runtime.DiskFault{} })
	r.Owner.Act("plain", "start", api.ActionRequest{})
}

func TestRemedyForAStoppedContainerWithoutItsData(t *testing.T) {
	t.Parallel()
	r := agenttest.NewPair(t)
	r.Owner.Act("web", "stop", api.ActionRequest{})
	dir, images := filepath.Dir(r.Images(r.Owner)[0]), r.Images(r.Standby)
	r.Owner.PowerOff()
	agenttest.Must(t, os.RemoveAll(dir))
	r.Owner.Start()
	r.Owner.RunHere("other", api.SetRequest{}) // the leader sees the owner again
	_, err := r.Standby.Failover(t.Context(), "web", api.FailoverRequest{})
	agenttest.Must(t, err)
	r.WantText(images, "old")
}
