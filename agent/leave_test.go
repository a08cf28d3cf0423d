package agent

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/trust"
)

// hasLeft waits until a host's agent has ended because the host is no member any more, and starts it again.
func (h *testHost) hasLeft() {
	h.t.Helper()
	select {
	case err := <-h.ended:
		if !errors.Is(err, ErrLeft) {
			h.t.Fatalf("the agent of %s ended with %v", h.cfg.Name, err)
		}
	case <-time.After(patience):
		h.t.Fatalf("the agent of %s goes on", h.cfg.Name)
	}
	h.agent = nil
	h.start()
	if s, err := h.Status(h.t.Context()); err != nil || s.Joined {
		h.t.Errorf("started again, %s is a member: %+v, %v", h.cfg.Name, s, err)
	}
	for _, path := range []string{h.agent.identityDir(), h.agentPath("raft"), h.agent.leftPath()} {
		if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
			h.t.Errorf("%s has kept %s: %v", h.cfg.Name, path, err)
		}
	}
}

// forget has a host that is down forgotten.
func (l *testCluster) forget(by, dead *testHost) {
	l.t.Helper()
	eventually(l.t, "the dead host is forgotten", func() error {
		if _, err := by.RemoveHost(l.t.Context(), dead.cfg.Name); err != nil && api.CodeOf(err) != api.CodeNotFound {
			return err // on a busy machine the leader may change meanwhile
		}
		return nil
	})
	l.isForgotten(dead.cfg.Name)
}

// isForgotten waits until no part of the cluster knows a host.
func (l *testCluster) isForgotten(host string) {
	l.t.Helper()
	eventually(l.t, host+" is forgotten", func() error {
		m := l.leader().agent.member.Load()
		for _, r := range m.store.Members() {
			if r.Name == host {
				return errors.New("raft has it")
			}
		}
		switch {
		case m.gossip.Alive(host):
			return errors.New("gossip sees it")
		case m.store.State().Host(host) != nil:
			return errors.New("the state has it")
		}
		return nil
	})
}

func TestHostLeaves(t *testing.T) {
	for _, who := range []string{"a follower", "the leader"} {
		t.Run(who, func(t *testing.T) {
			l, hosts := newCluster(t, 4)
			ctx := t.Context()
			eventually(t, "three voters", func() error { return threeVoters(hosts[0]) })
			for i := range 8 {
				hosts[0].create(fmt.Sprintf("web%d", i), 64<<20)
			}
			leaving, other := l.leader(), l.followers()[0]
			if who == "a follower" {
				leaving, other = other, leaving
			}
			name, id := leaving.cfg.Name, leaving.agent.member.Load().id
			plan, err := other.Leave(ctx, name, api.PlanRequest{DryRun: true})
			must(t, err)
			if len(plan.Steps) != 2 || plan.ID != "" {
				t.Errorf("the plan is %+v", plan)
			}
			op, err := other.Leave(ctx, name, api.PlanRequest{})
			must(t, err)
			leaving.hasLeft()
			if op = other.finished(op.ID); op.Status != cluster.OpDone || op.Error != "" {
				t.Fatalf("it is %s: %s", op.Status, op.Error)
			}
			l.isForgotten(name)
			cs, err := other.Containers(ctx)
			must(t, err)
			for _, c := range cs {
				if c.Host == name || c.State != cluster.Running || c.Restarted != 0 {
					t.Errorf("%s is %s on %s, restarted %d times", c.Name, c.State, c.Host, c.Restarted)
				}
			}
			old, err := trust.ClientTLS(id, other.cfg.Name, alpnHTTP)
			must(t, err)
			if code, said := remote(t, other, old, "GET", "/v1/containers", ""); code != http.StatusForbidden {
				t.Errorf("with the certificate of the host that has left: %d %s", code, said)
			}
			_, err = leaving.Join(ctx, api.JoinRequest{Address: other.cfg.Advertise, Token: other.token(time.Hour)})
			must(t, err)
			eventually(t, "the host that is back takes a container", func() error {
				_, err := other.Create(ctx, api.CreateRequest{Name: "again", Template: "tiny", Host: name, Limits: cluster.Limits{RAM: 64 << 20}, Start: true})
				return err
			})
		})
	}
}

// TestHostLeavesAfterItsMigrations: what is on its way to a host that leaves arrives, is moved away again, and is not lost.
func TestHostLeavesAfterItsMigrations(t *testing.T) {
	l, held, release := heldMoves(t, 1)
	stay, leaving, ctx := l.hosts[0], l.hosts[1], t.Context()
	move, err := stay.Migrate(ctx, "web0", api.MigrateRequest{To: "host2"})
	must(t, err)
	<-held
	_, err = stay.Leave(ctx, "host2", api.PlanRequest{})
	must(t, err)
	m := l.leader().agent.member.Load()
	state := cluster.SetHostState{Name: "host2", State: cluster.HostLeaving, Settled: true}
	if _, _, err := m.store.State().Apply(state); !errors.Is(err, cluster.ErrConflict) {
		t.Errorf("the target of a migration may leave: %v", err)
	}
	close(release)
	if op := stay.finished(move.ID); op.Status != cluster.OpDone {
		t.Errorf("the migration is %s: %s", op.Status, op.Error)
	}
	leaving.hasLeft()
	l.isForgotten("host2")
	c, err := stay.Container(ctx, "web0")
	must(t, err)
	if c.Host != "host1" || c.State != cluster.Running {
		t.Errorf("web0 is %s on %s", c.State, c.Host)
	}
}

// TestMaintenanceAwaitsMigrations: a host is not said to be empty while a container is on its way there.
func TestMaintenanceAwaitsMigrations(t *testing.T) {
	l, held, release := heldMoves(t, 1)
	h, ctx := l.hosts[0], t.Context()
	move, err := h.Migrate(ctx, "web0", api.MigrateRequest{To: "host2"})
	must(t, err)
	<-held
	op, err := h.Maintain(ctx, api.PlanRequest{Hosts: []string{"host2"}})
	must(t, err)
	eventually(t, "host2 is cordoned", func() error {
		if s := l.leader().agent.member.Load().store.State().Host("host2").State; s != cluster.HostCordoned {
			return fmt.Errorf("it is %s", s)
		}
		return nil
	})
	close(release)
	h.finished(move.ID)
	eventually(t, "the maintenance waits for whoever does it", func() error {
		now, err := h.Operation(ctx, op.ID, 0)
		if err == nil && now.Status != cluster.OpPaused {
			err = fmt.Errorf("it is %s: %s", now.Status, now.Error)
		}
		return err
	})
	c, err := h.Container(ctx, "web0")
	must(t, err)
	if c.Host != "host1" || c.State != cluster.Running {
		t.Errorf("web0 is %s on %s, which is maintained", c.State, c.Host)
	}
}

func TestWhoMayNotLeave(t *testing.T) {
	l, hosts := newCluster(t, 3)
	ctx := t.Context()
	eventually(t, "three voters", func() error { return threeVoters(hosts[0]) })
	f := l.followers()
	dead, alive := f[0], f[1]
	_, err := alive.AddVolume(ctx, api.Volume{Name: "site", Source: "/mnt/site"})
	must(t, err)
	lost := api.CreateRequest{
		Name: "lost", Template: "tiny", Host: dead.cfg.Name, Limits: cluster.Limits{RAM: 64 << 20}, Start: true,
		Mounts: []cluster.Mount{{Volume: "site", Path: "/srv"}},
	}
	c, err := hosts[0].Create(ctx, lost)
	must(t, err)
	_, err = alive.Leave(ctx, "none", api.PlanRequest{})
	wantCode(t, err, api.CodeNotFound)
	_, err = alive.RemoveHost(ctx, dead.cfg.Name)
	wantCode(t, err, api.CodeConflict) // it is up
	_, err = alive.AddVolume(ctx, api.Volume{Name: "own", Host: alive.cfg.Name})
	must(t, err)
	if _, err = alive.Leave(ctx, alive.cfg.Name, api.PlanRequest{}); err == nil || !strings.Contains(err.Error(), "still has volume own") {
		t.Errorf("asked to let a host go with a volume that nobody takes along: %v", err)
	}
	must(t, alive.DropVolume(ctx, "own"))
	dead.stop()
	eventually(t, "it is seen that it is down", func() error {
		_, err := alive.Leave(ctx, dead.cfg.Name, api.PlanRequest{})
		if err == nil || !strings.Contains(err.Error(), "is down: its 1 containers cannot be moved away") {
			return fmt.Errorf("asked to let it go: %w", err)
		}
		return nil
	})
	_, err = alive.Leave(ctx, alive.cfg.Name, api.PlanRequest{})
	wantCode(t, err, api.CodeConflict)
	if !strings.Contains(err.Error(), "no quorum") {
		t.Errorf("it says %v", err)
	}
	l.forget(alive, dead)
	_, err = alive.Container(ctx, "lost")
	wantCode(t, err, api.CodeNotFound)
	lost.Host = alive.cfg.Name
	_, err = alive.Create(ctx, lost) // the old one runs on, and writes
	wantCode(t, err, api.CodeConflict)
	// It comes back, and finds out.
	dead.start()
	dead.hasLeft()
	if l.engines[dead.cfg.Name].runs(c.ID) {
		t.Error("the forgotten container runs on")
	}
	_, err = alive.Create(ctx, lost)
	must(t, err)
}

func TestASourceIsForgottenWhenTheTargetHasTakenOver(t *testing.T) {
	l, hosts := newCluster(t, 3)
	ctx := t.Context()
	eventually(t, "three voters", func() error { return threeVoters(hosts[0]) })
	f := l.followers()
	source, target := f[0], f[1]
	c, err := hosts[0].Create(ctx, api.CreateRequest{Name: "web", Template: "tiny", Host: source.cfg.Name, Limits: cluster.Limits{RAM: 64 << 20}})
	must(t, err)
	source.stop()
	apply := func(c cluster.Command) {
		_, err := l.leader().agent.Apply(ctx, c)
		must(t, err)
	}
	apply(cluster.BeginMigration{Operation: cluster.Operation{
		ID: "m", Kind: cluster.OpMigrate, Container: c.ID, Generation: c.Generation, From: source.cfg.Name, To: target.cfg.Name, Mode: cluster.ModeLive, Started: time.Now(),
	}})
	apply(cluster.CommitMigration{Operation: "m"})
	eventually(t, "it is down, and not forgotten", func() error {
		if _, err := target.RemoveHost(ctx, source.cfg.Name); err == nil || !strings.Contains(err.Error(), "has not finished taking") {
			return fmt.Errorf("asked to forget it: %w", err)
		}
		return nil
	})
	apply(cluster.FinishMigration{Operation: "m", At: time.Now()})
	l.forget(target, source)
}

// A stream reaches the migration under the name of a host's certificate, and neither without one nor with that of a forgotten host.
func TestStrangersGetNoMigrationStream(t *testing.T) {
	l, hosts := newCluster(t, 3)
	eventually(t, "three voters", func() error { return threeVoters(hosts[0]) })
	conf, err := trust.ClientTLS(hosts[2].agent.member.Load().id, "host1", alpnMigrate)
	must(t, err)
	takenFor := func(conf *tls.Config, want string) error {
		conn, err := tls.Dial("tcp", hosts[0].cfg.Listen, conf)
		must(t, err)
		defer conn.Close()
		if got, _ := io.ReadAll(conn); string(got) != want {
			return fmt.Errorf("it is taken for %q, not %q", got, want)
		}
		return nil
	}
	must(t, takenFor(conf, "from host3"))
	nobody := conf.Clone()
	nobody.Certificates, nobody.GetClientCertificate = nil, nil
	must(t, takenFor(nobody, ""))
	hosts[2].stop()
	l.forget(hosts[0], hosts[2])
	eventually(t, "the forgotten host is refused", func() error { return takenFor(conf, "") })
}
