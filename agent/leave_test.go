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
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// waitUntilLeft waits until the agent exits because its host left the cluster, then restarts it.
func (h *testHost) waitUntilLeft() {
	h.t.Helper()
	select {
	case err := <-h.exited:
		if !errors.Is(err, ErrLeft) {
			h.t.Fatalf("the agent of %s ended with %v", h.cfg.Name, err)
		}
	case <-time.After(waitTimeout):
		h.t.Fatalf("the agent of %s is still running", h.cfg.Name)
	}
	h.agent = nil
	h.start()
	if s, err := h.Status(h.t.Context()); err != nil || s.Joined {
		h.t.Errorf("started again, %s is a member: %+v, %v", h.cfg.Name, s, err)
	}
	for _, path := range []string{h.agent.identityDir(), h.agentPath("raft"), h.agent.leaveMarkerPath()} {
		if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
			h.t.Errorf("%s has kept %s: %v", h.cfg.Name, path, err)
		}
	}
}

// removeDeadHost removes a host that is down from the cluster.
func (l *testCluster) removeDeadHost(by, dead *testHost) {
	l.t.Helper()
	eventually(l.t, "the dead host is removed", func() error {
		if _, err := by.RemoveHost(l.t.Context(), dead.cfg.Name); err != nil && api.CodeOf(err) != api.CodeNotFound {
			return err // on a busy machine the leader may change meanwhile
		}
		return nil
	})
	l.waitUntilRemoved(dead.cfg.Name)
}

// waitUntilRemoved waits until no part of the cluster knows a host.
func (l *testCluster) waitUntilRemoved(host string) {
	l.t.Helper()
	eventually(l.t, host+" is removed", func() error {
		m := l.leader().node()
		for _, r := range m.store.Raft.Members() {
			if r.Name == host {
				return errors.New("raft has it")
			}
		}
		switch {
		case m.peers.Gossip.Alive(host):
			return errors.New("gossip sees it")
		case m.store.State().Host(host) != nil:
			return errors.New("the state has it")
		}
		return nil
	})
}

func TestHostLeaves(t *testing.T) {
	t.Parallel()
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
			name, creds := leaving.cfg.Name, leaving.node().peers.Credentials
			plan, err := other.Leave(ctx, name, api.PlanRequest{DryRun: true})
			must(t, err)
			if len(plan.Steps) != 2 || plan.ID != "" {
				t.Errorf("the plan is %+v", plan)
			}
			op, err := other.Leave(ctx, name, api.PlanRequest{})
			must(t, err)
			leaving.waitUntilLeft()
			if op = other.finished(op.ID); op.Status != cluster.OpDone || op.Error != "" {
				t.Fatalf("it is %s: %s", op.Status, op.Error)
			}
			l.waitUntilRemoved(name)
			cs, err := other.Containers(ctx)
			must(t, err)
			for _, c := range cs {
				if c.Host == name || c.State != cluster.Running || c.Restarted != 0 {
					t.Errorf("%s is %s on %s, restarted %d times", c.Name, c.State, c.Host, c.Restarted)
				}
			}
			old := creds.ClientTLS(other.cfg.Name, peer.ProtoHTTP)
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

// A container that is migrating to a leaving host arrives and is then migrated away again.
func TestHostLeavesAfterItsMigrations(t *testing.T) {
	t.Parallel()
	l, held, release := heldMigrations(t, 1)
	stay, leaving, ctx := l.hosts[0], l.hosts[1], t.Context()
	migration, err := stay.Migrate(ctx, "web0", api.MigrateRequest{To: "host2"})
	must(t, err)
	<-held
	_, err = stay.Leave(ctx, "host2", api.PlanRequest{})
	must(t, err)
	m := l.leader().node()
	state := state.SetHostState{Name: "host2", State: cluster.HostLeaving, Settled: true}
	if _, _, err := m.store.State().Apply(state); !errors.Is(err, cluster.ErrConflict) {
		t.Errorf("the target of a migration may leave: %v", err)
	}
	close(release)
	if op := stay.finished(migration.ID); op.Status != cluster.OpDone {
		t.Errorf("the migration is %s: %s", op.Status, op.Error)
	}
	leaving.waitUntilLeft()
	l.waitUntilRemoved("host2")
	c, err := stay.Container(ctx, "web0")
	must(t, err)
	if c.Host != "host1" || c.State != cluster.Running {
		t.Errorf("web0 is %s on %s", c.State, c.Host)
	}
}

// A host is not reported as empty while a container is migrating to it.
func TestMaintenanceAwaitsMigrations(t *testing.T) {
	t.Parallel()
	l, held, release := heldMigrations(t, 1)
	h, ctx := l.hosts[0], t.Context()
	migration, err := h.Migrate(ctx, "web0", api.MigrateRequest{To: "host2"})
	must(t, err)
	<-held
	op, err := h.Maintain(ctx, api.PlanRequest{Hosts: []string{"host2"}})
	must(t, err)
	eventually(t, "host2 is cordoned", func() error {
		if s := l.leader().node().store.State().Host("host2").State; s != cluster.HostCordoned {
			return fmt.Errorf("it is %s", s)
		}
		return nil
	})
	close(release)
	h.finished(migration.ID)
	eventually(t, "the maintenance waits for the operator", func() error {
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

func TestLeaveIsRejected(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 3)
	ctx := t.Context()
	eventually(t, "three voters", func() error { return threeVoters(hosts[0]) })
	f := l.followers()
	dead, alive := f[0], f[1]
	_, err := alive.CreateVolume(ctx, api.VolumeRequest{Name: "site", Source: "/mnt/site"})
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
	_, err = alive.CreateVolume(ctx, api.VolumeRequest{Name: "own", Host: alive.cfg.Name})
	must(t, err)
	if _, err = alive.Leave(ctx, alive.cfg.Name, api.PlanRequest{}); err == nil || !strings.Contains(err.Error(), "still has volume own") {
		t.Errorf("asked to let a host go with a volume that nobody takes along: %v", err)
	}
	must(t, alive.DeleteVolume(ctx, "own"))
	dead.stop()
	eventually(t, "it is seen that it is down", func() error {
		_, err := alive.Leave(ctx, dead.cfg.Name, api.PlanRequest{})
		if err == nil || !strings.Contains(err.Error(), "is down: its 1 containers cannot be migrated") {
			return fmt.Errorf("asked to let it go: %w", err)
		}
		return nil
	})
	_, err = alive.Leave(ctx, alive.cfg.Name, api.PlanRequest{})
	wantCode(t, err, api.CodeConflict)
	if !strings.Contains(err.Error(), "no quorum") {
		t.Errorf("it says %v", err)
	}
	l.removeDeadHost(alive, dead)
	_, err = alive.Container(ctx, "lost")
	wantCode(t, err, api.CodeNotFound)
	lost.Host = alive.cfg.Name
	_, err = alive.Create(ctx, lost) // the old copy keeps running and writing
	wantCode(t, err, api.CodeConflict)
	// The host returns and learns that it was removed.
	dead.start()
	dead.waitUntilLeft()
	if l.engines[dead.cfg.Name].runs(c.ID) {
		t.Error("the container of the removed host is still running")
	}
	_, err = alive.Create(ctx, lost)
	must(t, err)
}

func TestSourceIsRemovedAfterCommit(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 3)
	ctx := t.Context()
	eventually(t, "three voters", func() error { return threeVoters(hosts[0]) })
	f := l.followers()
	source, target := f[0], f[1]
	c, err := hosts[0].Create(ctx, api.CreateRequest{Name: "web", Template: "tiny", Host: source.cfg.Name, Limits: cluster.Limits{RAM: 64 << 20}})
	must(t, err)
	source.stop()
	apply := func(c state.Command) {
		_, err := l.leader().node().store.Commit(ctx, c)
		must(t, err)
	}
	apply(state.BeginMigration{Operation: cluster.Operation{
		ID: "m", Kind: cluster.OpMigrate, Container: c.ID, Generation: c.Generation, From: source.cfg.Name, To: target.cfg.Name, Mode: cluster.ModeLive, Started: time.Now(),
	}})
	apply(state.CommitMigration{Operation: "m"})
	eventually(t, "it is down, and not removed", func() error {
		if _, err := target.RemoveHost(ctx, source.cfg.Name); err == nil || !strings.Contains(err.Error(), "has not finished taking") {
			return fmt.Errorf("failed to remove it: %w", err)
		}
		return nil
	})
	apply(state.FinishMigration{Operation: "m", At: time.Now()})
	l.removeDeadHost(target, source)
}

// A migration stream is attributed to the host in its certificate. Streams without a certificate, or from a removed
// host, are rejected.
func TestMigrationStreamRequiresMembership(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 3)
	eventually(t, "three voters", func() error { return threeVoters(hosts[0]) })
	conf := hosts[2].node().peers.Credentials.ClientTLS("host1", peer.ProtoMigrate)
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
	l.removeDeadHost(hosts[0], hosts[2])
	eventually(t, "the removed host is rejected", func() error { return takenFor(conf, "") })
}
