package agent_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func TestHostLeaves(t *testing.T) {
	t.Parallel()
	for _, who := range []string{"a follower", "the leader"} {
		t.Run(who, func(t *testing.T) {
			l, hosts := agenttest.NewCluster(t, 4)
			ctx := t.Context()
			hosts[0].WaitForThreeVoters()
			for i := range 8 {
				hosts[0].Run(fmt.Sprintf("web%d", i), 64<<20)
			}
			leaving, other := l.Leader(), l.Followers()[0]
			if who == "a follower" {
				leaving, other = other, leaving
			}
			name, creds := leaving.Config.Name, leaving.Node().Peers.Credentials
			plan, err := other.Leave(ctx, name, api.PlanRequest{DryRun: true})
			agenttest.Must(t, err)
			if len(plan.Steps) != 2 || plan.ID != "" {
				t.Errorf("the plan is %+v", plan)
			}
			op, err := other.Leave(ctx, name, api.PlanRequest{})
			agenttest.Must(t, err)
			leaving.WaitUntilLeft()
			if op = other.Finished(op.ID); op.Status != cluster.OpDone || op.Error != "" {
				t.Fatalf("it is %s: %s", op.Status, op.Error)
			}
			l.WaitUntilRemoved(name)
			cs, err := other.Containers(ctx)
			agenttest.Must(t, err)
			for _, c := range cs {
				if c.Host == name || c.State != cluster.Running || c.Restarted != 0 {
					t.Errorf("%s is %s on %s, restarted %d times", c.Name, c.State, c.Host, c.Restarted)
				}
			}
			old := creds.ClientTLS(other.Config.Name, peer.ProtoHTTP)
			if code, said := remote(t, other, old, "GET", "/v1/containers", ""); code != http.StatusForbidden {
				t.Errorf("with the certificate of the host that has left: %d %s", code, said)
			}
			_, err = leaving.Join(ctx,
				api.JoinRequest{Address: other.Config.Advertise, Token: other.JoinToken(time.Hour)})
			agenttest.Must(t, err)
			agenttest.Eventually(t, "the host that is back takes a container", func() error {
				_, err := other.Create(ctx,
					api.CreateRequest{
						Spec: cluster.Spec{Name: "again", Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}},
						Host: name, Start: true,
					})
				return err
			})
		})
	}
}

func TestLeaveIsRejected(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 3)
	ctx := t.Context()
	hosts[0].WaitForThreeVoters()
	f := l.Followers()
	dead, alive := f[0], f[1]
	_, err := alive.CreateVolume(ctx, api.VolumeRequest{Name: "site", Source: "/mnt/site"})
	agenttest.Must(t, err)
	lost := api.CreateRequest{
		Spec: cluster.Spec{
			Name: "lost", Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20},
			Mounts: []cluster.Mount{{Volume: "site", Path: "/srv"}},
		}, Host: dead.Config.Name, Start: true,
	}
	c, err := hosts[0].Create(ctx, lost)
	agenttest.Must(t, err)
	_, err = alive.Leave(ctx, "none", api.PlanRequest{})
	agenttest.WantError(t, err, api.CodeNotFound)
	_, err = alive.RemoveHost(ctx, dead.Config.Name)
	agenttest.WantError(t, err, api.CodeConflict) // it is up
	_, err = alive.CreateVolume(ctx, api.VolumeRequest{Name: "own", Host: alive.Config.Name})
	agenttest.Must(t, err)
	if _, err = alive.Leave(ctx, alive.Config.Name, api.PlanRequest{}); err == nil ||
		!strings.Contains(err.Error(), "still has volume own") {
		t.Errorf("asked to let a host go with a volume that nobody takes along: %v", err)
	}
	agenttest.Must(t, alive.DeleteVolume(ctx, "own"))
	dead.Stop()
	agenttest.Eventually(t, "it is seen that it is down", func() error {
		_, err := alive.Leave(ctx, dead.Config.Name, api.PlanRequest{})
		if err == nil || !strings.Contains(err.Error(), "is down: its 1 containers cannot be migrated") {
			return fmt.Errorf("asked to let it go: %w", err)
		}
		return nil
	})
	_, err = alive.Leave(ctx, alive.Config.Name, api.PlanRequest{})
	agenttest.WantError(t, err, api.CodeConflict)
	if !strings.Contains(err.Error(), "no quorum") {
		t.Errorf("it says %v", err)
	}
	l.RemoveDeadHost(alive, dead)
	_, err = alive.Container(ctx, "lost")
	agenttest.WantError(t, err, api.CodeNotFound)
	lost.Host = alive.Config.Name
	_, err = alive.Create(ctx, lost) // the old copy keeps running and writing
	agenttest.WantError(t, err, api.CodeConflict)
	// The host returns and learns that it was removed.
	dead.Start()
	dead.WaitUntilLeft()
	if l.Host(dead.Config.Name).Engine.Runs(c.ID) {
		t.Error("the container of the removed host is still running")
	}
	_, err = alive.Create(ctx, lost)
	agenttest.Must(t, err)
}

func TestSourceIsRemovedAfterCommit(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 3)
	ctx := t.Context()
	hosts[0].WaitForThreeVoters()
	f := l.Followers()
	source, target := f[0], f[1]
	c, err := hosts[0].Create(ctx,
		api.CreateRequest{
			Spec: cluster.Spec{Name: "web", Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}},
			Host: source.Config.Name,
		})
	agenttest.Must(t, err)
	source.Stop()
	apply := func(c state.Command) {
		_, err := l.Leader().Node().Store.Commit(ctx, c)
		agenttest.Must(t, err)
	}
	apply(state.BeginMigration{Operation: cluster.Operation{
		ID: "m", Kind: cluster.OpMigrate, Container: c.ID, Generation: c.Generation, From: source.Config.Name,
		Migration: cluster.Migration{To: target.Config.Name, Mode: cluster.ModeLive}, Started: time.Now(),
	}})
	apply(state.CommitMigration{Operation: "m"})
	agenttest.Eventually(t, "it is down, and not removed", func() error {
		if _, err := target.RemoveHost(ctx, source.Config.Name); err == nil ||
			!strings.Contains(err.Error(), "has not finished taking") {
			return fmt.Errorf("failed to remove it: %w", err)
		}
		return nil
	})
	apply(state.FinishMigration{Operation: "m", At: time.Now()})
	l.RemoveDeadHost(target, source)
}

// A migration stream is attributed to the host in its certificate. Streams without a certificate, or from a removed
// host, are rejected.
func TestMigrationStreamRequiresMembership(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 3)
	hosts[0].WaitForThreeVoters()
	conf := hosts[2].Node().Peers.Credentials.ClientTLS("host1", peer.ProtoMigrate)
	takenFor := func(conf *tls.Config, want string) error {
		conn, err := tls.Dial("tcp", hosts[0].Config.Listen, conf)
		agenttest.Must(t, err)
		defer conn.Close()
		if got, _ := io.ReadAll(conn); string(got) != want {
			return fmt.Errorf("it is taken for %q, not %q", got, want)
		}
		return nil
	}
	agenttest.Must(t, takenFor(conf, "from host3"))
	nobody := conf.Clone()
	nobody.Certificates, nobody.GetClientCertificate = nil, nil
	agenttest.Must(t, takenFor(nobody, ""))
	hosts[2].Stop()
	l.RemoveDeadHost(hosts[0], hosts[2])
	agenttest.Eventually(t, "the removed host is rejected", func() error { return takenFor(conf, "") })
}
