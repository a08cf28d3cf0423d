// Package raftstore replicates the cluster State with hashicorp/raft. It stores the log and votes in bbolt, and
// snapshots in files.
//
// It owns consensus and durability. Package cluster/state defines what commands do, and the agent decides who may send
// them.
//
// The one rule for callers: after ErrUnknownOutcome a command may or may not be committed; call Barrier and read the
// state before assuming either.
package raftstore

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Errors for requests that raft did not complete.
var (
	// ErrNotLeader means that nothing changed; send the request to the leader.
	ErrNotLeader = errors.New("this host is not the leader")
	// ErrUnknownOutcome means that the command may be committed, now or later.
	ErrUnknownOutcome = errors.New("it is not known whether the change was committed")
	// ErrStopped means that this replica has stopped; see Store.Err.
	ErrStopped = errors.New("the replica of this host has stopped")
)

// maxCommand limits a log entry, in bytes. The largest allowed batch of containers fits.
const maxCommand = 4 << 20

// maxPool is the number of idle connections that are kept to each replica.
const maxPool = 3

// Config configures a replica. Zero durations and counts select the defaults.
type Config struct {
	Dir     string // created if missing
	Name    string // of this host, its identity in raft
	Address string // of this host, as the others dial it
	Layer   raft.StreamLayer
	Log     *slog.Logger
	Level   cluster.Level // the replica stops if the cluster uses a higher one; cluster.CurrentLevel

	MarkFile  string              // holds the Mark; it must be outside of Dir. Empty: the mark is not stored
	Start     cluster.LogPosition // of the cluster epoch; no older log can win an election
	HoldVotes bool                // the replica neither votes nor campaigns until VoteGuard.AllowVotes

	HeartbeatTimeout time.Duration // a follower without contact for this long starts an election; 1.2 s
	ElectionTimeout  time.Duration // a failed election is repeated after one to two times this; 1.2 s
	LeaderLease      time.Duration // a leader without a quorum for this long steps down; HeartbeatTimeout
	StallTimeout     time.Duration // a write that takes longer counts as a stalled disk; 5 s
	CallTimeout      time.Duration // of calls to other replicas, and of calls to Store without a deadline; 10 s

	Now      func() time.Time // the time of the entries that this replica appends as the leader; nil: the wall clock
	HasSpace func() bool      // reports whether the log can grow; nil: ask the file system
	// called before each write to the log or the probe file, so that tests can stall it; may be nil
	BeforeWrite func() error
	Failpoint   func(point string) error // called around every command, so that tests can stop a replica; may be nil

	SnapshotInterval  time.Duration // how often to check whether a snapshot is due; 1 min
	SnapshotThreshold uint64        // entries between snapshots; 4096
	TrailingLogs      uint64        // entries kept behind a snapshot; 4096
}

func (c Config) withDefaults() Config {
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	c.HeartbeatTimeout = cmp.Or(c.HeartbeatTimeout, 1200*time.Millisecond)
	c.ElectionTimeout = cmp.Or(c.ElectionTimeout, c.HeartbeatTimeout)
	c.LeaderLease = cmp.Or(c.LeaderLease, c.HeartbeatTimeout)
	c.StallTimeout = cmp.Or(c.StallTimeout, 5*time.Second)
	c.CallTimeout = cmp.Or(c.CallTimeout, 10*time.Second)
	c.SnapshotInterval = cmp.Or(c.SnapshotInterval, time.Minute)
	c.SnapshotThreshold = cmp.Or(c.SnapshotThreshold, 4096)
	c.TrailingLogs = cmp.Or(c.TrailingLogs, 4096)
	if c.HasSpace == nil {
		c.HasSpace = func() bool { return ensureSpace(c.logPath()) }
	}
	return c
}

func (c Config) logPath() string { return filepath.Join(c.Dir, "raft.db") }

func (c Config) raft(notify chan<- bool) *raft.Config {
	r := raft.DefaultConfig()
	r.LocalID = raft.ServerID(c.Name)
	r.HeartbeatTimeout = c.HeartbeatTimeout
	r.ElectionTimeout = c.ElectionTimeout
	r.LeaderLeaseTimeout = c.LeaderLease
	r.SnapshotInterval = c.SnapshotInterval
	r.SnapshotThreshold = c.SnapshotThreshold
	r.TrailingLogs = c.TrailingLogs
	r.NotifyCh = notify
	r.ShutdownOnRemove = false // a host removed by mistake must be able to return
	r.NoLegacyTelemetry = true
	r.Logger = hclogTo(c.Log)
	return r
}

// Store is one host's replica. It is safe for concurrent use.
type Store struct {
	cfg       Config
	raft      *raft.Raft
	fsm       *fsm
	history   history
	guard     *VoteGuard
	pacer     *pacer
	leader    chan bool     // closed by relay
	leads     atomic.Bool   // as last seen by relay; set before the leader's first entry
	stop      chan struct{} // closed by Close
	replayed  chan struct{} // closed by watchReplay
	workers   sync.WaitGroup
	closers   []io.Closer
	closeOnce sync.Once
	closeErr  error
	reloading sync.Mutex // serializes the changes of raft's timeouts

	started atomic.Pointer[raft.Raft] // raft, for the goroutines that raft starts before Open has set the field
	disk    *diskWatch
	full    atomic.Bool                // as last seen by watchSpace
	muted   atomic.Bool                // the disk is stalled, and other voters could lead
	lost    atomic.Pointer[lostLeader] // the last leader that fell silent
}

// Open starts a replica from its directory. An empty replica waits until it is bootstrapped or added by a leader. The
// caller must Close it.
func Open(cfg Config) (_ *Store, err error) {
	cfg = cfg.withDefaults()
	s := &Store{
		cfg: cfg, fsm: newFSM(cfg.Failpoint), leader: make(chan bool), stop: make(chan struct{}),
		replayed: make(chan struct{}),
	}
	s.fsm.level = cfg.Level
	s.pacer = &pacer{store: s, followers: map[raft.ServerID]*follower{}}
	defer func() {
		if err != nil {
			_ = s.closeParts()
		}
	}()
	logger := hclogTo(cfg.Log)
	transport := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Logger: logger, Stream: cfg.Layer, MaxPool: maxPool, Timeout: cfg.CallTimeout, MsgpackUseNewTimeFormat: true,
	})
	s.closers = append(s.closers, transport)
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("failed to create the raft directory: %w", err)
	}
	snapshots, err := raft.NewFileSnapshotStoreWithLogger(cfg.Dir, 2, logger)
	if err != nil {
		return nil, fmt.Errorf("failed to open the raft snapshots in %s: %w", cfg.Dir, err)
	}
	disableCopyOnWrite(cfg.Dir)
	path := cfg.logPath()
	db, err := raftboltdb.New(raftboltdb.Options{
		Path: path,
		BoltOptions: &bbolt.Options{
			NoFreelistSync: true, FreelistType: bbolt.FreelistMapType, Timeout: 5 * time.Second,
		},
		MsgpackUseNewTimeFormat: true,
	})
	if err != nil {
		return nil, fmt.Errorf("failed to open the raft log %s (is another agent using it?): %w", path, err)
	}
	terms := &stableStore{BoltStore: db, reserve: reserveIn(cfg.Dir), stop: s.stop}
	s.closers = append(s.closers, terms)
	s.disk = &diskWatch{before: cfg.BeforeWrite, pending: map[*int]struct{}{}}
	cache, err := raft.NewLogCache(512, watchedLog{checkedLog{db}, s.disk, reserveIn(cfg.Dir)})
	if err != nil {
		return nil, fmt.Errorf("failed to create the raft log cache: %w", err)
	}
	s.history = history{cfg.Dir, cache, snapshots, cfg.Level}
	lastKnown, at, err := s.history.lastKnown()
	if errors.Is(err, cluster.ErrNewer) {
		return nil, err
	}
	if err != nil {
		lastKnown = nil
		cfg.Log.Warn("failed to read the last known state", "error", err)
	}
	notify := make(chan bool)
	log := guardedLog{pacedLog{cache, s.pacer}, func() bool { return s.leads.Load() && s.Full() && !s.soleVoter() }}
	if s.guard, err = newGuard(s, db); err != nil {
		return nil, fmt.Errorf("failed to restore the term in %s: %w", path, err)
	}
	votes := markedTransport{guardedTransport{transport, s}, s.guard, make(chan raft.RPC)}
	s.raft, err = raft.NewRaft(cfg.raft(notify), s.fsm, markedLog{log, s.guard}, markedStable{terms, s.guard},
		snapshots, votes)
	if err != nil {
		return nil, fmt.Errorf("failed to start the replica in %s: %w", cfg.Dir, cmp.Or(s.fsm.err(), err))
	}
	s.fsm.showLastKnown(lastKnown, at)
	s.started.Store(s.raft)
	s.guard.start()
	s.workers.Go(votes.filter)
	s.workers.Go(func() {
		if err := s.history.record(s.fsm, s.stop); err != nil {
			cfg.Log.Warn("failed to record the last applied log entry", "error", err)
		}
	})
	s.workers.Go(func() { s.relay(notify) })
	s.workers.Go(s.watchSpace)
	s.workers.Go(s.watchLeader)
	s.workers.Go(func() { wait.Every(s.stop, cfg.StallTimeout*2/5, s.probeDisk) })
	s.workers.Go(func() { wait.Every(s.stop, cfg.StallTimeout/stallTicks, s.checkStall) })
	end := s.raft.LastIndex()
	s.workers.Go(func() { s.watchReplay(log, end) })
	return s, nil
}

// relay forwards leadership changes to LeaderCh, so that raft never blocks on the reader. It drops a gain that is lost
// before it is read, so it queues at most one loss and one gain. It shuts raft down when the replica is closed or
// fails, because the replica must then stop voting, leading and applying.
func (s *Store) relay(notify <-chan bool) {
	defer close(s.leader)
	defer func() { _ = s.raft.Shutdown().Error() }()
	var queue []bool
	for {
		var out chan<- bool
		var next bool
		if len(queue) > 0 {
			out = s.leader
			next = queue[0]
		}
		select {
		case leads := <-notify:
			s.leads.Store(leads)
			if n := len(queue); !leads && n > 0 && queue[n-1] {
				queue = queue[:n-1]
			} else {
				queue = append(queue, leads)
			}
		case out <- next:
			queue = queue[1:]
		case <-s.fsm.failed:
			s.cfg.Log.Error("stopping the failed raft replica", "err", s.fsm.err())
			return
		case <-s.stop:
			return
		}
	}
}
