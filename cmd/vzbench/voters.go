package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
)

// nopFSM is a raft state machine that ignores all entries.
type nopFSM struct{}

func (nopFSM) Apply(*raft.Log) any { return nil }
func (nopFSM) Snapshot() (raft.FSMSnapshot, error) {
	return nil, errors.New("snapshots are not supported")
}
func (nopFSM) Restore(r io.ReadCloser) error { return r.Close() }

// bareVoters is the baseline of a durable commit: three local raft voters with the same log store as vzcluster and an
// in-memory network. It returns the commit time of each entry in ms.
func bareVoters(dir string, size, entries int) (took []float64, err error) {
	if dir, err = os.MkdirTemp(dir, "voters-"); err != nil {
		return nil, fmt.Errorf("failed to create a directory for the bare voters: %w", err)
	}
	var voters []*raft.Raft
	var conf raft.Configuration
	var networks []*raft.InmemTransport
	for i := range 3 {
		name := fmt.Sprintf("voter%d", i)
		_, network := raft.NewInmemTransport(raft.ServerAddress(name))
		log, err := raftboltdb.New(raftboltdb.Options{
			Path:        filepath.Join(dir, name),
			BoltOptions: &bbolt.Options{NoFreelistSync: true, FreelistType: bbolt.FreelistMapType},
		})
		if err != nil {
			return nil, fmt.Errorf("failed to create the log of a bare voter: %w", err)
		}
		defer log.Close()
		for _, other := range networks {
			other.Connect(network.LocalAddr(), network)
			network.Connect(other.LocalAddr(), other)
		}
		networks = append(networks, network)
		conf.Servers = append(conf.Servers, raft.Server{ID: raft.ServerID(name), Address: network.LocalAddr()})
		c := raft.DefaultConfig()
		c.LocalID = raft.ServerID(name)
		c.LogOutput = io.Discard
		voter, err := raft.NewRaft(c, nopFSM{}, log, log, raft.NewDiscardSnapshotStore(), network)
		if err != nil {
			return nil, fmt.Errorf("failed to start a bare voter: %w", err)
		}
		defer func() { _ = voter.Shutdown().Error() }()
		voters = append(voters, voter)
	}
	if err := voters[0].BootstrapCluster(conf).Error(); err != nil {
		return nil, fmt.Errorf("failed to bootstrap the bare voters: %w", err)
	}
	leader, err := waitForLeader(voters)
	if err != nil {
		return nil, err
	}
	for range entries {
		begin := time.Now()
		if err := leader.Apply(make([]byte, size), waitTimeout).Error(); err != nil {
			return nil, fmt.Errorf("failed to commit through the bare voters: %w", err)
		}
		took = append(took, ms(time.Since(begin)))
	}
	return took, nil
}

// waitForLeader waits until one of the voters is the leader.
func waitForLeader(voters []*raft.Raft) (*raft.Raft, error) {
	for end := time.Now().Add(waitTimeout); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		for _, v := range voters {
			if v.State() == raft.Leader {
				return v, nil
			}
		}
	}
	return nil, errors.New("the bare voters elected no leader")
}
