package lease_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func TestContainersOfADeadHostFailOver(t *testing.T) {
	t.Parallel()
	l, _ := agenttest.NewLeaseCluster(t, 3)
	dead := l.Leader()
	plain := dead.RunWithData("plain")
	var all []agenttest.Replicated
	for _, name := range []string{"one", "two", "three"} {
		r := dead.Replicate(name, time.Second)
		r.Write(name)
		r.WantText(r.Copies(), name)
		all = append(all, r)
	}
	dead.Stop()
	for _, r := range all {
		r = r.WaitForTakeover()
		c := r.Record()
		if r.WantText(r.Images(r.Owner), c.Name); c.Detail != "failed over from "+dead.Config.Name || c.Restarted != 1 {
			t.Errorf("%s has the detail %q and %d restarts", c.Name, c.Detail, c.Restarted)
		}
	}
	dead.Start()
	for _, r := range all {
		agenttest.WaitUntil(t, "the old copy is killed", func() bool {
			if dead.Engine.Sends(r.ID) {
				t.Fatalf("the old copy of %d is not fenced", r.ID)
			}
			return !dead.Engine.Runs(r.ID)
		})
	}
	if _, leased := dead.Engine.Lease(plain.ID); leased || !dead.Engine.Sends(plain.ID) {
		t.Error("a container without a standby was fenced")
	}
}

func TestAFenceIsReversible(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewLeaseCluster(t, 3)
	r := hosts[0].Replicate("web", time.Second)
	starts := r.Owner.Engine.StartCount()
	r.Owner.Engine.BreakFences(agenttest.FenceFaults{Open: true})
	hosts[1].Stop()
	hosts[2].Stop()
	agenttest.WaitUntil(t, "it is frozen", r.Paused)
	if r.Owner.Engine.Sends(r.ID) {
		t.Error("the agent relies on the filter alone")
	}
	if c, err := r.Owner.Container(t.Context(), "web"); err != nil || c.State != cluster.Fenced {
		t.Errorf("its host shows it as %s, %v", c.State, err)
	}
	leaseIs := func(want string) func() bool {
		return func() bool {
			c, err := r.Owner.Container(t.Context(), "web")
			return err == nil && c.HA.Lease == want
		}
	}
	agenttest.WaitUntil(t, "its lease is shown as expired", leaseIs(api.LeaseExpired))
	for _, h := range hosts[1:] { // without the standby, only the quorum can grant a lease
		if h != r.Standby {
			h.Start()
		}
	}
	agenttest.WaitUntil(t, "it continues", func() bool { return !r.Paused() && r.Owner.Engine.Sends(r.ID) })
	agenttest.WaitUntil(t, "its lease is shown as held", leaseIs(api.LeaseHeld))

	agenttest.WaitUntil(t, "high availability is switched off", func() bool {
		_, err := r.Owner.Cluster.Leader().Node().Store.Commit(t.Context(),
			state.SetContainer{ID: r.ID, Values: cluster.Values{"rpo": cluster.Millis(0)}})
		return err == nil
	})
	agenttest.WaitUntil(t, "its lease is removed", func() bool {
		_, leased := r.Owner.Engine.Lease(r.ID)
		return !leased && !r.Paused()
	})
	if now := r.Owner.Engine.StartCount(); now != starts {
		t.Errorf("it was started %d more times", now-starts)
	}
}

func TestRestartedAgentsRenewWithoutALeader(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 4)
	hosts[0].WaitForThreeVoters()
	var r agenttest.Replicated
	for _, h := range hosts {
		if !hosts[0].Node().Store.State().Host(h.Config.Name).Voter {
			r = h.Replicate("web", time.Second)
		}
	}
	for _, h := range hosts {
		if h != r.Owner && h != r.Standby {
			h.Stop()
		}
	}
	for _, h := range []*agenttest.Host{r.Standby, r.Owner} {
		h.Stop()
		h.Start()
		was, _ := r.Owner.Engine.Lease(r.ID)
		agenttest.WaitUntil(t, "the lease is renewed after the restart of "+h.Config.Name, func() bool {
			now, _ := r.Owner.Engine.Lease(r.ID)
			return now > was+time.Second && !r.Paused()
		})
	}
}

// The owner and one more host are lost for good, so the standby can take over only after a recovery.
func TestFailoverAfterRecover(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewLeaseCluster(t, 3)
	r := hosts[0].Replicate("web", time.Second)
	_, err := r.Owner.Set(t.Context(), "web", api.SetRequest{"max_lag": cluster.Millis(1000)})
	agenttest.Must(t, err)
	r.Write("synced")
	r.WantText(r.Copies(), "synced")
	agenttest.Eventually(t, "the standby's replica shows it as ready", func() error {
		if c := r.Standby.Node().Store.State().Container(r.ID); c.MaxLagMS == 0 {
			return errors.New("it is behind")
		}
		return r.Standby.Node().Store.State().Container(r.ID).CheckFailover()
	})
	for _, h := range hosts {
		if h != r.Standby && h != r.Owner {
			h.Stop()
		}
	}
	r.Owner.Stop()
	agenttest.WaitUntil(t, "the survivor has no leader", func() bool {
		leader, _ := r.Standby.Node().Store.Leader()
		return leader == ""
	})
	r.Standby.WaitForHA("web", "the warning advises a recovery",
		func(h api.HA) bool { return strings.Contains(h.Warning, "vzcluster recover") })
	r.Standby.RunRecovery()
	r.Standby.WaitForHA("web", "the lag is unknown",
		func(h api.HA) bool { return strings.Contains(h.Warning, "the cluster was recovered") })
	_, err = r.Standby.Failover(t.Context(), "web", api.FailoverRequest{Force: true})
	agenttest.Must(t, err)
	r = r.WaitForTakeover()
	r.WantText(r.Images(r.Owner), "synced")

	// The former owner returns, rejoins, and becomes the standby.
	r.Standby.Start()
	r.Standby.WaitForRestart()
	agenttest.Must(t, r.Standby.Rejoin(t.Context()))
	r.Standby.WaitForRestart()
	agenttest.WaitUntil(t, "the old copy is killed", func() bool {
		if r.Standby.Engine.Sends(r.ID) {
			t.Fatal("the old copy is not fenced")
		}
		return !r.Standby.Engine.Runs(r.ID)
	})
	r.WaitFor("it has a new standby", func(c *cluster.Container) bool { return c.HA.Ready })
	r.WantText(r.Copies(), "synced")
}

func TestStaleStandbyWaitsForTheOwner(t *testing.T) {
	t.Parallel()
	r := agenttest.NewPair(t)
	h, ctx := r.Standby, t.Context()
	_, err := h.Set(ctx, "web", api.SetRequest{"max_lag": cluster.Millis(500)})
	agenttest.WantError(t, err, api.CodeUsage, "below the RPO")
	_, err = h.Set(ctx, "web", api.SetRequest{"max_lag": cluster.Millis(1000)})
	agenttest.Must(t, err)
	undo := r.Jam()
	r.Write("new")
	r.WaitFor("the standby is stale", func(c *cluster.Container) bool { return c.HA.Stale })
	images := r.Images(h)
	r.Owner.PowerOff()
	undo()
	h.WaitForHA("web", "it waits", func(ha api.HA) bool {
		return strings.Contains(ha.Warning, "waits for its owner host2") &&
			strings.Contains(ha.Warning, "failover --force web")
	})
	h.WantEvent(cluster.TypeFailoverBlocked, "more than the maximum lag of 1s")
	_, err = h.Failover(ctx, "web", api.FailoverRequest{})
	agenttest.WantError(t, err, api.CodeRefused, "maximum lag")

	c, err := h.Failover(ctx, "web", api.FailoverRequest{Force: true})
	if agenttest.Must(t, err); c.Host != "host1" || c.HA.Left.LossMS < 1000 {
		t.Errorf("it is on %s, and has left %+v", c.Host, c.HA.Left)
	}
	r.WantText(images, "old")
	h.WantEvent(cluster.TypeFailoverDone, "of writes stayed behind in an orphan on host2", "24 hours")
	h.WaitForHA("web", "the old copy is named",
		func(ha api.HA) bool { return strings.Contains(ha.OldCopy, "24 hours once it is back") })
	r.Owner.Start()
	h.WaitForHA("web", "the orphan is named",
		func(ha api.HA) bool { return strings.Contains(ha.OldCopy, "has them until") })
}

func TestOwnerThatReturnsEndsTheWait(t *testing.T) {
	t.Parallel()
	r := agenttest.NewPair(t)
	undo := r.Jam()
	r.Write("new")
	r.Owner.PowerOff()
	r.Standby.WaitForHA("web", "the takeover is blocked", func(ha api.HA) bool { return ha.Failover.Blocked != "" })
	r.Owner.Start()
	agenttest.WaitUntil(t, "it runs on its owner", func() bool { return r.Owner.Engine.Sends(r.ID) })
	undo()
	r.WantText(r.Copies(), "new")
	r.Standby.WantOrphans()
}
