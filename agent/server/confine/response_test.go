package confine

import (
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func TestContainerWithAFutureDateShowsOnlyItsOwnOperations(t *testing.T) {
	now := time.Now()
	nextYear := now.AddDate(1, 0, 0)
	create := state.CreateContainer{Container: cluster.Container{
		ID: 101, Project: "acme",
		Spec:   cluster.Spec{Name: "web", Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}},
		Status: cluster.Status{Host: "host1", Created: nextYear},
	}}
	s := state.NewState()
	for _, c := range []state.Command{
		state.InitCluster{
			Settings: cluster.Settings{
				ID: "c", Pool: "10.77.0.0/16", PoolFirst: "10.77.1.1", PoolLast: "10.77.1.9", CACert: []byte("c"),
				CAKey: []byte("k"), GossipKey: make([]byte, 32),
			},
			Host: cluster.Host{
				Name: "host1", Address: "192.0.2.1:7443", Gossip: "192.0.2.1:7946", Key: "1",
				Capacity: cluster.Resources{MilliCPU: 1000, RAM: 1 << 30, Disk: 1 << 30},
			},
		},
		state.PutTemplate{Template: cluster.Template{
			Name: "tiny", Digest: "sha256:" + strings.Repeat("a", 64), Init: []string{"/init"},
			Hosts: []string{"host1"},
		}},
		state.AddProject{Project: cluster.Project{Name: "acme", Created: nextYear}},
		create,
		state.SetDesired{ID: 101, Desired: cluster.WantDestroyed},
		state.RemoveContainer{ID: 101, Host: "host1", Generation: 1},
		create,
	} {
		var err error
		if s, _, err = s.Apply(c); err != nil {
			t.Fatalf("%T: %v", c, err)
		}
	}

	p := &policy{state: func() *state.State { return s }, caller: rpc.Caller{Project: "acme", Confined: true}}
	for _, job := range []*cluster.BackupJob{nil, {Project: "acme"}} {
		for generation, want := range map[uint64]bool{1: false, s.Container(101).Generation: true} {
			op := cluster.Operation{
				Container: 101, Generation: generation, Status: cluster.OpDone, Started: now, Backup: job,
			}
			if got := p.ownsOperation(api.Operation{Operation: op}); got != want {
				t.Errorf("generation %d, job %+v: visible is %v, want %v", generation, job, got, want)
			}
		}
	}
}
