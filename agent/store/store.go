// Package store is an agent's access to the replicated state: it reads and watches the local replica, reads from the
// leader, and commits commands. The rules of the state belong to package cluster/state, and raft to package raftstore.
//
// The one rule for callers: every write goes through Commit.
package store

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/clock"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// ReadTimeout limits a read from the leader that no user request waits for.
const ReadTimeout = 10 * time.Second

// Raft is the part of the raft node that manages leadership and membership. It cannot write to the state.
// A member's address is its name; see raftLayer.
type Raft interface {
	Bootstrap(name, address string) error
	Barrier(ctx context.Context) error
	Leader() (name, address string)
	LeaderCh() <-chan bool
	StepDown() error
	Members() []raftstore.Member
	SetMember(name, address string, voter bool) error
	Remove(name string) error
}

// Store is this host's replica and its connection to the leader. It is safe for concurrent use.
type Store struct {
	Raft  Raft
	Clock *clock.Clock

	ctx      context.Context // of the agent
	host     string
	node     *raftstore.Store
	peers    *peer.Client
	timing   config.Timing
	leading  atomic.Bool   // this host is the leader and has passed its first barrier
	admitted chan struct{} // closed by Run when the replica shows this host with its key

	limitsWaits atomic.Bool // see LimitWaitsForLeader
}

// Open starts the raft node that conf describes. It accepts raft connections from ln, and makes peers resolve host
// names from the replica. The caller must call Run or Close.
func Open(
	ctx context.Context, conf raftstore.Config, ln net.Listener, peers *peer.Client, timing config.Timing,
) (*Store, error) {
	s := &Store{ctx: ctx, host: conf.Name, peers: peers, timing: timing, admitted: make(chan struct{})}
	peers.Address = s.AddressOf
	var opened atomic.Bool // raft may write before Open returns
	s.Clock = clock.New(conf.Name, timing.WallClock, func() bool { return opened.Load() && len(s.State().Hosts()) < 2 })
	conf.Now = func() time.Time { return s.Clock.Read().Now }
	layer := &raftLayer{Listener: ln, store: s, log: conf.Log, opened: make(chan struct{})}
	conf.Layer = layer
	node, err := raftstore.Open(conf)
	if err != nil {
		return nil, fmt.Errorf("failed to open the replicated state: %w", err)
	}
	s.node = node
	opened.Store(true)
	s.Raft = node
	peers.MissingFor = node.MissingFor
	peers.Credentials.Follow(node.State)
	close(layer.opened)
	return s, nil
}

// Run blocks until ctx is done or the replica fails, and returns the failure. Key is this host's pinned key.
func (s *Store) Run(ctx context.Context, key string) error {
	// A joining host receives the whole log. Its older states may describe a former host with the same name and data.
	admission := func() <-chan struct{} {
		changed := s.Changed()
		if h := s.State().Host(s.host); h == nil || h.Key != key {
			return changed
		}
		close(s.admitted)
		return nil
	}
	for changed := admission(); ; changed = admission() {
		select {
		case <-changed:
		case <-s.node.Failed():
			return s.node.Err()
		case <-ctx.Done():
			return nil
		}
	}
}

// Guard returns the part of the raft node that judges whether its log went back.
func (s *Store) Guard() *raftstore.VoteGuard { return s.node.Guard() }

// Close stops the raft node.
func (s *Store) Close() error { return s.node.Close() }

// State returns the local replica, which may lag behind the leader.
func (s *Store) State() *state.State { return s.node.State() }

// Changed returns a channel that is closed at the next change of the replica. Call it before State.
func (s *Store) Changed() <-chan struct{} { return s.node.Changed() }

// Leader returns the name of the leader, or "" if there is none. Mine reports whether this host is the leader and
// may make decisions.
func (s *Store) Leader() (name string, mine bool) {
	if s.leading.Load() && s.node.IsLeader() {
		return s.host, true
	}
	name, _ = s.node.Leader()
	return name, false
}

// SetLeading records whether this host has passed the first barrier of its term. Only the leader loop calls it.
func (s *Store) SetLeading(leading bool) { s.leading.Store(leading) }

// Find returns the container with a CTID or name from the replica, or an error with api.CodeNotFound.
func (s *Store) Find(ctx context.Context, nameOrID string) (*cluster.Container, error) {
	if c := s.State().FindIn(rpc.CallerOf(ctx).Project, nameOrID); c != nil {
		return c, nil
	}
	return nil, rpc.NotFound("container", nameOrID, "vzcluster ls")
}

// FindHost returns a host from the replica, or an error with api.CodeNotFound.
func (s *Store) FindHost(name string) (*cluster.Host, error) {
	if h := s.State().Host(name); h != nil {
		return h, nil
	}
	return nil, rpc.NotFound("host", name, "vzcluster host ls")
}

// AddressOf returns the API address of a host, or "". It also works while the replica lags behind.
func (s *Store) AddressOf(host string) string {
	return s.peers.Book.Locate(host, s.State().Host(host)).Address
}

// MayBeMember is like IsMember, but also accepts a raft member whose record this replica has not applied yet.
func (s *Store) MayBeMember(name, key string) bool {
	if s.IsMember(name, key) {
		return true
	}
	return s.State().Host(name) == nil &&
		slices.ContainsFunc(s.node.Members(), func(m raftstore.Member) bool { return m.Name == name })
}

// IsMember reports whether a key is pinned for the named host. It also works while the replica replays or has lost its
// log.
func (s *Store) IsMember(name, key string) bool { return s.peers.Credentials.IsMember(name, key) }

// NewID returns a random ID for an operation or another record.
func NewID() string {
	raw := make([]byte, 6)
	_, _ = rand.Read(raw) // never fails
	return hex.EncodeToString(raw)
}
