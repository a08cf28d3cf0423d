package agent_test

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// createAndAwait runs a container on a host, and waits until all running agents know it.
func createAndAwait(l *agenttest.Cluster, h *agenttest.Host, name string) api.Container {
	l.T.Helper()
	var c api.Container
	agenttest.Eventually(l.T, name+" is created", func() (err error) {
		c, err = h.Create(l.T.Context(),
			api.CreateRequest{
				Spec: cluster.Spec{Name: name, Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}},
				Host: h.Config.Name, Start: true,
			})
		if api.CodeOf(err) == api.CodeConflict { // an attempt with an unknown outcome has succeeded
			c, err = h.Container(l.T.Context(), name)
		}
		return err
	})
	for _, o := range l.Hosts {
		if o.Agent != nil && o.Node() != nil {
			knowsRunning(o, name)
		}
	}
	return c
}

// knowsRunning waits until the host has a leader, and its own replica shows a container as running.
func knowsRunning(h *agenttest.Host, name string) {
	h.T.Helper()
	agenttest.Eventually(h.T, h.Config.Name+" knows "+name, func() error {
		leader, _ := h.Node().Store.Leader()
		if c := h.Node().Store.State().Find(name); c == nil || c.State != cluster.Running || leader == "" {
			return fmt.Errorf("the leader is %q, and it has %+v", leader, c)
		}
		return nil
	})
}

// backUp copies directories below the data directory of a host whose agent is stopped. Restore puts them back.
func backUp(h *agenttest.Host, dirs ...string) (restore func()) {
	backup := h.T.TempDir()
	copyAll := func(from, to string) {
		for _, dir := range dirs {
			agenttest.Must(h.T, os.RemoveAll(filepath.Join(to, dir)))
			agenttest.Must(h.T, exec.Command("cp", "-a", filepath.Join(from, dir), to).Run())
		}
	}
	copyAll(h.Config.DataDir, backup)
	return func() { copyAll(backup, h.Config.DataDir) }
}

func hasProblem(h *agenttest.Host, want string) {
	h.T.Helper()
	agenttest.Eventually(h.T, h.Config.Name+" reports its problem", func() error {
		st, err := h.Status(h.T.Context())
		if err == nil && (st.Leader != "" || !strings.Contains(st.Problem, want)) {
			err = fmt.Errorf("the leader is %q, and the problem is %q", st.Leader, st.Problem)
		}
		return err
	})
}

// electNobody fails if one of the hosts sees a leader within several election timeouts.
func electNobody(t *testing.T, hosts ...*agenttest.Host) {
	t.Helper()
	for end := time.Now().Add(2 * time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		for _, h := range hosts {
			if leader, _ := h.Node().Store.Leader(); leader != "" {
				t.Fatalf("%s follows the outdated leader %s", h.Config.Name, leader)
			}
		}
	}
}

func each(hosts []*agenttest.Host, do func(*agenttest.Host)) {
	for _, h := range hosts {
		do(h)
	}
}

func TestRecoverAndRejoin(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 3)
	ctx := t.Context()
	hosts[0].WaitForThreeVoters()
	c1, c2 := createAndAwait(l, hosts[0], "c1"), createAndAwait(l, hosts[1], "c2")
	_, err := hosts[0].Recover(ctx, api.RecoverRequest{})
	agenttest.WantError(t, err, api.CodeRefused)
	agenttest.WantError(t, hosts[0].Rejoin(ctx), api.CodeConflict)

	// The lost hosts get further than the survivor.
	hosts[0].Stop()
	late := createAndAwait(l, hosts[1], "late")
	each(hosts[1:], (*agenttest.Host).Stop)
	hosts[0].Start()
	_, err = hosts[0].Recover(ctx, api.RecoverRequest{Lost: []string{"host2"}})
	agenttest.WantError(t, err, api.CodeConflict)
	_, err = hosts[0].Recover(ctx, api.RecoverRequest{DryRun: true, Keep: []string{"host9"}})
	agenttest.WantError(t, err, api.CodeNotFound)
	p := hosts[0].RunRecovery()
	if !slices.Equal(p.Lost, []string{"host2", "host3"}) || len(p.Containers) != 1 || p.Containers[0].Name != "c2" ||
		p.Epoch != 1 {
		t.Errorf("the plan is %+v", p)
	}
	createAndAwait(l, hosts[0], "new")
	if e := hosts[0].Engine; !e.Runs(c1.ID) || e.StartCount() != 2 {
		t.Errorf("c1 did not keep running: %d starts", e.StartCount())
	}

	// Two lost hosts that cannot reach the survivor are a majority of the old epoch, until they meet it.
	hosts[0].Stop()
	each(hosts[1:], (*agenttest.Host).Start)
	knowsRunning(hosts[1], "late")
	hosts[0].Start()
	each(hosts[1:], (*agenttest.Host).WaitForRestart)
	hasProblem(hosts[1], "recover --rejoin")
	for _, id := range []int{c2.ID, late.ID} {
		st, _ := hosts[1].Engine.Status(id)
		if expiry, leased := hosts[1].Engine.Lease(id); !st.Paused || !leased || expiry != 0 {
			t.Errorf("container %d is not fenced: %+v, its lease ends at %v", id, st, expiry)
		}
	}
	_, err = hosts[1].Init(ctx, api.InitRequest{})
	agenttest.WantError(t, err, api.CodeNoQuorum)

	agenttest.Must(t, hosts[1].Rejoin(ctx))
	hosts[1].WaitForRestart()
	agenttest.Eventually(t, "c2 runs again, and late is an orphan", func() error {
		orphans, err := hosts[1].Orphans(ctx)
		if st, _ := hosts[1].Engine.Status(c2.ID); err == nil &&
			(!st.Running || st.Paused || len(orphans.Orphans) != 1 || orphans.Orphans[0].Name != "late") {
			err = fmt.Errorf("c2 is %+v, orphans %+v", st, orphans)
		}
		return err
	})

	// A lost host that was removed meanwhile leaves the cluster, and joins the new epoch like any other host.
	l.RemoveDeadHost(hosts[0], hosts[2])
	agenttest.Must(t, hosts[2].Rejoin(ctx))
	hosts[2].WaitForRestart()
	hosts[2].WaitUntilLeft()
	_, err = hosts[2].Join(ctx,
		api.JoinRequest{Address: hosts[0].Config.Advertise, Token: hosts[0].JoinToken(time.Hour)})
	agenttest.Must(t, err)
	hosts[2].WaitForThreeVoters()
}

// Of five hosts, the two that do not vote survive. One of them is off during the recovery, or has the newer log.
func TestSurvivorsFollow(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 5)
	hosts[0].WaitForThreeVoters()
	var voters, others []*agenttest.Host
	for _, h := range hosts {
		if l.Leader().Node().Store.State().Host(h.Config.Name).Voter {
			voters = append(voters, h)
		} else {
			others = append(others, h)
		}
	}
	founder, newest, off := voters[0], others[0], others[1]
	createAndAwait(l, newest, "early") // copies the template
	kept := createAndAwait(l, off, "kept")
	each([]*agenttest.Host{off, founder}, (*agenttest.Host).Stop)
	late := createAndAwait(l, newest, "late")
	each(slices.DeleteFunc(slices.Clone(hosts), func(h *agenttest.Host) bool { return h == newest }),
		(*agenttest.Host).Stop)
	founder.Start()
	if p := founder.RunRecovery(off.Config.Name); p.Source != newest.Config.Name || len(p.Lost) != 2 ||
		len(p.Survivors) != 2 || p.Outdated {
		t.Errorf("the plan is %+v", p)
	}
	newest.WaitForRestart()
	off.Start()
	off.WaitForRestart()
	createAndAwait(l, off, "new")
	knowsRunning(founder, "late")
	if !off.Engine.Runs(kept.ID) || !newest.Engine.Runs(late.ID) || off.Engine.StartCount() != 2 ||
		newest.Engine.StartCount() != 2 {
		t.Error("the survivors' containers did not keep running")
	}
	founder.WaitForThreeVoters()
}

// Two of three voters go back. They must wait for the third, and then need no repair.
func TestTwoLogsWentBack(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"deleted", "restored", "damaged"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			l, hosts := agenttest.NewCluster(t, 3)
			hosts[0].WaitForThreeVoters()
			createAndAwait(l, hosts[0], "old")
			each(hosts[:2], (*agenttest.Host).Stop)
			restore := []func(){backUp(hosts[0], "raft"), backUp(hosts[1], "raft")}
			each(hosts[:2], (*agenttest.Host).Start)
			c := createAndAwait(l, hosts[2], "new")
			each(hosts, (*agenttest.Host).Stop)
			problem := "is not the newest one"
			for i, h := range hosts[:2] {
				switch how {
				case "deleted":
					agenttest.Must(t, os.RemoveAll(h.DataPath("raft")))
				case "restored":
					restore[i]()
				case "damaged":
					problem = "raft.db is damaged"
					agenttest.Must(t, os.WriteFile(h.DataPath("raft/raft.db"), bytes.Repeat([]byte("x"), 1<<16), 0o600))
				}
				h.Start()
			}
			electNobody(t, hosts[:2]...)
			hasProblem(hosts[0], problem)
			hosts[2].Start()
			each(hosts, func(h *agenttest.Host) { knowsRunning(h, "new") })
			if !hosts[2].Engine.Runs(c.ID) {
				t.Error("the newer container was stopped")
			}
			agenttest.Must(t, os.RemoveAll(hosts[0].DataPath("raft-replaced")))
			hosts[0].Stop()
			hosts[0].Start()
			knowsRunning(hosts[0], "new")
		})
	}
}

// The only voter goes back together with its mark, and another host has the newer log.
func TestSoleVoterWentBack(t *testing.T) {
	t.Parallel()
	for _, seen := range []string{"at the start", "after the election"} {
		t.Run(seen, func(t *testing.T) {
			t.Parallel()
			l, hosts := agenttest.NewCluster(t, 2)
			createAndAwait(l, hosts[0], "old")
			hosts[0].Stop()
			restore := backUp(hosts[0], "raft", "identity", "containers")
			hosts[0].Start()
			var c api.Container
			for i := range 3 {
				c = createAndAwait(l, hosts[1], fmt.Sprint("new", i))
			}
			hosts[0].Stop()
			restore()
			if seen == "at the start" {
				hosts[0].Start()
			} else {
				hosts[1].Stop()
				hosts[0].Start()
				agenttest.Eventually(t, "the outdated leader commits", func() error {
					_, err := hosts[0].CreateToken(t.Context(), time.Hour)
					return err
				})
				hosts[1].Start()
				hosts[0].WaitForRestart()
			}
			hasProblem(hosts[0], "vzcluster recover")
			electNobody(t, hosts[0])
			if p := hosts[0].RunRecovery(); p.Source != "host2" || len(p.Lost) != 0 || p.Outdated {
				t.Errorf("the plan is %+v", p)
			}
			hosts[1].WaitForRestart()
			createAndAwait(l, hosts[1], "last")
			knowsRunning(hosts[0], "new2")
			if !hosts[1].Engine.Runs(c.ID) {
				t.Error("the newer container was stopped")
			}
		})
	}
}

// A single host has only its own disk as evidence: the mark, or else the ownership records.
func TestSingleHostWentBack(t *testing.T) {
	t.Parallel()
	for name, dirs := range map[string][]string{"mark": {"raft"}, "records": {"raft", "identity"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l, hosts := agenttest.NewCluster(t, 1)
			h := hosts[0]
			createAndAwait(l, h, "old")
			h.Stop()
			restore := backUp(h, dirs...)
			h.Start()
			c := createAndAwait(l, h, "new")
			h.Stop()
			restore()
			h.Start()
			electNobody(t, h)
			hasProblem(h, "is not the newest one")
			if !h.Engine.Runs(c.ID) {
				t.Error("the newer container was stopped before the recovery")
			}
			if p := h.RunRecovery(); !p.Outdated || len(p.Containers) != 1 || p.Containers[0].ID != c.ID {
				t.Errorf("the plan is %+v", p)
			}
			agenttest.Eventually(t, "the newer container is an orphan", func() error {
				orphans, err := h.Orphans(t.Context())
				if err == nil && len(orphans.Orphans) != 1 {
					err = fmt.Errorf("orphans: %+v", orphans)
				}
				return err
			})
			h.Stop()
			agenttest.Must(t, os.RemoveAll(h.DataPath("raft")))
			h.Start()
			_, err := h.Recover(t.Context(), api.RecoverRequest{})
			agenttest.WantError(t, err, api.CodeRefused)
		})
	}
}

// TestRemedyForAContainerNewerThanTheLog follows docs/recovery.md after the log has lost a migration.
func TestRemedyForAContainerNewerThanTheLog(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 2)
	ctx, h, to := t.Context(), hosts[0], hosts[1]
	c := h.RunWithData("db")
	each(hosts, (*agenttest.Host).Stop)
	restore, restoreTarget := backUp(h, "raft"), backUp(to, "raft")
	each(hosts, (*agenttest.Host).Start)
	waitUntilHealed(t, hosts)
	h.Act("db", "stop", api.ActionRequest{})
	op, err := h.Migrate(ctx, "db", api.MigrateRequest{To: "host2"})
	agenttest.Must(t, err)
	h.Finished(op.ID)
	h.Act("db", "start", api.ActionRequest{})
	for _, dir := range to.DataDirs(&c) { // the fake migration copies no files
		agenttest.Must(t, os.WriteFile(filepath.Join(dir, "mark"), []byte("moved"), 0o600))
	}

	each(hosts, (*agenttest.Host).Stop)
	restore()
	restoreTarget()
	each(hosts, (*agenttest.Host).Start)
	hasProblem(h, "is not the newest one")
	if p := h.RunRecovery(); !strings.Contains(fmt.Sprint(p.Containers), "newer than the log") {
		t.Errorf("the plan is %+v", p)
	}
	to.WaitForRestart()
	waitUntilHealed(t, hosts)

	orphan := h.WantOrphans("db", "db-data")[0]
	h.Act("db", "destroy", api.ActionRequest{Now: true})
	agenttest.Must(t, h.DeleteVolume(ctx, "db-data"))
	adoption, err := h.AdoptOrphan(ctx, orphan.Host, orphan.ID, cluster.AdoptOptions{})
	agenttest.Must(t, err)
	h.Act("db", "start", api.ActionRequest{})
	to.WantData(adoption.Container, "moved")
	_, err = h.Set(ctx, "db", api.SetRequest{"ha": true})
	agenttest.Must(t, err)
	h.WaitForHA("db", "it has a standby", func(ha api.HA) bool { return ha.Standby == "host1" })
}
