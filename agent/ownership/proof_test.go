package ownership

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// standbyCluster is a Cluster whose standbys answer with a function.
type standbyCluster struct {
	Cluster
	state  *state.State
	answer func() []cluster.Stamp
}

func (s standbyCluster) State() *state.State { return s.state }

func (s standbyCluster) StandbyCopy(context.Context, *cluster.Container) ([]cluster.Stamp, error) {
	return s.answer(), nil
}

func TestOwnSyncDoesNotOutdateTheDisks(t *testing.T) {
	s, _, err := state.NewState().Apply(state.InitCluster{
		Settings: cluster.Settings{ID: "c", Pool: "10.77.0.0/16", PoolFirst: "10.77.1.1", PoolLast: "10.77.1.9"},
		Host: cluster.Host{
			Name: "a", Address: "a:7443", Gossip: "a:7946", Key: "5e", State: cluster.HostActive,
			Capacity: cluster.Resources{MilliCPU: 1000, RAM: 1 << 30, Disk: 1 << 30},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	c := &cluster.Container{ID: 101}
	c.HA.Standby, c.HA.Ready = "b", true
	for _, synced := range []bool{true, false} {
		g := &Guard{Host: "a", Store: Store{Dir: t.TempDir()}, Marks: noMarks{}, Log: slog.New(slog.DiscardHandler)}
		disk := s.ContainerStamp(c)
		disk.Version = disk.Version.Branch(1)
		if err := errors.Join(os.MkdirAll(g.Store.containerDir(c.ID), 0o700), g.Store.setVersion(disk)); err != nil {
			t.Fatal(err)
		}
		g.Cluster = standbyCluster{state: s, answer: func() []cluster.Stamp {
			if disk.Version = disk.Version.Next(); synced { // the newer copy came from this disk during the question
				_ = g.Store.setVersion(disk)
			}
			return []cluster.Stamp{disk}
		}}
		if err := g.open(t.Context(), c); errors.As(err, new(*OutdatedError)) == synced {
			t.Errorf("with a sync of its own: %t: got %v", synced, err)
		}
	}
}

// noMarks finds every image intact.
type noMarks struct{}

func (noMarks) MarkImage(string) error                        { return nil }
func (noMarks) VerifyImage(string) (runtime.Integrity, error) { return runtime.Intact, nil }
