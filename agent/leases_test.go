package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// newLeaseCluster returns hosts with short leases. A slow machine may then fence a container, so tests that assert the
// absence of a fence use the default instead.
func newLeaseCluster(t *testing.T, n int) (*testCluster, []*testHost) {
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}, lease: 3 * time.Second, hooksDir: t.TempDir()}
	l.grow(n)
	eventually(t, "three voters", func() error { return threeVoters(l.hosts[0]) })
	return l, l.hosts
}

// fenceOf returns the expiry of a container's lease, and whether it has one.
func (e *fakeEngine) fenceOf(id int) (expiry time.Duration, leased bool) {
	all, _ := e.fence.Leases()
	expiry, leased = all[id]
	return expiry, leased
}

func (e *fakeEngine) sends(id int) bool {
	expiry, leased := e.fenceOf(id)
	return e.runs(id) && (!leased || runtime.BootTime() < expiry)
}

func (r replicated) waitUntil(what string, cond func() bool) {
	r.t.Helper()
	eventually(r.t, what, func() error {
		if !cond() {
			return errors.New("not yet")
		}
		return nil
	})
}

func (r replicated) paused() bool {
	status, _ := r.owner.engine.Status(r.id)
	return status.Paused
}

// waitForTakeover waits until the container runs on its standby, and returns it with the hosts exchanged.
func (r replicated) waitForTakeover() replicated {
	r.t.Helper()
	r.waitUntil("it runs on the standby", func() bool { return r.standby.engine.runs(r.id) })
	if r.owner.engine.sends(r.id) {
		r.t.Errorf("container %d runs on %s while its fence on %s is open", r.id, r.standby.cfg.Name, r.owner.cfg.Name)
	}
	r.owner, r.standby = r.standby, r.owner
	r.waitFor("it is reported as running", func(c *cluster.Container) bool { return c.State == cluster.Running && c.Host == r.owner.cfg.Name })
	return r
}

func TestContainersOfADeadHostFailOver(t *testing.T) {
	t.Parallel()
	l, _ := newLeaseCluster(t, 3)
	dead := l.leader()
	plain := dead.withData("plain")
	var all []replicated
	for _, name := range []string{"one", "two", "three"} {
		r := dead.replicate(name, time.Second)
		r.write(name)
		r.wantText(r.copies(), name)
		all = append(all, r)
	}
	dead.stop()
	for _, r := range all {
		r = r.waitForTakeover()
		c := r.record()
		if r.wantText(r.images(r.owner), c.Name); c.Detail != "failed over from "+dead.cfg.Name || c.Restarted != 1 {
			t.Errorf("%s has the detail %q and %d restarts", c.Name, c.Detail, c.Restarted)
		}
	}
	dead.start()
	for _, r := range all {
		r.waitUntil("the old copy is killed", func() bool {
			if dead.engine.sends(r.id) {
				t.Fatalf("the old copy of %d is not fenced", r.id)
			}
			return !dead.engine.runs(r.id)
		})
	}
	if _, leased := dead.engine.fenceOf(plain.ID); leased || !dead.engine.sends(plain.ID) {
		t.Error("a container without a standby was fenced")
	}
}

func TestAFenceIsReversible(t *testing.T) {
	t.Parallel()
	_, hosts := newLeaseCluster(t, 3)
	r := hosts[0].replicate("web", time.Second)
	starts := r.owner.engine.startCount()
	hosts[1].stop()
	hosts[2].stop()
	r.waitUntil("it is frozen", r.paused)
	if c, err := r.owner.Container(t.Context(), "web"); err != nil || c.State != cluster.Fenced {
		t.Errorf("its host shows it as %s, %v", c.State, err)
	}
	leaseIs := func(want string) func() bool {
		return func() bool {
			c, err := r.owner.Container(t.Context(), "web")
			return err == nil && c.HA.Lease == want
		}
	}
	r.waitUntil("its lease is shown as expired", leaseIs(api.LeaseExpired))
	for _, h := range hosts[1:] { // without the standby, only the quorum can grant a lease
		if h != r.standby {
			h.start()
		}
	}
	r.waitUntil("it continues", func() bool { return !r.paused() && r.owner.engine.sends(r.id) })
	r.waitUntil("its lease is shown as held", leaseIs(api.LeaseHeld))

	r.waitUntil("high availability is switched off", func() bool {
		_, err := r.owner.lab.leader().node().store.Commit(t.Context(), state.SetContainer{ID: r.id, RPOMS: new(int64)})
		return err == nil
	})
	r.waitUntil("its lease is removed", func() bool {
		_, leased := r.owner.engine.fenceOf(r.id)
		return !leased && !r.paused()
	})
	if now := r.owner.engine.startCount(); now != starts {
		t.Errorf("it was started %d more times", now-starts)
	}
}

func TestRestartedAgentsRenewWithoutALeader(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 4)
	eventually(t, "three voters", func() error { return threeVoters(hosts[0]) })
	var r replicated
	for _, h := range hosts {
		if !hosts[0].node().store.State().Host(h.cfg.Name).Voter {
			r = h.replicate("web", time.Second)
		}
	}
	for _, h := range hosts {
		if h != r.owner && h != r.standby {
			h.stop()
		}
	}
	for _, h := range []*testHost{r.standby, r.owner} {
		h.stop()
		h.start()
		was, _ := r.owner.engine.fenceOf(r.id)
		r.waitUntil("the lease is renewed after the restart of "+h.cfg.Name, func() bool {
			now, _ := r.owner.engine.fenceOf(r.id)
			return now > was+time.Second && !r.paused()
		})
	}
}

func TestForcedFailover(t *testing.T) {
	t.Parallel()
	_, hosts := newLeaseCluster(t, 3)
	h, ctx := hosts[1], t.Context()
	h.withData("plain")
	_, err := h.Failover(ctx, "plain", api.FailoverRequest{})
	wantCode(t, err, api.CodeConflict)

	r := h.replicate("web", time.Hour)
	dir := r.copy().Dir
	must(t, errors.Join(os.Rename(dir, dir+".away"), os.WriteFile(dir, nil, 0o600)))
	if _, err = h.Failover(ctx, "web", api.FailoverRequest{}); err == nil ||
		!strings.Contains(err.Error(), "stays on "+h.cfg.Name) && !strings.Contains(err.Error(), "lost its copy") {
		t.Fatalf("a failover to a standby without a copy returned %v", err)
	}
	r.waitUntil("it continues", func() bool { return !r.paused() && h.engine.sends(r.id) })
	r.waitFor("the loss is reported", func(c *cluster.Container) bool { return c.HA.CopyLost })
	must(t, os.Remove(dir))
	r.waitFor("it has a new copy", func(c *cluster.Container) bool { return c.HA.Ready })

	r.standby = h.lab.named(r.record().HA.Standby) // it was replaced if its syncs failed for long

	r.write("the last write")
	c, err := h.Failover(ctx, "web", api.FailoverRequest{})
	if must(t, err); c.Host != r.standby.cfg.Name || c.State != cluster.Running {
		t.Fatalf("it is %s on %s", c.State, c.Host)
	}
	r = r.waitForTakeover()
	r.wantText(r.images(r.owner), "the last write")

	// A stopped container fails over only on request, also if its host is dead.
	r.waitFor("it has a new standby", func(c *cluster.Container) bool { return c.HA.Ready })
	_, err = h.Action(ctx, "web", "stop", api.ActionRequest{})
	must(t, err)
	next := r.record().HA.Standby
	r.owner.stop()
	h.lab.leader()
	if c, err = h.Failover(ctx, "web", api.FailoverRequest{}); err != nil || c.Host != next || c.State != cluster.Stopped {
		t.Errorf("it is %s on %s, want stopped on %s: %v", c.State, c.Host, next, err)
	}
}

func TestFailoverWithASharedMountWaitsForThePowerHook(t *testing.T) {
	t.Parallel()
	l, hosts := newLeaseCluster(t, 3)
	calls, works := filepath.Join(l.hooksDir, "calls"), filepath.Join(l.hooksDir, "works")
	must(t, testenv.WriteProgram(filepath.Join(l.hooksDir, "pdu"), fmt.Appendf(nil, "#!/bin/sh\necho \"$@\" >>%s\ntest -e %s\n", calls, works)))
	for _, h := range hosts {
		_, err := l.leader().node().store.Commit(t.Context(), state.SetHost{Name: h.cfg.Name, Power: &cluster.Power{Method: cluster.PowerCommand, Hook: "pdu"}})
		must(t, err)
	}
	r := l.followers()[0].replicate("web", time.Second)
	_, err := r.owner.Set(t.Context(), "web", api.SetRequest{MountAdd: []cluster.Mount{{Source: t.TempDir(), Path: "/nfs", Shared: true}}})
	must(t, err)
	_, err = r.owner.Failover(t.Context(), "web", api.FailoverRequest{})
	wantCode(t, err, api.CodeRefused)

	r.owner.stop()
	r.waitUntil("the hook has failed twice", func() bool {
		text, _ := os.ReadFile(calls)
		return strings.Count(string(text), "park "+r.owner.cfg.Name+"\n") >= 2
	})
	if r.standby.engine.runs(r.id) {
		t.Fatal("the standby took over while the owner had power")
	}
	must(t, os.WriteFile(works, nil, 0o600))
	r.waitForTakeover()
}

func TestShutdownSendsALastSync(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	r := hosts[1].replicate("web", time.Hour)
	r.write("the last write")
	_, err := r.owner.Shutdown(t.Context(), api.ShutdownRequest{How: "suspend"})
	must(t, err)
	copies := r.copies()
	r.owner.powerOff()
	r.wantText(copies, "the last write")
}

func TestShutdownReportsAFailedLastSync(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	r := hosts[0].replicate("web", time.Hour)
	r.write("the last write")
	r.standby.stop()
	_, err := r.owner.Shutdown(t.Context(), api.ShutdownRequest{How: "stop"})
	if err == nil || !strings.Contains(err.Error(), "last sync failed for web") || r.owner.engine.runs(r.id) {
		t.Fatalf("the shutdown returned %v, and the container runs: %t", err, r.owner.engine.runs(r.id))
	}
	r.standby.start()
	eventually(t, "another shutdown succeeds", func() error {
		_, err := r.owner.Shutdown(t.Context(), api.ShutdownRequest{How: "stop"})
		return err
	})
	r.wantText(r.copies(), "the last write")
}

// The owner and one more host are lost for good, so the standby can take over only after a recovery.
func TestFailoverAfterRecover(t *testing.T) {
	t.Parallel()
	_, hosts := newLeaseCluster(t, 3)
	r := hosts[0].replicate("web", time.Second)
	_, err := r.owner.Set(t.Context(), "web", api.SetRequest{MaxLagMS: new(int64(1000))})
	must(t, err)
	r.write("synced")
	r.wantText(r.copies(), "synced")
	eventually(t, "the standby's replica shows it as ready", func() error {
		if c := r.standby.node().store.State().Container(r.id); c.HA.MaxLagMS == 0 {
			return errors.New("it is behind")
		}
		return r.standby.node().store.State().Container(r.id).CheckFailover()
	})
	for _, h := range hosts {
		if h != r.standby && h != r.owner {
			h.stop()
		}
	}
	r.owner.stop()
	r.waitUntil("the survivor has no leader", func() bool {
		leader, _ := r.standby.node().store.Leader()
		return leader == ""
	})
	r.standby.waitForHA("web", "the warning advises a recovery", func(h api.HA) bool { return strings.Contains(h.Warning, "vzcluster recover") })
	r.standby.recover()
	r.standby.waitForHA("web", "the lag is unknown", func(h api.HA) bool { return strings.Contains(h.Warning, "the cluster was recovered") })
	_, err = r.standby.Failover(t.Context(), "web", api.FailoverRequest{Force: true})
	must(t, err)
	r = r.waitForTakeover()
	r.wantText(r.images(r.owner), "synced")

	// The former owner returns, rejoins, and becomes the standby.
	r.standby.start()
	r.standby.restartsItself()
	must(t, r.standby.Rejoin(t.Context()))
	r.standby.restartsItself()
	r.waitUntil("the old copy is killed", func() bool {
		if r.standby.engine.sends(r.id) {
			t.Fatal("the old copy is not fenced")
		}
		return !r.standby.engine.runs(r.id)
	})
	r.waitFor("it has a new standby", func(c *cluster.Container) bool { return c.HA.Ready })
	r.wantText(r.copies(), "synced")
}

func TestLostCopyOfADeadOwner(t *testing.T) {
	t.Parallel()
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}, lease: 3 * time.Second}
	l.grow(2)
	r := l.hosts[1].replicate("web", time.Second)
	r.write("synced")
	r.owner.act("web", "stop", api.ActionRequest{})
	must(t, r.owner.node().syncer.SyncNow(t.Context(), r.id))
	c, images, dir, st := r.record(), r.images(r.standby), r.copy().Dir, r.standby.node().store
	r.owner.stop()
	must(t, os.Rename(dir, dir+".away"))
	_, _ = st.Commit(t.Context(), state.BeginFailover{ID: r.id, Host: c.Host, Generation: c.Generation}) // the loss may be reported first
	r.waitUntil("the loss is reported", func() bool { return st.State().Container(r.id).HA.CopyLost })
	if now := st.State().Container(r.id); now.HA.Ready || now.HA.Failover.Pending() || now.History[len(now.History)-1].What != cluster.EventCopyLost {
		t.Errorf("after the loss it has %+v and the history %+v", now.HA, now.History)
	}
	must(t, st.State().CheckNoneCanFailOver(c.Host))

	must(t, os.Rename(dir+".away", dir))
	r.waitUntil("the standby is ready again", func() bool { return st.State().Container(r.id).HA.Ready })
	_, err := r.standby.Failover(t.Context(), "web", api.FailoverRequest{})
	must(t, err)
	r.wantText(images, "synced")
}

func TestFailoverFromAnOwnerWithoutItsData(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	r := hosts[1].replicate("web", time.Hour)
	r.write("synced")
	must(t, r.owner.node().syncer.SyncNow(t.Context(), r.id))
	dir := filepath.Dir(r.images(r.owner)[0])
	r.owner.stop()
	r.owner.engine.exit(r.id)
	must(t, errors.Join(os.RemoveAll(dir), os.RemoveAll(filepath.Join(r.owner.cfg.RunDir, "containers"))))
	r.owner.start()
	r = r.waitForTakeover()
	r.wantText(r.images(r.owner), "synced")
}
