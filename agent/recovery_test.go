package agent

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// restartsItself waits until the agent asks for its restart, and restarts it.
func (h *testHost) restartsItself() {
	h.t.Helper()
	select {
	case err := <-h.exited:
		if !errors.Is(err, ErrRestart) {
			h.agent = nil
			h.t.Fatalf("the agent of %s ended with %v", h.cfg.Name, err)
		}
	case <-time.After(waitTimeout):
		h.t.Fatalf("the agent of %s does not restart", h.cfg.Name)
	}
	h.agent = nil
	h.start()
}

// createOn runs a container on a host, and waits until all running agents know it.
func (l *testCluster) createOn(h *testHost, name string) api.Container {
	l.t.Helper()
	var c api.Container
	eventually(l.t, name+" is created", func() (err error) {
		c, err = h.Create(l.t.Context(), api.CreateRequest{Name: name, Template: "tiny", Host: h.cfg.Name, Limits: cluster.Limits{RAM: 64 << 20}, Start: true})
		if api.CodeOf(err) == api.CodeConflict { // an attempt with an unknown outcome has succeeded
			c, err = h.Container(l.t.Context(), name)
		}
		return err
	})
	for _, o := range l.hosts {
		if o.agent != nil && o.node() != nil {
			o.knowsRunning(name)
		}
	}
	return c
}

// knowsRunning waits until the host has a leader, and its own replica shows a container as running.
func (h *testHost) knowsRunning(name string) {
	h.t.Helper()
	eventually(h.t, h.cfg.Name+" knows "+name, func() error {
		leader, _ := h.node().store.Leader()
		if c := h.node().store.State().Find(name); c == nil || c.State != cluster.Running || leader == "" {
			return fmt.Errorf("the leader is %q, and it has %+v", leader, c)
		}
		return nil
	})
}

// backUp copies directories below the data directory of a host whose agent is stopped. Restore puts them back.
func (h *testHost) backUp(dirs ...string) (restore func()) {
	backup := h.t.TempDir()
	copyAll := func(from, to string) {
		for _, dir := range dirs {
			must(h.t, os.RemoveAll(filepath.Join(to, dir)))
			must(h.t, exec.Command("cp", "-a", filepath.Join(from, dir), to).Run())
		}
	}
	copyAll(h.cfg.DataDir, backup)
	return func() { copyAll(backup, h.cfg.DataDir) }
}

func (h *testHost) hasProblem(want string) {
	h.t.Helper()
	eventually(h.t, h.cfg.Name+" reports its problem", func() error {
		st, err := h.Status(h.t.Context())
		if err == nil && (st.Leader != "" || !strings.Contains(st.Problem, want)) {
			err = fmt.Errorf("the leader is %q, and the problem is %q", st.Leader, st.Problem)
		}
		return err
	})
}

// electNobody fails if one of the hosts sees a leader within several election timeouts.
func electNobody(t *testing.T, hosts ...*testHost) {
	t.Helper()
	for end := time.Now().Add(4 * testTick); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		for _, h := range hosts {
			if leader, _ := h.node().store.Leader(); leader != "" {
				t.Fatalf("%s follows the outdated leader %s", h.cfg.Name, leader)
			}
		}
	}
}

// recover runs a recovery on a host, and restarts its agent.
func (h *testHost) recover(keep ...string) api.RecoverPlan {
	h.t.Helper()
	p, err := h.Recover(h.t.Context(), api.RecoverRequest{DryRun: true, Keep: keep})
	must(h.t, err)
	p, err = h.Recover(h.t.Context(), api.RecoverRequest{Keep: keep, Lost: p.Lost})
	must(h.t, err)
	h.restartsItself()
	return p
}

func each(hosts []*testHost, do func(*testHost)) {
	for _, h := range hosts {
		do(h)
	}
}

func TestRecoverAndRejoin(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 3)
	ctx := t.Context()
	eventually(t, "three voters", func() error { return threeVoters(hosts[0]) })
	c1, c2 := l.createOn(hosts[0], "c1"), l.createOn(hosts[1], "c2")
	_, err := hosts[0].Recover(ctx, api.RecoverRequest{})
	wantCode(t, err, api.CodeRefused)
	wantCode(t, hosts[0].Rejoin(ctx), api.CodeConflict)

	// The lost hosts get further than the survivor.
	hosts[0].stop()
	late := l.createOn(hosts[1], "late")
	each(hosts[1:], (*testHost).stop)
	hosts[0].start()
	_, err = hosts[0].Recover(ctx, api.RecoverRequest{Lost: []string{"host2"}})
	wantCode(t, err, api.CodeConflict)
	_, err = hosts[0].Recover(ctx, api.RecoverRequest{DryRun: true, Keep: []string{"host9"}})
	wantCode(t, err, api.CodeNotFound)
	p := hosts[0].recover()
	if !slices.Equal(p.Lost, []string{"host2", "host3"}) || len(p.Containers) != 1 || p.Containers[0].Name != "c2" || p.Epoch != 1 {
		t.Errorf("the plan is %+v", p)
	}
	l.createOn(hosts[0], "new")
	if e := hosts[0].engine; !e.runs(c1.ID) || e.startCount() != 2 {
		t.Errorf("c1 did not keep running: %d starts", e.startCount())
	}

	// Two lost hosts that cannot reach the survivor are a majority of the old epoch, until they meet it.
	hosts[0].stop()
	each(hosts[1:], (*testHost).start)
	hosts[1].knowsRunning("late")
	hosts[0].start()
	each(hosts[1:], (*testHost).restartsItself)
	hosts[1].hasProblem("recover --rejoin")
	for _, id := range []int{c2.ID, late.ID} {
		st, _ := hosts[1].engine.Status(id)
		leases, _ := hosts[1].engine.fence.Leases()
		if expiry, leased := leases[id]; !st.Paused || !leased || expiry != 0 {
			t.Errorf("container %d is not fenced: %+v, leases %v", id, st, leases)
		}
	}
	_, err = hosts[1].Init(ctx, api.InitRequest{})
	wantCode(t, err, api.CodeNoQuorum)

	must(t, hosts[1].Rejoin(ctx))
	hosts[1].restartsItself()
	eventually(t, "c2 runs again, and late is an orphan", func() error {
		orphans, err := hosts[1].Orphans(ctx)
		if st, _ := hosts[1].engine.Status(c2.ID); err == nil && (!st.Running || st.Paused || len(orphans.Orphans) != 1 || orphans.Orphans[0].Name != "late") {
			err = fmt.Errorf("c2 is %+v, orphans %+v", st, orphans)
		}
		return err
	})

	// A lost host that was removed meanwhile leaves the cluster, and joins the new epoch like any other host.
	l.removeDeadHost(hosts[0], hosts[2])
	must(t, hosts[2].Rejoin(ctx))
	hosts[2].restartsItself()
	hosts[2].waitUntilLeft()
	_, err = hosts[2].Join(ctx, api.JoinRequest{Address: hosts[0].cfg.Advertise, Token: hosts[0].token(time.Hour)})
	must(t, err)
	eventually(t, "three voters", func() error { return threeVoters(hosts[2]) })
}

// Of five hosts, the two that do not vote survive. One of them is off during the recovery, or has the newer log.
func TestSurvivorsFollow(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 5)
	eventually(t, "three voters", func() error { return threeVoters(hosts[0]) })
	var voters, others []*testHost
	for _, h := range hosts {
		if l.leader().node().store.State().Host(h.cfg.Name).Voter {
			voters = append(voters, h)
		} else {
			others = append(others, h)
		}
	}
	founder, newest, off := voters[0], others[0], others[1]
	l.createOn(newest, "early") // copies the template
	kept := l.createOn(off, "kept")
	each([]*testHost{off, founder}, (*testHost).stop)
	late := l.createOn(newest, "late")
	each(slices.DeleteFunc(slices.Clone(hosts), func(h *testHost) bool { return h == newest }), (*testHost).stop)
	founder.start()
	if p := founder.recover(off.cfg.Name); p.Source != newest.cfg.Name || len(p.Lost) != 2 || len(p.Survivors) != 2 || p.Outdated {
		t.Errorf("the plan is %+v", p)
	}
	newest.restartsItself()
	off.start()
	off.restartsItself()
	l.createOn(off, "new")
	founder.knowsRunning("late")
	if !off.engine.runs(kept.ID) || !newest.engine.runs(late.ID) || off.engine.startCount() != 2 || newest.engine.startCount() != 2 {
		t.Error("the survivors' containers did not keep running")
	}
	eventually(t, "three voters", func() error { return threeVoters(founder) })
}

// Two of three voters go back. They must wait for the third, and then need no repair.
func TestTwoLogsWentBack(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"deleted", "restored", "damaged"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			l, hosts := newCluster(t, 3)
			eventually(t, "three voters", func() error { return threeVoters(hosts[0]) })
			l.createOn(hosts[0], "old")
			each(hosts[:2], (*testHost).stop)
			restore := []func(){hosts[0].backUp("raft"), hosts[1].backUp("raft")}
			each(hosts[:2], (*testHost).start)
			c := l.createOn(hosts[2], "new")
			each(hosts, (*testHost).stop)
			problem := "is not the newest one"
			for i, h := range hosts[:2] {
				switch how {
				case "deleted":
					must(t, os.RemoveAll(h.agentPathOf("raft")))
				case "restored":
					restore[i]()
				case "damaged":
					problem = "raft.db is damaged"
					must(t, os.WriteFile(h.agentPathOf("raft/raft.db"), bytes.Repeat([]byte("x"), 1<<16), 0o600))
				}
				h.start()
			}
			electNobody(t, hosts[:2]...)
			hosts[0].hasProblem(problem)
			hosts[2].start()
			each(hosts, func(h *testHost) { h.knowsRunning("new") })
			if !hosts[2].engine.runs(c.ID) {
				t.Error("the newer container was stopped")
			}
		})
	}
}

func (h *testHost) agentPathOf(name string) string { return filepath.Join(h.cfg.DataDir, name) }

// The only voter goes back together with its mark, and another host has the newer log.
func TestSoleVoterWentBack(t *testing.T) {
	t.Parallel()
	for _, seen := range []string{"at the start", "after the election"} {
		t.Run(seen, func(t *testing.T) {
			t.Parallel()
			l, hosts := newCluster(t, 2)
			l.createOn(hosts[0], "old")
			hosts[0].stop()
			restore := hosts[0].backUp("raft", "identity", "containers")
			hosts[0].start()
			var c api.Container
			for i := range 3 {
				c = l.createOn(hosts[1], fmt.Sprint("new", i))
			}
			hosts[0].stop()
			restore()
			if seen == "at the start" {
				hosts[0].start()
			} else {
				hosts[1].stop()
				hosts[0].start()
				eventually(t, "the outdated leader commits", func() error {
					_, err := hosts[0].CreateToken(t.Context(), time.Hour)
					return err
				})
				hosts[1].start()
				hosts[0].restartsItself()
			}
			hosts[0].hasProblem("vzcluster recover")
			electNobody(t, hosts[0])
			if p := hosts[0].recover(); p.Source != "host2" || len(p.Lost) != 0 || p.Outdated {
				t.Errorf("the plan is %+v", p)
			}
			hosts[1].restartsItself()
			l.createOn(hosts[1], "last")
			hosts[0].knowsRunning("new2")
			if !hosts[1].engine.runs(c.ID) {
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
			l, hosts := newCluster(t, 1)
			h := hosts[0]
			l.createOn(h, "old")
			h.stop()
			restore := h.backUp(dirs...)
			h.start()
			c := l.createOn(h, "new")
			h.stop()
			restore()
			h.start()
			electNobody(t, h)
			h.hasProblem("is not the newest one")
			if !h.engine.runs(c.ID) {
				t.Error("the newer container was stopped before the recovery")
			}
			if p := h.recover(); !p.Outdated || len(p.Containers) != 1 || p.Containers[0].ID != c.ID {
				t.Errorf("the plan is %+v", p)
			}
			eventually(t, "the newer container is an orphan", func() error {
				orphans, err := h.Orphans(t.Context())
				if err == nil && len(orphans.Orphans) != 1 {
					err = fmt.Errorf("orphans: %+v", orphans)
				}
				return err
			})
			h.stop()
			must(t, os.RemoveAll(h.agentPathOf("raft")))
			h.start()
			_, err := h.Recover(t.Context(), api.RecoverRequest{})
			wantCode(t, err, api.CodeRefused)
		})
	}
}
