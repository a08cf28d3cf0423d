package reconcile

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// The periodic scan skips a container that runs as it should, and no other one.
func TestUpToDate(t *testing.T) {
	s := state.NewState()
	apply := func(c state.Command) {
		t.Helper()
		var err error
		if s, _, err = s.Apply(c); err != nil {
			t.Fatal(err)
		}
	}
	digest := "sha256:" + strings.Repeat("a", 64)
	apply(state.InitCluster{
		Settings: cluster.Settings{
			ID: "c", Pool: "10.77.0.0/16", PoolFirst: "10.77.1.1", PoolLast: "10.77.1.9", CACert: []byte("c"),
			CAKey: []byte("k"), GossipKey: make([]byte, 32),
		},
		Host: cluster.Host{
			Name: "host1", Address: "192.0.2.1:7443", Gossip: "192.0.2.1:7946", Key: "1", State: cluster.HostActive,
			Capacity: cluster.Resources{MilliCPU: 1000, RAM: 1 << 30, Disk: 1 << 30},
		},
	})
	apply(state.PutTemplate{
		Template: cluster.Template{Name: "tiny", Digest: digest, Init: []string{"/init"}, Hosts: []string{"host1"}},
	})
	apply(state.CreateContainer{Container: cluster.Container{
		Spec:   cluster.Spec{Name: "web", Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}},
		Status: cluster.Status{Host: "host1", Digest: digest, Desired: cluster.WantRunning},
	}})
	c := s.Find("web")
	apply(state.ReportContainer{ID: c.ID, Host: c.Host, Generation: c.Generation, State: cluster.Running})
	network, err := spec.NetworkFingerprint(s, c)
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct{ watched, want bool }{{true, true}, {false, false}} {
		rc := &Reconciler{Host: c.Host, Locks: &lock.Table{}}
		rc.Applied = recordsWith(t, c.ID,
			applied.State{
				Generation: c.Generation, Epoch: c.Epoch, Limits: c.Limits, Network: network, Hosts: network,
				Hostname: c.Hostname,
			})
		if tc.watched {
			rc.exits.Store(c.ID, &exit{})
		}
		if got := rc.upToDate(s, c.ID); got != tc.want {
			t.Errorf("%+v: upToDate = %v", tc, got)
		}
	}
}

func recordsWith(t *testing.T, id int, a applied.State) *applied.Records {
	t.Helper()
	l, err := applied.Open(t.TempDir(), nil)
	if err == nil {
		err = l.Record(id, a)
	}
	if err != nil {
		t.Fatal(err)
	}
	return l
}
